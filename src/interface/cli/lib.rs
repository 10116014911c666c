//! The `stead` command line. Each command has one file with its arguments and a run function.
//!
//! Command names, flags, output columns and exit codes match Nomad's, so existing scripts work
//! unchanged. Flags take one dash or two. A command parses its arguments, calls the agent's HTTP
//! API and prints the result; all cluster logic is in the agent. Only `output` prints, and `exit`
//! defines the exit codes. The commands that need the whole agent are passed in as a [`Host`].

mod acl;
mod agent;
mod agent_info;
mod agent_monitor;
mod agent_settings;
mod alert;
mod alloc;
mod alloc_failures;
mod app;
mod audit;
pub mod backup;
mod change;
mod check;
pub mod client;
mod compat;
mod completion;
mod compose;
mod config;
mod connect;
mod connection;
mod consul;
mod deployment;
pub mod desktop;
mod devices;
pub mod doctor;
#[cfg(test)]
mod documented;
mod eval;
pub mod exit;
mod flags;
mod fmt;
pub mod format;
mod frames;
mod git;
mod hints;
mod host;
mod image;
mod import;
mod ingress;
mod input;
mod job;
mod login;
mod man;
mod mesh;
mod monitor;
mod moves;
mod namespace;
mod node;
mod not_applicable;
mod operation;
mod operator;
pub mod output;
pub mod output_format;
mod overview;
mod paging;
mod plugin;
mod port_access;
mod project;
#[cfg(test)]
mod reference;
pub mod registry_auth;
mod remote;
mod request;
mod resolve;
mod scaling;
mod scaling_status;
mod server;
mod service;
pub mod setup;
mod spec;
mod status;
mod synonyms;
mod system;
mod tls;
mod tls_info;
mod trash;
mod ui;
mod usage;
mod user;
mod var;
mod vault;
mod volume;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use connection::Connection;
use exit::Outcome;
pub use host::Host;
use setup::Installer;
pub use setup::compat::run_with;

/// Nomad-compatible workload orchestrator in a single binary
#[derive(Debug, Parser)]
#[command(
    name = "stead",
    // As in Go, the last occurrence of a flag wins. Pagination relies on this: it appends
    // `-page-token` to the previous command line.
    args_override_self = true,
    disable_version_flag = true,
    subcommand_required = true,
    arg_required_else_help = true
)]
struct Cli {
    #[command(flatten)]
    connection: Connection,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Manage ACL policies, roles, tokens and auth methods
    #[command(subcommand)]
    Acl(acl::Command),
    Agent(Box<agent::Args>),
    AgentInfo(agent_info::Args),
    /// Send alerts to ntfy, a webhook or email, and show the active ones
    #[command(subcommand)]
    Alert(alert::Command),
    /// Inspect and control allocations
    #[command(subcommand)]
    Alloc(alloc::Command),
    /// Install, inspect and change apps, from the catalog, Compose or git
    #[command(subcommand)]
    App(app::Command),
    Audit(audit::Args),
    /// Back up and restore the cluster state, configuration and volumes
    #[command(subcommand)]
    Backup(backup::Command),
    Check(check::Args),
    Completion(completion::Args),
    Compose(Box<compose::Args>),
    /// Validate agent configuration
    #[command(subcommand)]
    Config(config::Command),
    /// Inspect Connect services, and manage their intentions
    #[command(subcommand)]
    Connect(connect::Command),
    /// Manage the keys and external services of the built-in stand-in for Consul
    #[command(subcommand)]
    Consul(consul::Command),
    /// Inspect and control deployments
    #[command(subcommand)]
    Deployment(deployment::Command),
    Doctor(doctor::Args),
    /// Inspect and delete evaluations
    #[command(subcommand)]
    Eval(eval::Command),
    Exec(alloc::exec::NamedArgs),
    /// Deploy projects and jobs from git repositories
    #[command(subcommand)]
    Git(git::Command),
    History(change::history::HistoryArgs),
    /// Manage a node's container images
    #[command(subcommand)]
    Image(image::Command),
    /// Move projects from Docker, or copy the state of Nomad, Consul or Vault
    #[command(subcommand)]
    Import(import::Command),
    /// Inspect the built-in reverse proxy: routes, certificates and logs
    #[command(subcommand)]
    Ingress(ingress::Command),
    /// Run, inspect and stop jobs
    #[command(subcommand)]
    Job(job::Command),
    Fmt(fmt::Args),
    Login(login::Args),
    Logs(alloc::logs::NamedArgs),
    ManPages(man::Args),
    /// Manage the encrypted network between nodes
    #[command(subcommand)]
    Mesh(mesh::Command),
    Monitor(agent_monitor::Args),
    /// Manage namespaces
    #[command(subcommand)]
    Namespace(namespace::Command),
    /// Inspect and manage client nodes
    #[command(subcommand)]
    Node(node::Command),
    /// List and cancel restores, image updates and moves
    #[command(subcommand)]
    Operation(operation::Command),
    /// Administer the cluster: Raft, snapshots, keys and scheduler
    #[command(subcommand)]
    Operator(operator::Command),
    /// Inspect CSI plugins
    #[command(subcommand)]
    Plugin(plugin::Command),
    /// Manage stored Compose projects: their files, values, domains and versions
    #[command(subcommand)]
    Project(project::Command),
    /// Inspect scaling policies and the autoscaler
    #[command(subcommand)]
    Scaling(scaling::Command),
    /// Inspect and manage servers
    #[command(subcommand)]
    Server(server::Command),
    /// Inspect the service catalog
    #[command(subcommand)]
    Service(service::Command),
    Setup(setup::Command),
    /// Run cluster maintenance
    #[command(subcommand)]
    System(system::Command),
    Status(status::Args),
    /// Create and inspect TLS certificates
    #[command(subcommand)]
    Tls(tls::Command),
    /// List, put back or delete the data that was replaced or deleted
    #[command(subcommand)]
    Trash(trash::Command),
    Ui(ui::Args),
    Undo(change::history::UndoArgs),
    /// Invite, reset or remove the users of the web UI
    #[command(subcommand)]
    User(user::Command),
    /// Manage variables (encrypted configuration and secrets)
    #[command(subcommand)]
    Var(var::Command),
    /// Manage the built-in Vault store: secrets, and the access of jobs to them
    #[command(subcommand)]
    Vault(vault::Command),
    /// Print the version
    Version,
    /// Manage dynamic host volumes and CSI volumes
    #[command(subcommand)]
    Volume(volume::Command),

