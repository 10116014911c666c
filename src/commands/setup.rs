//! The `setup` command: prints the plan from `setup::plan`, confirms it and executes it.

use std::io::IsTerminal as _;

use nix::unistd::User;
use stead_cli::exit::{Failure, Outcome};
use stead_cli::output::{confirm, line};
use stead_cli::setup::Args;
use stead_client::volume::host::teardown::deletion_warning;

use crate::agent;
use crate::setup::install;
use crate::setup::plan::{self, Goal, InstalledState, Join};

const NEXT_STEPS: &str = "stead is running. Next:
  stead compose up -domain web=app.example.com  Serve the compose file in this directory on HTTPS
  stead job init                                Write an example job
  stead ui                                      Open the web UI
  stead doctor                                  Check the host";

/// Returns the admin user to configure. An upgrade never grants access unless it is asked to.
fn admin_user(args: &Args, installed: &InstalledState) -> anyhow::Result<Option<String>> {
    let exists = |name: &String| matches!(User::from_name(name), Ok(Some(_)));
    if let Some(name) = args.admin_user.as_ref().filter(|name| !exists(name)) {
        anyhow::bail!("invalid -admin-user `{name}`: this host has no such user");
    }
    let is_server = args.join.is_none() || args.server;
    let is_new = installed.config.is_none() && is_server && !args.remove;
    let invoking = is_new.then(stead_cli::desktop::user_name).filter(exists);
    Ok(args.admin_user.clone().or(invoking))
}

fn goal(args: &Args) -> anyhow::Result<Goal> {
    match (args.remove, args.purge) {
        (true, true) => return Ok(Goal::Purged),
        (true, false) => return Ok(Goal::Removed),
        (false, _) => {}
    }
    let Some((server, token)) = args.join.as_ref().zip(args.token.as_ref()) else {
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
    let own_address = args.server.then(|| install::local_address_for(server)).transpose()?;
    Ok(Goal::Installed(Some(Join {
        server: server.clone(),
        token: token.trim().to_owned(),
        own_address,
        is_client: args.client || !args.server,
    })))
}

pub(super) fn run(args: &Args) -> Outcome {
    let failed = |error: anyhow::Error| Failure::new(format!("{error:#}"));
    let goal = goal(args).map_err(failed)?;
    let installed = install::inspect(&goal).map_err(failed)?;
    let user = admin_user(args, &installed).map_err(failed)?;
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
