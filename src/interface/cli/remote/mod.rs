//! The commands that work through SSH: `setup -host`, `server move`, and the parts of an `ssh://`
//! address that are not API requests.

pub(crate) mod cluster;
pub(crate) mod install;
mod interfaces;
pub(crate) mod inventory;
pub(crate) mod join;
pub(crate) mod server_move;
mod settings;

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;
use std::sync::LazyLock;

use futures::future::BoxFuture;
use stead_remote::shell::Shell;
use stead_remote::{Destination, RemoteError};
use stead_sys::escape::ShellWord;

use crate::backup::secrets::read_hidden;
use crate::client::{Client, ClientConfig, Duplex};
use crate::exit::{Failure, Outcome};
use crate::{connection, doctor, output};

/// Returns a function that converts an error on `host` to a failure.
fn failed(host: &Destination) -> impl Fn(RemoteError) -> Failure + '_ {
    move |error| Failure {
        hint: error.hint().map(str::to_owned),
        ..Failure::with_context(&host.to_string(), &error)
    }
}

fn password(host: &Destination) -> io::Result<String> {
    if !io::stdin().is_terminal() {
        return Err(io::Error::other("sudo needs a password, and stdin is not a terminal"));
    }
    read_hidden(&format!("Password for sudo on {host}: "))
}

fn root_shell(host: &Destination) -> Result<Shell, Failure> {
    Shell::open(host, &|| password(host)).map_err(failed(host))
}

/// A root shell, with the host's name for messages.
pub(crate) struct Login {
    host: Destination,
    shell: Shell,
}

impl Login {
    pub(crate) fn open(host: &Destination) -> Result<Self, Failure> {
        Ok(Self { host: host.clone(), shell: root_shell(host)? })
    }

    fn output(&mut self, action: &'static str, script: &str) -> Result<String, Failure> {
        self.shell.output(action, script).map_err(failed(&self.host))
    }
}

/// Whether to prompt before a change. As in a local `setup`, a script needs no `-yes`.
fn prompts(yes: bool) -> bool {
    !yes && io::stdin().is_terminal()
}

fn confirm() -> Result<(), Failure> {
    if output::confirm("Proceed? [y/N]")? { Ok(()) } else { Err(Failure::new("setup cancelled")) }
}

/// Runs `doctor` on `host`, as root.
pub(crate) fn run_doctor(host: &Destination, args: &doctor::Args) -> Outcome {
    let mut words = vec!["stead doctor".to_owned()];
    words.extend(args.json.then(|| "-json".to_owned()));
    if let Some(path) = &args.config {
        words.push(format!("-config={}", ShellWord(&path.to_string_lossy())));
    }
    root_shell(host)?.run(&words.join(" "), &mut |line| output::line(line)).map_err(failed(host))
}

/// Runs the host's end of an `ssh://` address.
pub(crate) fn relay() -> ExitCode {
    fn dial() -> BoxFuture<'static, Option<Box<dyn Duplex>>> {
        // Selected once: while the agent restarts, the choice would be TCP, which needs a token.
        static ADDRESS: LazyLock<String> = LazyLock::new(connection::local_address);
        let config = ClientConfig { address: ADDRESS.clone(), ..ClientConfig::default() };
        Box::pin(async move { Client::new(config).connect("Get", "").await.ok() })
    }
    stead_remote::relay::serve(dial).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