    // Top-level aliases, which are Nomad's except for `restart`.
    /// Alias of `job run`
    #[command(hide = true)]
    Run(job::run::Args),
    /// Alias of `job action`
    #[command(hide = true)]
    Action(alloc::action::Args),
    /// Alias of `job plan`
    #[command(hide = true)]
    Plan(job::plan::Args),
    /// Alias of `job start`
    #[command(hide = true)]
    Start(job::versions::StartArgs),
    /// Alias of `job stop`
    #[command(hide = true)]
    Stop(job::stop::Args),
    /// Alias of `job validate`
    #[command(hide = true)]
    Validate(job::validate::Args),
    /// Alias of `job init`
    #[command(hide = true)]
    Init(job::init::Args),
    /// Alias of `job inspect`
    #[command(hide = true)]
    Inspect(job::inspect::Args),
    /// Alias of `job restart`
    #[command(hide = true)]
    Restart(job::restart::Args),
    /// Alias of `alloc fs`
    #[command(hide = true)]
    Fs(alloc::fs::Args),
}

/// Returns the command tree, with Nomad's usage lines and ignored flags.
fn program() -> clap::Command {
    let program = usage::with_nomad_usage(ui::flag::add_to(Cli::command()), "");
    overview::add_to(synonyms::add_to(compat::with_ignored_flags(program, "")))
}

/// Runs the command line `args` (program name first) and returns its exit code.
pub fn run(host: &Host, args: Vec<String>, setup: Installer<'_>) -> ExitCode {
    if args.get(1).is_some_and(|word| word == stead_remote::relay::VERB) {
        return remote::relay();
    }
    let is_plan = args.iter().skip(1).take(2).any(|word| word == "plan");
    let code = run_command(args, host, setup);
    let Err(failure) = output::finish() else { return code };
    output::note(failure.text);
    // The exit code 1 of `plan` means that there are changes.
    ExitCode::from(if is_plan { 255 } else { 1 })
}

