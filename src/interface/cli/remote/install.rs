//! `setup -host`: sends a binary or a package to one host, and runs its `setup` there.

use std::path::PathBuf;

use stead_remote::host::Staged;
use stead_remote::payload::Payload;
use stead_remote::{Destination, RemoteError};

use super::settings::{Scope, Transfer};
use super::{Login, confirm, failed, join, prompts};
use crate::connection::variable;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::setup::Command;

const MAX_PAYLOADS: usize = 8;
/// The settings of an upgrade, which are passed on to the host.
pub(super) const FORCE_VARIABLE: &str = "STEAD_UPGRADE_FORCE";
const TIMEOUT_VARIABLE: &str = "STEAD_UPGRADE_TIMEOUT";

/// A host that has received the new binary.
pub(super) struct Target {
    pub(super) host: Destination,
    pub(super) staged: Staged,
    needs_package: bool,
}

/// Reads the files of `-binary`, or else this binary.
pub(super) fn payloads(command: &Command) -> Result<Vec<Payload>, Failure> {
    if command.binary.len() > MAX_PAYLOADS {
        return Err(Failure::new(format!("-binary can be given at most {MAX_PAYLOADS} times")));
    }
    let own = command.binary.is_empty().then(|| PathBuf::from("/proc/self/exe"));
    let read = |path: &PathBuf| {
        let context = format!("failed to read {}", path.display());
        Payload::read(path).map_err(|error| Failure::with_context(&context, &error))
    };
    command.binary.iter().chain(&own).map(read).collect()
}

pub(super) fn print(line: &str) {
    output::line(line);
}

impl Target {
    pub(super) fn stage(login: Login, payloads: &[Payload]) -> Result<Self, Failure> {
        let (host, mut shell) = (&login.host, login.shell);
        for name in [FORCE_VARIABLE, TIMEOUT_VARIABLE] {
            if let Some(value) = variable(name) {
                shell.export(name, &value).map_err(failed(host))?;
            }
        }
        output::line(format!("==> Sending stead to {host}"));
        let mut staged = Staged::new(shell, payloads).map_err(failed(host))?;
        if staged.has_package() && staged.has_other_unit().map_err(failed(host))? {
            return Err(Failure::new(format!("{host}: stead is installed without the package"))
                .hint("pass -binary with a plain binary for this host"));
        }
        let needs_package = staged.needs_package().map_err(failed(host))?;
        Ok(Self { host: host.clone(), staged, needs_package })
    }

    /// Whether the host keeps its package's binary, because no package was sent.
    fn keeps_binary(&self) -> bool {
        self.needs_package && !self.staged.has_package()
    }

    fn installs_package(&self) -> bool {
        self.needs_package && self.staged.has_package()
    }

    pub(super) fn check_upgradable(&self) -> Result<(), Failure> {
        if !self.keeps_binary() {
            return Ok(());
        }
        let text = format!("{}: stead was not upgraded, because it is a Debian package", self.host);
        Err(Failure::new(text).hint("pass -binary with the new .deb file, or use apt on the host"))
    }

    /// Runs `setup` with the command's flags and `mode`, such as `-yes`.
    pub(super) fn setup(
        &mut self,
        command: &Command,
        mode: &str,
        print: &mut dyn FnMut(&str),
    ) -> Outcome {
        let mut flags = command.forwarded_flags();
        flags.push(mode.to_owned());
        let token = command.args.token.as_deref().filter(|_| command.args.join.is_some());
        self.staged.setup(&flags, token.map(str::trim), print).map_err(failed(&self.host))
    }

    /// Installs the new binary, and verifies that the agent runs it.
    pub(super) fn install(
        &mut self,
        command: &Command,
        print: &mut dyn FnMut(&str),
    ) -> Result<(), Failure> {
        let installs_package = self.installs_package();
        if installs_package {
            let code = self.staged.install_package(print).map_err(failed(&self.host))?;
            self.check_exit("apt-get", code).map_err(|failure| failure.code(1))?;
            self.verify()?;
        }
        // A plain `setup` would start a service that the package has left disabled.
        if !installs_package || command.configures() {
            let code = self.setup(command, "-yes", print)?;
            self.check_exit("setup", code)?;
            self.verify()?;
        }
        Ok(())
    }

