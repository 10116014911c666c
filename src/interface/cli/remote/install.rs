//! `setup -host`: sends a binary or a package to one host, and runs its `setup` there.

use std::path::PathBuf;

use stead_remote::host::Staged;
use stead_remote::payload::Payload;
use stead_remote::{Destination, RemoteError};

use super::{confirm, failed, join, prompts, root_shell};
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

fn print(line: &str) {
    output::line(line);
}

impl Target {
    pub(super) fn stage(host: &Destination, payloads: &[Payload]) -> Result<Self, Failure> {
        let mut shell = root_shell(host)?;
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

    /// Fails if `setup` would refuse this host even without a join.
    fn check_host(&mut self) -> Result<(), Failure> {
        let mut lines = Vec::new();
        let flags = ["-dry-run".to_owned()];
        let code = self.staged.setup(&flags, None, &mut |line| lines.push(line.to_owned()));
        if code.map_err(failed(&self.host))? == 0 {
            return Ok(());
        }
        Err(Failure::new(format!("{}: {}", self.host, lines.join("\n"))))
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
    let mut target = Target::stage(host, &payloads(&command)?)?;
    if args.check {
        return target.setup(&command, "-check", &mut print);
    }
    if !args.remove && !command.configures() {
        target.check_upgradable()?;
    }
    if !join::resolve(&mut command.args, command.listen, || target.check_host())? {
        return Ok(0);
    }
    let args = &command.args;
    let mut plan: Vec<String> = Vec::new();
    if args.dry_run || prompts(args.yes) {
        if target.installs_package() && !args.remove {
            print("- install the package with apt-get, which starts or restarts the agent");
            if command.configures() {
                print(&format!("- stead setup {}", command.forwarded_flags().join(" ")));
            }
        } else {
            let code =
                target.setup(&command, "-dry-run", &mut |line| plan.push(line.to_owned()))?;
            print(&plan.join("\n"));
            target.check_exit("setup", code)?;
        }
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
