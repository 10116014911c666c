//! The arguments of the `setup` command.

pub(crate) mod compat;
mod node;

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use stead_config::Options;
use stead_remote::Destination;

pub use self::compat::{finish_server_join, ui_host};
#[doc(hidden)]
pub use self::node::await_node;
use crate::Host;
use crate::client::{Client, ClientConfig};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::operator::new_server;
use crate::remote::{Login, cluster, install, join};
use crate::user::first_login;

/// The flags of a `setup` on this host.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Request<'a> {
    pub args: &'a Args,
    pub ui_host: Option<&'a str>,
    pub grow: bool,
}

/// The implementation of `setup` on this host.
pub type Installer<'a> = &'a dyn Fn(Request<'_>) -> Outcome;

#[derive(Debug, Default, clap::Args)]
pub(crate) struct Command {
    /// Serve the web UI at this DNS name with HTTPS, and print a link that creates the first login
    #[arg(long, value_name = "NAME", value_parser = parse_host, conflicts_with_all = ["remove", "check"])]
    ui_host: Option<String>,
    /// With -server, promote the new servers to voters if the cluster now has three
    #[arg(long, requires = "server")]
    grow: bool,
    /// Set up this host through SSH instead, as `[user@]host[:port]`; with -cluster, a comma-separated list
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    pub(crate) host: Vec<Destination>,
    /// With -host, the binary or Debian package to install; repeatable for hosts that differ
    /// [default: this binary]
    #[arg(long, value_name = "FILE", requires = "host")]
    pub(crate) binary: Vec<PathBuf>,
    /// Upgrade the hosts of -host one at a time: followers, the leader, then clients
    #[arg(long, requires = "host", conflicts_with_all = ["join", "remove", "check", "ui_host", "admin_user"])]
    cluster: bool,
    /// With `-join ssh://…`, the IP address on which that server starts to accept other hosts
    /// [default: its only private one]
    #[arg(long, value_name = "IP", requires = "join")]
    pub(crate) listen: Option<IpAddr>,
    #[command(flatten)]
    pub(crate) args: Args,
}

impl Command {
    pub(crate) fn run(
        mut self,
        host: &Host,
        setup: Installer<'_>,
        connection: &Connection,
    ) -> Outcome {
        if join::server(&self.args)?.is_none() && self.listen.is_some() {
            return Err(Failure::new("-listen requires `-join ssh://…`"));
        }
        if self.cluster {
            return cluster::run(&self);
        }
        if let Some(other) = self.host.pop() {
            if !self.host.is_empty() {
                return Err(Failure::new("-host names several hosts")
                    .hint("set up one host at a time, or pass -cluster to upgrade them"));
            }
            return install::run(&other, self);
        }
        // The package's scripts run -check in the caller's environment.
        if !self.args.check {
            let hint = "pass -host to set up that host, or unset STEAD_ADDR";
            connection.require_local("setup").map_err(|failure| failure.hint(hint))?;
        }
        if let Some(server) = join::server(&self.args)?
            && !join::resolve(&mut Login::open(&server)?, &mut self.args, self.listen, || {
                check_own_host(host)
            })?
        {
            return Ok(0);
        }
        setup(Request { args: &self.args, ui_host: self.ui_host.as_deref(), grow: self.grow })
    }

    /// Whether the command changes the configuration, and not only the binary.
    pub(crate) fn configures(&self) -> bool {
        self.ui_host.is_some() || self.args.join.is_some() || self.args.admin_user.is_some()
    }

    /// Returns the flags for `setup` on a remote host, except for the token, `-yes`, `-dry-run` and
    /// `-check`.
    pub(crate) fn forwarded_flags(&self) -> Vec<String> {
        let args = &self.args;
        let values =
            [("join", &args.join), ("admin-user", &args.admin_user), ("ui-host", &self.ui_host)];
        let switches = [
            ("server", args.server),
            ("client", args.client),
            ("grow", self.grow),
            ("remove", args.remove),
            ("purge", args.purge),
            ("delete-volumes", args.delete_volumes),
        ];
        let values = values
            .into_iter()
            .filter_map(|(name, value)| Some(format!("-{name}={}", value.as_ref()?)));
        let switches = switches.into_iter().filter(|(_, is_set)| *is_set);
        values.chain(switches.map(|(name, _)| format!("-{name}"))).collect()
    }
}

/// Fails if `setup` would refuse this user, or this host's configuration.
fn check_own_host(host: &Host) -> Result<(), Failure> {
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::new("setup must be run as root").hint("use sudo, or pass -host"));
    }
    let dir = PathBuf::from("/etc/stead");
    if dir.join("stead.hcl").exists() {
        (host.check_config)(&Options { config: vec![dir], ..Options::default() })?;
    }
    Ok(())
}

fn parse_host(text: &str) -> Result<String, String> {
    let host = stead_routes::host::parse(text).ok().filter(|host| !host.starts_with('*'));
    host.ok_or_else(|| {
        "expected a name such as stead.example.com, without a scheme or a port".to_owned()
    })
}

/// Waits for the web UI at `host`, and prints its state and the link for the first Admin. `socket`
/// is the admin socket of a server.
pub fn print_first_login(socket: &Path, host: &str) -> Outcome {
    crate::runtime()?.block_on(Box::pin(first_login::run(&connect(socket), host)))
}

/// Waits until the server with the admin socket `socket` is a member, and applies `-grow`.
pub fn await_membership(socket: &Path, grow: bool) -> Result<(), Failure> {
    crate::runtime()?.block_on(Box::pin(new_server::finish(&connect(socket), grow)))
}

fn connect(socket: &Path) -> Client {
    let address = format!("unix://{}", socket.display());
    Client::new(ClientConfig { address, ..ClientConfig::default() })
}

/// Install, upgrade or remove stead as a systemd service
///
/// Copies this binary to /usr/local/bin, writes /etc/stead/stead.hcl if it is missing, and enables
/// a service that starts at boot and restarts on failure. To upgrade, run the command again with
/// the new binary; running tasks are not interrupted. With the Debian package, the command only
/// configures and starts the service.
///
/// With -host, sends this binary to another host with your `ssh` program, and runs there as root.
#[derive(Debug, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub struct Args {
    /// Address of a server whose cluster to join, as host or host:port; or its SSH address, as
    /// `ssh://[user@]host[:port]`, which needs no -token
    #[arg(long, value_name = "ADDR", conflicts_with = "remove")]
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

#[cfg(test)]
mod tests {
    use clap::{Args as _, FromArgMatches as _};

    use super::Command;

    #[test]
    fn every_flag_reaches_a_remote_host() {
        let program = Command::augment_args(clap::Command::new("setup"));
        let mut forwarded = Vec::new();
        for line in [
            "setup --join=a --admin-user=b --ui-host=c.example --server --client --grow",
            "setup --remove --purge --delete-volumes",
        ] {
            let matches = program.clone().try_get_matches_from(line.split(' ')).unwrap();
            let flags = Command::from_arg_matches(&matches).unwrap().forwarded_flags();
            assert_eq!(format!("setup -{}", flags.join(" -")), line);
            forwarded.extend(flags);
        }
        let handled = ["host", "binary", "cluster", "listen", "token", "yes", "dry-run", "check"];
        for name in program.get_arguments().filter_map(clap::Arg::get_long) {
            let is_forwarded = forwarded.iter().any(|it| it[1..].split('=').next() == Some(name));
            assert!(is_forwarded || handled.contains(&name), "-{name}");
        }
    }
}
