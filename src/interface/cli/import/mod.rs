//! The `import` commands.

pub(crate) mod docker;
mod source;

use serde_json::json;
use stead_api_client::v1;
use stead_migrate::omitted::{self, Omitted};
use stead_migrate::{Action, ApiError, Conflicts, Plan, Reader, identify, report};
use stead_preflight::job_check::AgentPreflight;

use self::source::{Kind, SourceArgs};
use super::client::{Client, ClientError};
use super::connection::Connection;
use super::exit::{Failure, Outcome};
use super::{format, output};

/// Exit code of an import that leaves something out.
const INCOMPLETE: u8 = 2;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Docker(docker::Args),
    #[command(flatten)]
    Server(Box<Server>),
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Server {
    Nomad(NomadArgs),
    Consul(ConsulArgs),
    Vault(VaultArgs),
}

/// Copy namespaces, node pools, ACL policies and roles, variables, CSI volumes and jobs from Nomad
///
/// Prints a report, and copies after a confirmation. Jobs arrive stopped, and nothing changes in
/// Nomad. The `NOMAD_` variables select the source here, and only -address, -token and the `STEAD_`
/// variables select stead. Exits with 2 if one of these is left out.
#[derive(Debug, clap::Args)]
pub(super) struct NomadArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Print only the agent configuration that the jobs need, and copy nothing
    #[arg(long, conflicts_with_all = ["json", "yes"])]
    agent_config: bool,
}

/// Copy keys, nodes and external services from Consul
///
/// Prints a report, and copies after a confirmation. Nothing changes in Consul. Only -address,
/// -token and the `STEAD_` variables select stead. Exits with 2 if one of these is left out.
#[derive(Debug, clap::Args)]
pub(super) struct ConsulArgs {
    #[command(flatten)]
    common: CommonArgs,
}

/// Copy KV secrets, policies and roles from Vault, and grant the imported jobs their secrets
///
/// Prints a report, and copies after a confirmation. Nothing changes in Vault. Run it after `import
/// nomad`. Only -address, -token and the `STEAD_` variables select stead. Exits with 2 if one of
/// these is left out.
#[derive(Debug, clap::Args)]
pub(super) struct VaultArgs {
    #[command(flatten)]
    common: CommonArgs,
    /// Path of the JWT auth method that Nomad's tasks log in to
    #[arg(long, value_name = "PATH", default_value = "jwt-nomad")]
    auth_path: String,
    /// Also grant to jobs that were submitted to stead, whichever roles and policies they name
    #[arg(long)]
    all_jobs: bool,
}

