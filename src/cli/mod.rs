//! ◇ One file per command: arguments and a run function.
//!
//! Names, flags, columns and exit codes are Nomad's, so fingers and scripts work unchanged; one or two dashes
//! are the same. A command reads its arguments, asks the agent over the API and prints; it decides nothing
//! about the cluster. [`output`] is the only file that prints, [`exit`] tells how a command ended.

mod acl;
mod agent;
mod agent_info;
mod agent_monitor;
mod alloc;
mod alloc_failures;
pub mod client;
mod compat;
mod config;
mod connection;
mod deployment;
mod doctor;
mod eval;
mod exit;
mod flags;
mod fmt;
mod format;
mod frames;
mod image;
mod job;
mod monitor;
mod namespace;
mod node;
mod operator;
mod output;
mod output_format;
mod resolve;
mod server;
mod service;
mod setup;
mod spec;
mod status;
mod system;
mod tls;
mod tls_info;
mod usage;
mod var;

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use connection::Connection;
use exit::Outcome;

/// One binary that turns a single box into a production orchestrator
#[derive(Debug, Parser)]
#[command(
    name = "stead",
    // As in Go: the last of equal flags counts. The way to a next page is to type more behind what was typed.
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
    /// Say who may do what
    #[command(subcommand)]
    Acl(acl::Command),
    /// Run an agent: server and client in one unless told otherwise
    Agent(Box<agent::Args>),
    /// Show what an agent tells of itself
    AgentInfo(agent_info::Args),
    /// Work with allocations
    #[command(subcommand)]
    Alloc(alloc::Command),
    /// Work with an agent's configuration
    #[command(subcommand)]
    Config(config::Command),
    /// Work with deployments
    #[command(subcommand)]
    Deployment(deployment::Command),
    /// Look for what on this machine stands in stead's way
    Doctor(doctor::Args),
    /// Work with evaluations
    #[command(subcommand)]
    Eval(eval::Command),
    /// Work with the images of the node
    #[command(subcommand)]
    Image(image::Command),
    /// Work with jobs
    #[command(subcommand)]
    Job(job::Command),
    /// Lay out HCL files as people like to read them
    Fmt(fmt::Args),
    /// Follow an agent's own log
    Monitor(agent_monitor::Args),
    /// Work with namespaces
    #[command(subcommand)]
    Namespace(namespace::Command),
    /// Work with nodes
    #[command(subcommand)]
    Node(node::Command),
    /// Look after the cluster
    #[command(subcommand)]
    Operator(operator::Command),
    /// Work with servers
    #[command(subcommand)]
    Server(server::Command),
    /// Work with the catalogue of services
    #[command(subcommand)]
    Service(service::Command),
    /// Make stead a service of this machine, or remove it
    Setup(setup::Args),
    /// Work with the whole system
    #[command(subcommand)]
    System(system::Command),
    /// Show jobs, or whatever an id or a prefix names
    Status(status::Args),
    /// Make certificates for agents and the API
    #[command(subcommand)]
    Tls(tls::Command),
    /// Work with variables: what tasks need and others must not see
    #[command(subcommand)]
    Var(var::Command),
    /// Print the version
    Version,

    // Nomad: these stand for the longer form.
    /// Same as `job run`
    #[command(hide = true)]
    Run(job::run::Args),
    /// Same as `job plan`
    #[command(hide = true)]
    Plan(job::plan::Args),
    /// Same as `job stop`
    #[command(hide = true)]
    Stop(job::stop::Args),
    /// Same as `job validate`
    #[command(hide = true)]
    Validate(job::validate::Args),
    /// Same as `job init`
    #[command(hide = true)]
    Init(job::init::Args),
    /// Same as `job inspect`
    #[command(hide = true)]
    Inspect(job::inspect::Args),
    /// Same as `alloc logs`
    #[command(hide = true)]
    Logs(alloc::logs::Args),
    /// Same as `alloc exec`
    #[command(hide = true)]
    Exec(alloc::exec::Args),
    /// Same as `alloc fs`
    #[command(hide = true)]
    Fs(alloc::fs::Args),
}

