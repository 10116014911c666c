//! The `setup` command: prints the plan from `setup::plan`, confirms it and executes it.

use std::io::IsTerminal as _;
use std::path::Path;

use nix::unistd::User;
use stead_cli::exit::{Failure, Outcome};
use stead_cli::output::{confirm, line, note};
use stead_cli::setup::{Args, Request};

use crate::agent;
use crate::setup::former::{CLIENT_ONLY, Former};
use crate::setup::plan::{self, Goal, InstalledState, Join, Step};
use crate::setup::purge::{self, Volumes};
use crate::setup::{git, install, join, package, ui_host, upgrade};

const NEXT_STEPS: &str = "stead is running. Next:
  stead compose up -domain web=app.example.com  Serve the compose file in this directory on HTTPS
  stead job init                                Write an example job
  sudo stead setup -ui-host stead.example.com   Serve the web UI on HTTPS, with a login
  stead ui                                      Open the web UI
  stead doctor                                  Check the host";

/// Returns the admin user to configure. An upgrade never grants access unless it is asked to.
fn admin_user(args: &Args, installed: &InstalledState) -> anyhow::Result<Option<String>> {
    let exists = |name: &String| matches!(User::from_name(name), Ok(Some(_)));
    if let Some(name) = args.admin_user.as_ref().filter(|name| !exists(name)) {
        anyhow::bail!("invalid -admin-user `{name}`: this host has no such user");
    }
    let is_server = args.join.is_none() || args.server;
    let follows_package = installed.is_packaged
        && !Path::new(plan::ADMIN_USER_CONFIG).exists()
        && install::config().is_none_or(|it| it.server.is_some());
    let is_new = (installed.config.is_none() || follows_package) && is_server && !args.remove;
    let is_unset = is_new && !install::has_setting("acl.admin_user");
    let invoking =
        is_unset.then(stead_cli::desktop::user_name).filter(|name| name != "root" && exists(name));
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

fn steps(
    installed: &InstalledState,
    goal: &Goal,
    user: Option<&str>,
    host: Option<&str>,
) -> Result<Vec<Step>, String> {
    let current = std::fs::read_to_string(plan::ADMIN_USER_CONFIG).ok();
    let setting = user.and_then(|user| match user {
        "root" if installed.is_packaged => plan::root_only_step(current.as_deref()),
        user => plan::admin_user_step(user, current.as_deref()),
    });
    let ui = host.map_or(Ok(None), ui_host::step)?;
    let is_server = matches!(goal, Goal::Installed(Some(Join { own_address: Some(_), .. })));
    let is_overridden = is_server && installed.config.is_some() && Path::new(CLIENT_ONLY).exists();
    let settings = [setting, ui, is_overridden.then_some(Step::Delete(CLIENT_ONLY))];
    let steps =
        plan::steps_with_settings(installed, goal, settings.into_iter().flatten().collect())?;
    let is_owner = matches!(goal, Goal::Installed(_)) || !steps.is_empty();
    Ok(if is_owner { [package::takeover_steps(installed), steps].concat() } else { steps })
}

fn list_data(heading: &str) -> anyhow::Result<()> {
    let data = purge::describe()?;
    if !data.is_empty() {
        line(format!("{heading}\n{}", data.join("\n")));
    }
    Ok(())
}

fn print_plan(args: &Args, steps: &[Step], user: Option<&str>) -> anyhow::Result<()> {
    for step in steps {
        line(format!("- {step}"));
    }
    if let Some(user) = user.filter(|user| *user != "root") {
        line(format!(
            "The user {user} can then run stead commands without sudo, which amounts to root \
             access. To allow only root, pass `-admin-user root`."
        ));
    }
    if args.purge {
        line(
            "This host loses its identity, and a single server its jobs and secrets. To keep them, \
             first run `stead backup run`. In a cluster, first move its volumes with `stead node \
             drain -enable -self -move-volumes`. `stead setup -join` needs no purge.",
        );
    }
    if args.delete_volumes {
        list_data("Warning: this data is deleted permanently, except for mounted file systems:")?;
    } else if args.purge {
        list_data("Volume data in these paths is kept, unless you add -delete-volumes:")?;
    }
    Ok(())
}

fn require_root() -> Result<(), Failure> {
    if !nix::unistd::geteuid().is_root() {
        // sudo does not search the user's PATH.
        let own = std::env::current_exe().unwrap_or_else(|_| "stead".into());
        return Err(Failure::new("setup must be run as root")
            .hint(format!("run `sudo {} setup` with the same flags", own.display())));
    }
    Ok(())
}

fn authorize(args: &Args) -> Result<(), Failure> {
    require_root()?;
    let is_interactive = std::io::stdin().is_terminal();
    if args.remove && !args.yes && !is_interactive {
        return Err(Failure::new("cannot confirm the removal: stdin is not a terminal")
            .hint("pass -yes to confirm"));
    }
    if !args.yes && is_interactive && !confirm("Proceed? [y/N]")? {
        return Err(Failure::new("setup cancelled; nothing was changed"));
    }
    Ok(())
}

fn remove(args: &Args, steps: &[Step]) -> anyhow::Result<()> {
    let data_dir = install::data_dir().canonicalize();
    for step in steps {
        if matches!(step, Step::Delete(plan::DATA | plan::CONFIG_DIR)) {
            for dir in purge::set_custom_dirs_aside()? {
                line(format!("Data of allocations remains in {}", dir.display()));
            }
        }
        match step {
            Step::Delete(dir @ (plan::DATA | plan::CONFIG_DIR)) if args.delete_volumes => {
                purge::purge(Path::new(dir), Volumes::Delete)?;
            }
            _ => install::execute(step)?,
        }
    }
    // A configuration without `stead.hcl` remains, and its agent would refuse the empty directory.
    if args.purge && install::data_dir() == Path::new(plan::DATA) {
        agent::data_disks::delete_record()?;
    }
    // The agent creates these transient units. They have no effect without tasks.
    drop(install::execute(&Step::Systemctl(&["stop", "stead-shutdown*.service"])));
    line("stead has been removed");
    let is_untouched = |dir: &Path| dir.exists() && (!args.purge || dir != Path::new(plan::DATA));
    if let Some(dir) = data_dir.ok().filter(|dir| is_untouched(dir)) {
        line(format!("Its jobs and volumes remain in {}", dir.display()));
    }
    if args.purge { list_data("This data remains:") } else { Ok(()) }
}

/// Ends a setup after which the agent runs. Only root on a server can create the first login, and
/// a host that joins leaves that to its cluster.
fn finish(request @ Request { args, .. }: Request<'_>, message: &str) -> Outcome {
    let socket = || install::data_dir().join(stead_config::admin_socket::SOCKET);
    if args.server && !args.dry_run {
        require_root()?;
        stead_cli::setup::await_membership(&socket(), request.grow)?;
    }
    if args.join.is_some() && (args.client || !args.server) && !args.dry_run {
        require_root()?;
        stead_cli::setup::await_node(&socket())?;
    }
    let Some(host) = request.ui_host.filter(|_| !args.dry_run && args.join.is_none()) else {
        line(message);
        return Ok(0);
    };
    require_root()?;
    if install::config().is_some_and(|config| config.server.is_none()) {
        line("stead is running. For a login link, run this command on a server too.");
        return Ok(0);
    }
    stead_cli::setup::print_first_login(&socket(), host)
}

pub(super) fn run(request @ Request { args, .. }: Request<'_>) -> Outcome {
    if args.check {
        return install::config_error().map_or(Ok(0), |error| Err(Failure::new(error)));
    }
    let goal = goal(args)?;
    let is_effective = !args.dry_run && nix::unistd::geteuid().is_root();
    let _lock = is_effective.then(stead_upgrade::files::lock).transpose()?;
    let mut installed = install::inspect(&goal)?;
    // An interrupted upgrade has not verified its binary.
    installed.same_binary &= installed.is_packaged || !stead_upgrade::files::is_pending();
    let user = admin_user(args, &installed)?;
    let former = Former::find(&mut installed, &goal)?;
    let steps = steps(&installed, &goal, user.as_deref(), request.ui_host).map_err(Failure::new)?;
    if installed.is_packaged && !installed.same_binary && !args.remove {
        line(
            "The service keeps the binary of the Debian package. Upgrade it with `apt` or `dpkg`.",
        );
        upgrade::announce_closed_routes();
    }
    if steps.is_empty() {
        is_effective.then(|| join::check(&installed, &goal, &steps, true)).transpose()?;
        let state = if args.remove { "not installed" } else { "already installed and running" };
        return finish(request, &format!("stead is {state}"));
    }
    install::check_writable(&steps)?;
    if args.purge {
        purge::check_layout()?;
    }
    if let Some(former) = &former {
        line(former.describe());
    }
    // A plain upgrade adds nothing to the host.
    let is_first = installed.config.is_none() || request.ui_host.is_some();
    let packages = if is_first && !args.remove { git::packages() } else { Vec::new() };
    if !packages.is_empty() {
        line(format!(
            "- install {} with apt-get, for deployments from git",
            packages.join(" and ")
        ));
    }
    print_plan(args, &steps, user.as_deref())?;
    let is_upgrade = former.is_none() && upgrade::is_upgrade(&installed, &steps);
    if is_upgrade {
        line("A server saves a snapshot first. If the new version fails, the upgrade is undone.");
    }
    let closed = if is_upgrade { upgrade::announce_closed_routes() } else { Vec::new() };
    if args.dry_run {
        return Ok(0);
    }
    authorize(args)?;
    join::check(&installed, &goal, &steps, former.as_ref().is_none_or(Former::keeps_node))?;
    if !is_upgrade && (args.remove || steps.contains(&Step::Copy(plan::BINARY))) {
        stead_upgrade::files::commit()?;
    }
    if args.remove {
        return remove(args, &steps).map(|()| 0).map_err(Failure::from);
    }
    for dir in former.map_or_else(|| Ok(Vec::new()), |it| it.retire())? {
        line(format!("The former state is in {}", dir.display()));
    }
    if !packages.is_empty()
        && let Err(error) = git::install(&packages)
    {
        note(format!("warning: deployments from git will not work: {error:#}"));
    }
    if is_upgrade {
        upgrade::execute(plan::BINARY, &steps, &closed)?;
    } else {
        steps.iter().try_for_each(install::execute)?;
    }
    conclude(request, &installed, &steps)
}

fn conclude(request: Request<'_>, installed: &InstalledState, steps: &[Step]) -> Outcome {
    line(if installed.is_masked() {
        "The service is masked, so the agent was not restarted."
    } else if installed.active || steps.contains(&Step::Systemctl(&["start", "stead"])) {
        let is_upgrade = installed.active && !installed.is_packaged;
        return finish(request, if is_upgrade { "stead is running." } else { NEXT_STEPS });
    } else {
        "The service stays disabled. To start it, run `sudo systemctl enable --now stead`."
    });
    Ok(0)
}