/// Flags of all imports
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
struct CommonArgs {
    #[command(flatten)]
    source: SourceArgs,
    /// Print the report and copy nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short = 'y')]
    yes: bool,
    /// Replace objects that were changed or deleted in stead, except jobs that are not stopped
    #[arg(long)]
    overwrite: bool,
    /// Print the report as JSON; copies only with -yes
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Outcome {
    match command {
        Command::Docker(args) => Box::pin(docker::run(&args, connection)).await,
        Command::Server(server) => copy(*server, connection).await,
    }
}

/// Returns the changes to stead, and the objects that stay at the source.
async fn compare(
    command: &Server,
    source: &Client,
    stead: &Client,
    conflicts: Conflicts,
) -> Result<(Plan, Omitted), ApiError> {
    let (from, to) = (Reader::new(source), Reader::new(stead));
    Ok(match command {
        Server::Nomad(_) => (
            stead_migrate::nomad::plan(from, stead, conflicts, &AgentPreflight).await?,
            omitted::of_nomad(from, to).await?,
        ),
        Server::Consul(_) => (
            stead_migrate::consul::plan(from, to, conflicts).await?,
            omitted::of_consul(from, to).await?,
        ),
        Server::Vault(VaultArgs { auth_path, all_jobs, .. }) => {
            let grants_all_jobs = *all_jobs;
            let options = stead_migrate::vault::Options { conflicts, auth_path, grants_all_jobs };
            let plan = stead_migrate::vault::plan(from, to, options).await?;
            let omitted = omitted::of_vault(from, auth_path, &plan).await?;
            (plan, omitted)
        }
    })
}

async fn copy(command: Server, connection: &Connection) -> Outcome {
    let (kind, args) = match &command {
        Server::Nomad(args) => (Kind::Nomad, &args.common),
        Server::Consul(args) => (Kind::Consul, &args.common),
        Server::Vault(args) => (Kind::Vault, &args.common),
    };
    let (source, stead) = (args.source.client(kind)?, connection.destination());
    check_destination(&stead).await?;
    check_source(kind, &source.anonymous(), &stead.anonymous()).await?;
    let conflicts = if args.overwrite { Conflicts::Overwrite } else { Conflicts::Keep };
    let planned = Box::pin(compare(&command, &source, &stead, conflicts)).await;
    let (mut plan, omitted) = planned.map_err(|error| {
        Failure::new(format!("failed to compare {} with stead: {error}", kind.name()))
            .hint(format!("nothing was copied; check {}", kind.variable("TOKEN")))
    })?;
    if matches!(command, Server::Nomad(NomadArgs { agent_config: true, .. })) {
        output::line(plan.jobs.agent_config.trim_end());
        if !plan.has_gaps() {
            return Ok(0);
        }
        let failures = report::changes(&plan, &[Action::Fail]).join("\n");
        output::note(format!("warning: the configuration may be incomplete\n{failures}"));
        return Ok(INCOMPLETE);
    }
    let (from, to) = (&source.config().address, &stead.config().address);
    if args.json {
        let is_applied = args.yes && !args.dry_run;
        let result = if is_applied { plan.apply(&stead).await } else { Ok(()) };
        let mut report = json!(plan);
        (report["Source"], report["Destination"]) = (json!(from), json!(to));
        report["NotCopied"] = json!(omitted);
        report["Applied"] = is_applied.into();
        output::line(format::json(&report));
        result.map_err(|error| interrupted(&error))?;
    } else {
        let sides =
            [("From", format!("{} at {from}", kind.name())), ("To", format!("stead at {to}"))];
        let mut sections = vec![output::pairs(&sides), output::table(&report::counts(&plan))];
        sections.extend(report::details(&plan));
        sections.extend(omitted.section());
        output::line(sections.join("\n\n") + "\n");
        confirm_and_apply(args, &mut plan, &omitted, &stead).await?;
    }
    Ok(if plan.count(&[Action::Keep, Action::Fail]) == 0 { 0 } else { INCOMPLETE })
}

async fn confirm_and_apply(
    args: &CommonArgs,
    plan: &mut Plan,
    omitted: &Omitted,
    stead: &Client,
) -> Result<(), Failure> {
    let writes = plan.count(&Action::WRITES);
    if args.dry_run {
        output::line("Dry run: nothing was copied");
        return Ok(());
    }
    if writes > 0 && !args.yes && !output::confirm("Apply these changes to stead? [y/N]")? {
        return Err(Failure::new("Cancelled: nothing was copied"));
    }
    let known = report::changes(plan, &[Action::Fail]);
    plan.apply(stead).await.map_err(|error| interrupted(&error))?;
    for line in report::changes(plan, &[Action::Fail]).iter().filter(|it| !known.contains(it)) {
        output::line(line);
    }
    output::line(omitted.summary(plan));
    Ok(())
}

fn interrupted(error: &ApiError) -> Failure {
    Failure::new(format!("the import was interrupted: {error}"))
        .hint("repeat the command; it skips what has been copied")
}

/// Fails unless `stead` is a stead agent, before its token is sent. Then checks the token.
async fn check_destination(stead: &Client) -> Result<(), Failure> {
    const HINT: &str = "start stead, and select it with -address or STEAD_ADDR; NOMAD_ADDR is not \
                        used for the destination of an import";
    let address = &stead.config().address;
    let found = identify::is_stead(Reader::new(&stead.anonymous())).await;
    let unreachable = |error| Failure::new(format!("failed to reach stead: {error}")).hint(HINT);
    if !found.map_err(unreachable)? {
        return Err(Failure::new(format!("the destination {address} is not stead")).hint(HINT));
    }
    match stead.respond(&v1::vault_config()).await {
        Ok(_) => Ok(()),
        Err(ClientError::Status { status: 403, .. }) => {
            Err(Failure::new(format!("an import needs a management token of stead at {address}"))
                .hint("run it as root on a server, or set STEAD_TOKEN"))
        }
        Err(error) => Err(Failure::with_context("stead is not ready for an import", &error)),
    }
}

/// Fails unless `source` is a server of `kind` other than `stead`. Both clients have no token.
async fn check_source(kind: Kind, source: &Client, stead: &Client) -> Result<(), Failure> {
    let (name, address) = (kind.name(), &source.config().address);
    let fail = |text: String| {
        Failure::new(text).hint(format!("select {name} with -from or {}", kind.variable("ADDR")))
    };
    let unreachable = |error: ApiError| fail(format!("failed to reach {name}: {error}"));
    let (source, stead) = (Reader::new(source), Reader::new(stead));
    let is_itself = identify::is_same_cluster(source, stead).await.map_err(unreachable)?
        || (kind == Kind::Consul
            && identify::is_built_in_consul(source).await.map_err(unreachable)?);
    if is_itself {
        return Err(fail(format!("the source {address} is stead itself")));
    }
    let is_expected = match kind {
        Kind::Nomad => identify::is_nomad(source).await.map_err(unreachable)?,
        Kind::Consul => identify::is_consul(source).await.map_err(unreachable)?,
        Kind::Vault => match identify::is_sealed(source).await.map_err(unreachable)? {
            Some(true) => {
                let failure = Failure::new(format!("Vault at {address} is sealed"));
                return Err(failure.hint("run `vault operator unseal`"));
            }
            found => found.is_some(),
        },
    };
    if is_expected { Ok(()) } else { Err(fail(format!("the source {address} is not {name}"))) }
}