/// Runs the command line `args` (program name first) and returns its exit code.
pub fn run(args: impl IntoIterator<Item = String>) -> ExitCode {
    let command = compat::taken(usage::nomads(Cli::command(), ""), "");
    let args = flags::rewrite(compat::renamed(args), &command);
    if matches!(args.get(1).map(String::as_str), Some("--version" | "-v")) {
        print_version();
        return ExitCode::SUCCESS;
    }
    let wrong = wrong(&args, &command);
    let matches = match command.try_get_matches_from(&args) {
        Ok(matches) => matches,
        Err(error) => return refused(&error, wrong),
    };
    let unused = compat::given(&matches);
    let cli = match Cli::from_arg_matches(&matches) {
        Ok(cli) => cli,
        Err(error) => return refused(&error, wrong),
    };
    for name in unused {
        output::note(format!("-{name} has no effect"));
    }
    match dispatch(cli) {
        Ok(code) => ExitCode::from(code),
        Err(failure) => {
            output::note(&failure.text);
            if let Some(hint) = failure.hint {
                output::note(format!("hint: {hint}"));
            }
            ExitCode::from(failure.code)
        }
    }
}

/// What a command line ends with that makes no sense. Nomad: 127 where its first word is no command, and `plan` says with 1 that
/// something would change.
fn wrong(args: &[String], command: &clap::Command) -> u8 {
    let word = |at: usize| args.get(at).map_or("", String::as_str);
    match (word(1), word(2)) {
        ("plan", _) | ("job", "plan") => 255,
        (first, _) if command.find_subcommand(first).is_some() => 1,
        _ => 127,
    }
}

/// Prints what is wrong with the arguments, or the help that was asked for.
fn refused(error: &clap::Error, wrong: u8) -> ExitCode {
    use clap::error::ErrorKind;
    if error.kind() == ErrorKind::DisplayHelp {
        output::line(error.render().to_string().trim_end());
        return ExitCode::SUCCESS;
    }
    match compat::absent(error) {
        Some(name) => output::note(format!("Nomad's command `{name}` is not in stead yet")),
        None => output::note(error.render().to_string().trim_end()),
    }
    if let Some(meant) = compat::meant(error) {
        output::note(format!("hint: here it is `{meant}`"));
    }
    let is_word = matches!(
        error.kind(),
        ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
            | ErrorKind::MissingSubcommand
            | ErrorKind::InvalidSubcommand
    );
    // Whoever mistyped a flag before the command did not mistype the command.
    ExitCode::from(if wrong == 127 && !is_word { 1 } else { wrong })
}

fn print_version() {
    output::line(format!("stead v{}", env!("CARGO_PKG_VERSION")));
}

fn dispatch(cli: Cli) -> Outcome {
    let Cli { connection, command } = cli;
    let command = match command {
        Command::Agent(args) => return agent::run(*args, &connection),
        Command::Config(command) => return config::run(command),
        Command::Doctor(args) => return doctor::run(&args),
        Command::Fmt(args) => return fmt::run(&args),
        Command::Setup(args) => return setup::run(&args),
        Command::Tls(command) => return tls::run(command, connection.region()),
        Command::Version => {
            print_version();
            return Ok(0);
        }
        other => other,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| exit::Failure::of("start the runtime", &error))?;
    runtime.block_on(perform(command, &connection))
}

async fn perform(command: Command, connection: &Connection) -> Outcome {
    match command {
        // Done before the runtime was made.
        Command::Agent(_)
        | Command::Config(_)
        | Command::Doctor(_)
        | Command::Fmt(_)
        | Command::Setup(_)
        | Command::Tls(_)
        | Command::Version => Ok(0),
        Command::Acl(command) => acl::run(command, connection).await,
        Command::AgentInfo(args) => agent_info::run(args, connection).await,
        Command::Alloc(command) => alloc::run(command, connection).await,
        Command::Deployment(command) => deployment::run(command, connection).await,
        Command::Eval(command) => eval::run(command, connection).await,
        Command::Image(command) => image::run(command, connection).await,
        Command::Job(command) => job::perform(command, connection).await,
        Command::Monitor(args) => agent_monitor::run(args, connection).await,
        Command::Namespace(command) => namespace::run(command, connection).await,
        Command::Node(command) => node::run(command, connection).await,
        Command::Operator(command) => operator::run(command, connection).await,
        Command::Server(command) => server::run(command, connection).await,
        Command::Service(command) => service::run(command, connection).await,
        Command::System(command) => system::run(command, connection).await,
        Command::Status(args) => status::run(args, connection).await,
        Command::Var(command) => var::run(command, connection).await,
        Command::Run(args) => job::run::run(args, connection).await,
        Command::Plan(args) => job::plan::run(args, connection).await,
        Command::Stop(args) => job::stop::run(args, connection).await,
        Command::Validate(args) => job::validate::run(args, connection).await,
        Command::Init(args) => job::init::run(&args, connection).await,
        Command::Inspect(args) => job::inspect::run(args, connection).await,
        Command::Logs(args) => alloc::logs::run(args, connection).await,
        Command::Exec(args) => alloc::exec::run(args, connection).await,
        Command::Fs(args) => alloc::fs::run(args, connection).await,
    }
}