fn run_command(args: Vec<String>, host: &Host, setup: Installer<'_>) -> ExitCode {
    let mut command = program();
    if let [_, first, words @ ..] = args.as_slice()
        && first == completion::CALLBACK
    {
        completion::print_candidates(command, words);
        return ExitCode::SUCCESS;
    }
    if overview::is_all_requested(&args) {
        output::line(overview::all(command));
        return ExitCode::SUCCESS;
    }
    let mut args = flags::rewrite(compat::expand_legacy_command(args), &command);
    synonyms::resolve_backup_ls(&mut args);
    if matches!(args.get(1).map(String::as_str), Some("--version" | "-v")) {
        print_version();
        return ExitCode::SUCCESS;
    }
    if let Some((name, group)) = not_applicable::find(&args) {
        output::note(format!("stead has no `{name}` command: {}", group.reason));
        if let Some(hint) = group.hint {
            output::note(format!("hint: {hint}"));
        }
        return ExitCode::FAILURE;
    }
    let usage_exit_code = usage_exit_code(&args, &command);
    let matches = match command.try_get_matches_from_mut(&args) {
        Ok(matches) => matches,
        Err(error) => return report_usage_error(error, &args, usage_exit_code),
    };
    let page = ui::flag::Request::of(&command, &matches);
    // The agent would keep the command tree for as long as it runs.
    drop(command);
    let unused = compat::ignored_flags_in(&matches);
    if output_format::has_template(&matches) {
        output::set_templated();
    }
    let cli = match Cli::from_arg_matches(&matches) {
        Ok(cli) => cli,
        Err(error) => return report_usage_error(error, &args, usage_exit_code),
    };
    for name in unused {
        output::warning(format!(
            "warning: -{name} is accepted for Nomad compatibility and has no effect"
        ));
    }
    match dispatch(cli, page.as_ref(), host, setup) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            output::error(&failure.text);
            if let Some(hint) = failure.hint.or_else(|| hints::for_error(&failure.text)) {
                output::error(format!("hint: {hint}"));
            }
            ExitCode::from(failure.code)
        }
    }
}

/// Returns the exit code for a usage error. As in Nomad, it is 127 for an unknown top-level
/// command, and 255 for `plan`, where 1 means that there are changes.
fn usage_exit_code(args: &[String], command: &clap::Command) -> u8 {
    let word = |at: usize| args.get(at).map_or("", String::as_str);
    match (word(1), word(2)) {
        ("plan", _) | ("job", "plan") => 255,
        (first, _) if command.find_subcommand(first).is_some() => 1,
        _ => 127,
    }
}

/// Prints a usage error, or the requested help, and returns the exit code.
fn report_usage_error(mut error: clap::Error, args: &[String], usage_exit_code: u8) -> ExitCode {
    use clap::error::{ContextKind, ContextValue, ErrorKind};
    if error.kind() == ErrorKind::DisplayHelp {
        output::line(usage::with_single_dashes(&error.render().to_string()));
        return ExitCode::SUCCESS;
    }
    let hint = hints::for_usage(&program(), args, &mut error);
    // The tip to pass an unknown flag as a value is rarely the fix.
    let is_useless = |tip: &ContextValue| {
        let tip = tip.to_string();
        tip.is_empty() || tip.contains("as a value")
    };
    if error.get(ContextKind::Suggested).is_some_and(is_useless) {
        error.remove(ContextKind::Suggested);
    }
    output::error(usage::error_with_single_dashes(&error.render().to_string()));
    if let Some(hint) = hint {
        output::note(format!("hint: {hint}"));
    }
    let is_command_error = matches!(
        error.kind(),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            | ErrorKind::MissingSubcommand
            | ErrorKind::InvalidSubcommand
    );
    // 127 is reserved for unknown commands. An invalid flag before the command exits with 1.
    ExitCode::from(if usage_exit_code == 127 && !is_command_error { 1 } else { usage_exit_code })
}

fn print_version() {
    output::line(format!("stead v{}", env!("CARGO_PKG_VERSION")));
}

fn dispatch(
    cli: Cli,
    page: Option<&ui::flag::Request>,
    host: &Host,
    setup: Installer<'_>,
) -> Outcome {
    let Cli { connection, command } = cli;
    let command = match command {
        Command::Agent(args) => return agent::run(*args, &connection, host),
        Command::Completion(args) => return completion::run(&args),
        Command::ManPages(args) => return man::run(&args),
        Command::Config(command) => return config::run(command, host),
        Command::Doctor(args) => {
            return match connection.ssh_host()? {
                Some(other) => remote::run_doctor(&other, &args),
                None => (host.doctor)(&args),
            };
        }
        Command::Fmt(args) => return fmt::run(&args),
        Command::Setup(command) => return command.run(host, setup, &connection),
        Command::Tls(command) => return tls::run(command, connection.region()),
        Command::Version => {
            print_version();
            return Ok(0);
        }
        other => other,
    };
    runtime()?.block_on(async {
        let outcome = tokio::select! {
            outcome = Box::pin(run_async(command, &connection, host)) => outcome,
            () = output::stream_failed() => Ok(1),
        };
        if let Some(page) = page.filter(|_| outcome.is_ok()) {
            Box::pin(page.show(&connection)).await;
        }
        outcome
    })
}

