//! The arguments of the `setup` command.

use std::path::Path;
use std::sync::OnceLock;

use crate::Host;
use crate::client::{Client, ClientConfig};
use crate::exit::{Failure, Outcome};
use crate::operator::new_server;
use crate::user::first_login;

/// The value of `-ui-host`. [`Args`] and [`Host`] are released, and cannot gain a field for it.
static UI_HOST: OnceLock<String> = OnceLock::new();
/// The value of `-grow`, likewise.
static GROW: OnceLock<bool> = OnceLock::new();

#[derive(Debug, clap::Args)]
pub(crate) struct Command {
    /// Serve the web UI at this DNS name with HTTPS, and print a link that creates the first login
    #[arg(long, value_name = "NAME", value_parser = parse_host, conflicts_with_all = ["remove", "check"])]
    ui_host: Option<String>,
    /// With -server, promote the new servers to voters if the cluster now has three
    #[arg(long, requires = "server")]
    grow: bool,
    #[command(flatten)]
    args: Args,
}

impl Command {
    pub(crate) fn run(self, host: &Host) -> Outcome {
        if let Some(name) = self.ui_host {
            UI_HOST.get_or_init(|| name);
        }
        GROW.get_or_init(|| self.grow);
        (host.setup)(&self.args)
    }
}

fn parse_host(text: &str) -> Result<String, String> {
    let host = stead_routes::host::parse(text).ok().filter(|host| !host.starts_with('*'));
    host.ok_or_else(|| {
        "expected a name such as stead.example.com, without a scheme or a port".to_owned()
    })
}

/// Returns the validated value of `-ui-host`.
pub fn ui_host() -> Option<&'static str> {
    UI_HOST.get().map(String::as_str)
}

/// Waits for the web UI at `host`, and prints its state and the link for the first Admin. `socket`
/// is the admin socket of a server.
pub fn print_first_login(socket: &Path, host: &str) -> Outcome {
    let (runtime, client) = connect(socket)?;
    runtime.block_on(Box::pin(first_login::run(&client, host)))
}

/// Waits until the server with the admin socket `socket` is a member, and applies `-grow`.
pub fn finish_server_join(socket: &Path) -> Result<(), Failure> {
    let (runtime, client) = connect(socket)?;
    runtime.block_on(Box::pin(new_server::finish(&client, GROW.get() == Some(&true))))
}

fn connect(socket: &Path) -> Result<(tokio::runtime::Runtime, Client), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime
        .map_err(|error| Failure::with_context("failed to start the async runtime", &error))?;
    let address = format!("unix://{}", socket.display());
    Ok((runtime, Client::new(ClientConfig { address, ..ClientConfig::default() })))
}

/// Install, upgrade or remove stead as a systemd service
///
/// Copies this binary to /usr/local/bin, writes /etc/stead/stead.hcl if it is missing, and enables
/// a service that starts at boot and restarts on failure. To upgrade, run the command again with
/// the new binary; running tasks are not interrupted. With the Debian package, the command only
/// configures and starts the service.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub struct Args {
    /// Address of a server whose cluster to join, as host or host:port
    #[arg(long, value_name = "ADDR", requires = "token", conflicts_with = "remove")]
    pub join: Option<String>,
    /// Join token from `stead operator join-token`
    #[arg(long, env = "STEAD_JOIN_TOKEN", hide_env_values = true, allow_hyphen_values = true)]
    pub token: Option<String>,
    /// With -join, enable the server role; add -client for both roles
    #[arg(long, requires = "join")]
    pub server: bool,
    /// With -join, enable the client role [default: on, unless -server is given]
    #[arg(long, requires = "join")]
    pub client: bool,
    /// User who may run stead commands without sudo, and so can gain root access; `root` for none
    /// [default: in a new installation, the user who ran sudo]
    #[arg(long, value_name = "NAME", conflicts_with = "remove")]
    pub admin_user: Option<String>,
    /// Print the steps without executing them
    #[arg(long)]
    pub dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub yes: bool,
    /// Stop this host's tasks and uninstall stead, keeping configuration and data
    #[arg(long)]
    pub remove: bool,
    /// With -remove, also delete the configuration and the cluster state; volumes are kept
    #[arg(long, requires = "remove")]
    pub purge: bool,
    /// With -purge, also delete the volumes and the other data that -dry-run lists
    #[arg(long, requires = "purge")]
    pub delete_volumes: bool,
    /// Only check that this binary accepts /etc/stead on this host
    #[arg(long, conflicts_with_all = ["remove", "join", "admin_user"])]
    pub check: bool,
}