    /// Fails if `setup` would refuse `command` on this host. Returns the warnings of its plan.
    pub(super) fn check(&mut self, command: &Command) -> Result<Vec<String>, Failure> {
        let mut lines = Vec::new();
        if self.setup(command, "-dry-run", &mut |line| lines.push(line.to_owned()))? == 0 {
            lines.retain(|line| line.starts_with("warning: "));
            return Ok(lines);
        }
        Err(Failure::new(format!("{}: {}", self.host, lines.join("\n"))))
    }

    /// Prints the steps, and returns those that `setup` has listed.
    fn print_plan(&mut self, command: &Command) -> Result<Vec<String>, Failure> {
        let mut plan = Vec::new();
        if self.installs_package() && !command.args.remove {
            print("- install the package with apt-get, which starts or restarts the agent");
            if command.configures() {
                print(&format!("- stead setup {}", command.forwarded_flags().join(" ")));
            }
            // The package's scripts decide whether it can be installed.
            for warning in self.check(&Command::default()).unwrap_or_default() {
                print(&warning);
            }
        } else {
            let code = self.setup(command, "-dry-run", &mut |line| plan.push(line.to_owned()))?;
            print(&plan.join("\n"));
            self.check_exit("setup", code)?;
        }
        Ok(plan)
    }

    fn verify(&mut self) -> Result<(), Failure> {
        if self.keeps_binary() || self.staged.is_current().map_err(failed(&self.host))? {
            return Ok(());
        }
        Err(failed(&self.host)(RemoteError::NotUpgraded))
    }

    fn check_exit(&self, program: &str, code: u8) -> Result<(), Failure> {
        if code == 0 {
            return Ok(());
        }
        Err(Failure::new(format!("{}: {program} exited with code {code}", self.host)).code(code))
    }
}

pub(crate) fn run(host: &Destination, mut command: Command) -> Outcome {
    let args = &command.args;
    if args.remove && !(args.yes || args.dry_run || prompts(false)) {
        return Err(Failure::new("cannot confirm the removal: stdin is not a terminal")
            .hint("pass -yes to confirm"));
    }
    let payloads = payloads(&command)?;
    let mut target = Target::stage(Login::open(host)?, &payloads)?;
    if args.check {
        return target.setup(&command, "-check", &mut print);
    }
    if !args.remove && !command.configures() {
        target.check_upgradable()?;
    }
    let mut settings = None;
    if let Some(server) = join::server(args)? {
        let mut server = Login::open(&server)?;
        let scope = if args.server { Scope::Server } else { Scope::Client };
        let inherits = target.staged.version == env!("CARGO_PKG_VERSION");
        let transfer =
            Transfer::plan(&mut server, host, &mut target.staged.shell, scope, inherits)?;
        transfer.print();
        let check = || target.check(&Command::default()).map(drop);
        if !join::resolve(&mut server, &mut command.args, command.listen, check)? {
            return Ok(0);
        }
        settings = Some(transfer);
    }
    let args = &command.args;
    let mut plan = Vec::new();
    if args.dry_run || prompts(args.yes) {
        plan = target.print_plan(&command)?;
        if args.dry_run {
            return Ok(0);
        }
        confirm()?;
    }
    // `setup` prints its plan again.
    let mut shown = plan.iter().peekable();
    let mut print_new = |line: &str| {
        if shown.next_if(|it| it.as_str() == line).is_none() {
            print(line);
        }
    };
    if args.remove {
        return target.setup(&command, "-yes", &mut print_new);
    }
    if let Some(settings) = settings {
        target.check(&command)?;
        settings.apply(&mut target.staged.shell).map_err(failed(host))?;
    }
    target.install(&command, &mut print_new)?;
    if !target.keeps_binary() {
        print(&format!("==> {host} has stead {}", target.staged.version));
    }
    if args.join.is_none() {
        print(&format!(
            "To send commands there from this computer: export STEAD_ADDR=ssh://{host}"
        ));
    }
    Ok(0)
}