fn runtime() -> Result<tokio::runtime::Runtime, exit::Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|it| exit::Failure::with_context("failed to start the async runtime", &it))
}

async fn run_async(command: Command, connection: &Connection, host: &Host) -> Outcome {
    match command {
        // Handled by `dispatch`, before the runtime starts.
        Command::Agent(_)
        | Command::Completion(_)
        | Command::Config(_)
        | Command::Doctor(_)
        | Command::Fmt(_)
        | Command::ManPages(_)
        | Command::Setup(_)
        | Command::Tls(_)
        | Command::Version => Ok(0),
        Command::Acl(command) => acl::run(command, connection).await,
        Command::AgentInfo(args) => agent_info::run(args, connection).await,
        Command::Alert(command) => alert::run(command, connection).await,
        Command::Alloc(command) => alloc::run(command, connection).await,
        Command::Audit(args) => Box::pin(audit::run(args, &connection.client())).await,
        Command::User(command) => Box::pin(user::run(command, &connection.client())).await,
        Command::Trash(command) => Box::pin(trash::run(command, &connection.client())).await,
        Command::App(command) => Box::pin(app::run(command, connection)).await,
        Command::Backup(command) => Box::pin(backup::run(command, connection, host)).await,
        Command::Check(args) => check::run(args, connection).await,
        Command::Compose(args) => Box::pin(compose::run(*args, connection)).await,
        Command::History(args) => Box::pin(change::history::list(args, connection)).await,
        Command::Undo(args) => Box::pin(change::history::undo(args, connection)).await,
        Command::Project(command) => Box::pin(project::run(command, connection)).await,
        Command::Connect(command) => connect::run(command, connection).await,
        Command::Deployment(command) => deployment::run(command, connection).await,
        Command::Eval(command) => eval::run(command, connection).await,
        Command::Git(command) => Box::pin(git::run(command, &connection.client())).await,
        Command::Image(command) => image::run(command, connection).await,
        Command::Import(command) => import::run(command, connection).await,
        Command::Ingress(command) => ingress::run(command, connection).await,
        Command::Job(command) => job::perform(command, connection).await,
        Command::Login(args) => login::run(args, connection).await,
        Command::Monitor(args) => agent_monitor::run(args, connection).await,
        Command::Mesh(command) => mesh::run(command, connection).await,
        Command::Namespace(command) => namespace::run(command, connection).await,
        Command::Node(command) => node::run(command, connection).await,
        Command::Operation(command) => operation::run(command, connection).await,
        Command::Operator(command) => operator::run(command, connection).await,
        Command::Plugin(plugin::Command::Status(args)) => {
            plugin::status(args, &connection.client()).await
        }
        Command::Scaling(command) => scaling::run(command, &connection.client()).await,
        Command::Server(command) => server::run(command, connection).await,
        Command::Consul(command) => consul::run(command, connection).await,
        Command::Service(command) => service::run(command, connection).await,
        Command::System(command) => system::run(command, connection).await,
        Command::Status(args) => status::run(args, connection).await,
        Command::Ui(args) => ui::run(args, connection).await,
        Command::Var(command) => var::run(command, connection).await,
        Command::Vault(command) => vault::run(command, connection).await,
        Command::Volume(command) => volume::run(command, connection).await,
        Command::Run(args) => job::run::run(args, connection).await,
        Command::Action(args) => alloc::action::run(args, connection).await,
        Command::Plan(args) => job::plan::run(args, connection).await,
        Command::Start(args) => job::versions::start(args, connection).await,
        Command::Stop(args) => job::stop::run(args, connection).await,
        Command::Validate(args) => job::validate::run(args, connection).await,
        Command::Init(args) => job::init::run(&args, connection).await,
        Command::Inspect(args) => job::inspect::run(args, connection).await,
        Command::Logs(args) => Box::pin(alloc::logs::run_named(args, connection)).await,
        Command::Exec(args) => Box::pin(alloc::exec::run_named(args, connection)).await,
        Command::Restart(args) => job::restart::run(args, connection).await,
        Command::Fs(args) => alloc::fs::run(args, connection).await,
    }
}
