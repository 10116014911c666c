//! The `setup` command: prints the plan from `setup::plan`, confirms it and executes it.

use std::io::IsTerminal as _;

use nix::unistd::User;
use stead_client::volume::host::teardown::deletion_warning;

use super::exit::{Failure, Outcome};
use super::output::{confirm, line};
use crate::agent;
use crate::setup::install;
use crate::setup::plan::{self, Goal, InstalledState, Join};

const NEXT_STEPS: &str = "stead is running. Next:
  stead compose up -domain web=app.example.com  Serve the compose file in this directory on HTTPS
  stead job init                                Write an example job
  stead ui                                      Open the web UI
  stead doctor                                  Check the host";

/// Install, upgrade or remove stead as a systemd service
///
/// Copies this binary to /usr/local/bin, writes /etc/stead/stead.hcl if it is missing, and enables
/// a service that starts at boot and restarts on failure. To upgrade, run the command again with
/// the new binary; running tasks are not interrupted.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(super) struct Args {
    /// Address of a server whose cluster to join, as host or host:port
    #[arg(long, value_name = "ADDR", requires = "token", conflicts_with = "remove")]
    join: Option<String>,
    /// Join token from `stead operator join-token`
    #[arg(long, env = "STEAD_JOIN_TOKEN", hide_env_values = true, allow_hyphen_values = true)]
    token: Option<String>,
    /// With -join, enable the server role; add -client for both roles
    #[arg(long, requires = "join")]
    server: bool,
    /// With -join, enable the client role [default: on, unless -server is given]
    #[arg(long, requires = "join")]
    client: bool,
    /// User who may run stead commands without sudo, and so can gain root access; `root` for none
    /// [default: in a new installation, the user who ran sudo]
    #[arg(long, value_name = "NAME", conflicts_with = "remove")]
    admin_user: Option<String>,
    /// Print the steps without executing them
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Stop this host's tasks and uninstall stead, keeping configuration and data
    #[arg(long)]
    remove: bool,
    /// With -remove, also delete the configuration and all data
    #[arg(long, requires = "remove")]
    purge: bool,
}

impl Args {
    /// Returns the admin user to configure. An upgrade never grants access unless it is asked to.
    fn admin_user(&self, installed: &InstalledState) -> anyhow::Result<Option<String>> {
        let exists = |name: &String| matches!(User::from_name(name), Ok(Some(_)));
        if let Some(name) = self.admin_user.as_ref().filter(|name| !exists(name)) {
            anyhow::bail!("invalid -admin-user `{name}`: this host has no such user");
        }
        let is_server = self.join.is_none() || self.server;
        let is_new = installed.config.is_none() && is_server && !self.remove;
        let invoking = is_new.then(super::desktop::user_name).filter(exists);
        Ok(self.admin_user.clone().or(invoking))
    }

    fn goal(&self) -> anyhow::Result<Goal> {
        match (self.remove, self.purge) {
            (true, true) => return Ok(Goal::Purged),
            (true, false) => return Ok(Goal::Removed),
            (false, _) => {}
        }
        let Some((server, token)) = self.join.as_ref().zip(self.token.as_ref()) else {
            return Ok(Goal::Installed(None));
        };
        if server.trim().is_empty() || server.contains("://") {
            anyhow::bail!(
                "invalid -join address `{server}`: expected a host or host:port, such as \
                 10.0.0.1 or 10.0.0.1:4647"
            );
        }
        if !agent::is_join_token(token) {
            anyhow::bail!("invalid -token: expected a token from `stead operator join-token`");
        }
        let own_address = self.server.then(|| install::local_address_for(server)).transpose()?;
        Ok(Goal::Installed(Some(Join {
            server: server.clone(),
            token: token.trim().to_owned(),
            own_address,
            is_client: self.client || !self.server,
        })))
    }
}

pub(super) fn run(args: &Args) -> Outcome {
    let failed = |error: anyhow::Error| Failure::new(format!("{error:#}"));
    let goal = args.goal().map_err(failed)?;
    let installed = install::inspect(&goal).map_err(failed)?;
    let user = args.admin_user(&installed).map_err(failed)?;
    let current = std::fs::read_to_string(plan::ADMIN_USER_CONFIG).ok();
    let settings = user.iter().filter_map(|user| plan::admin_user_step(user, current.as_deref()));
    let steps =
        plan::steps_with_settings(&installed, &goal, settings.collect()).map_err(Failure::new)?;
    if steps.is_empty() {
        line(if args.remove {
            "stead is not installed"
        } else {
            "stead is already installed and running"
        });
        return Ok(0);
    }
    install::check_writable(&steps).map_err(failed)?;
    for step in &steps {
        line(format!("- {step}"));
    }
    if let Some(user) = user.filter(|user| user != "root") {
        line(format!(
            "The user {user} can then run stead commands without sudo, which amounts to root \
             access. To allow only root, pass `-admin-user root`."
        ));
    }
    let deletes_data = steps.contains(&plan::Step::Delete(plan::DATA));
    if let Some(warning) = deletes_data.then(|| deletion_warning(plan::DATA.as_ref())).flatten() {
        line(format!("Warning: {warning}"));
    }
    if args.dry_run {
        return Ok(0);
    }
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::new("setup must be run as root").hint("run `sudo stead setup`"));
    }
    let is_interactive = std::io::stdin().is_terminal();
    if args.remove && !args.yes && !is_interactive {
        return Err(Failure::new("cannot confirm the removal: stdin is not a terminal")
            .hint("pass -yes to confirm"));
    }
    if !args.yes && is_interactive && !confirm("Proceed? [y/N]")? {
        return Err(Failure::new("setup cancelled; nothing was changed"));
    }
    for step in &steps {
        install::execute(step).map_err(failed)?;
    }
    line(if args.remove { "stead has been removed" } else { NEXT_STEPS });
    Ok(0)
}
