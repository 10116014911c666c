//! The commands that move data between nodes: `volume move`, `job move` and `volume moves`, and the
//! first part of `node drain -move-volumes`. Nomad has no equivalent.
//!
//! The leader runs each move, which continues without the CLI.

use std::time::Duration;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_sys::clock;
use stead_view::{Move, MoveRequest};

use super::backup::operation::is_transient;
use super::backup::progress::Progress;
use super::client::Client;
use super::exit::{Failure, Outcome};
use super::output::{self, row, table};
use super::output_format::OutputFormat;
use super::request::{decode, failed};
use super::{format, resolve};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which a wait tolerates errors, such as those during an election or a restart.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(1);
const CONTINUES: &str = "the move continues; `stead volume moves list` shows it, and `stead volume \
                         moves cancel` ends it";
/// Exit code of a move whose jobs are not healthy on the destination.
pub(super) const UNHEALTHY_EXIT_CODE: u8 = 2;
/// Exit code after SIGINT, as in a shell.
pub(super) const INTERRUPTED_EXIT_CODE: u8 = 130;

/// Move a host volume to another node, with the jobs that use it
///
/// Copies the data while the jobs run, stops them for the final changes, verifies the copy and starts
/// them on the new node. Exits with 1 if the data stayed on the old node, and with 2 if it has moved
/// but a job is not healthy. The move continues if this command is interrupted.
#[derive(Debug, clap::Args)]
pub(super) struct VolumeArgs {
    /// Name or ID of a named, dynamic or static host volume
    volume: String,
    #[command(flatten)]
    options: Options,
}

/// Move a job to another node, with its volumes and host paths
///
/// Other jobs that use the same data move too. Copies the data while the jobs run, stops them for the
/// final changes, verifies the copy and starts them on the new node. Exits with 1 if the data stayed on
/// the old node, and with 2 if it has moved but a job is not healthy. The move continues if this
/// command is interrupted.
#[derive(Debug, clap::Args)]
pub(super) struct JobArgs {
    /// Job ID or ID prefix
    job: String,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
struct Options {
    /// Name or ID prefix of the destination node
    node: String,
    /// Name or ID prefix of the source node; required if there are several
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Keep the old copy of named and dynamic volumes until `volume moves discard`
    #[arg(long)]
    keep: bool,
    /// Delete the old copy and overwritten content at once instead of moving them to the trash
    #[arg(long)]
    no_trash: bool,
    /// Move the content of static volumes and host paths on the destination to the trash first
    #[arg(long)]
    overwrite: bool,
    /// List the affected jobs and volumes without moving them
    #[arg(long)]
    dry_run: bool,
    /// Return without waiting for the result
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    format: OutputFormat,
}

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// Cancel a move whose data is not on the destination yet
    ///
    /// Also unlocks the jobs of a stuck move, and ends the wait of any move for a node that was purged.
    Cancel {
        /// ID of the move
        id: String,
    },
    /// Move the old copy that a move has kept on its source node to the trash
    Discard {
        /// ID of the move
        id: String,
        /// Delete the old copy at once
        #[arg(long)]
        no_trash: bool,
    },
    /// List running and recent moves
    List {
        #[command(flatten)]
        format: OutputFormat,
    },
}

pub(super) async fn volume(args: VolumeArgs, client: &Client) -> Outcome {
    let namespace = client.config().namespace.clone();
    let request = MoveRequest { namespace, volume: args.volume, ..MoveRequest::default() };
    start(client, request, args.options).await
}

pub(super) async fn job(args: JobArgs, client: &Client) -> Outcome {
    let resolve::JobRef { namespace, id } = resolve::job(client, &args.job).await?;
    start(client, MoveRequest { namespace, job: id, ..MoveRequest::default() }, args.options).await
}

/// Moves all data off a node, one group of jobs after another. `to` may be empty.
pub(super) async fn evacuate(client: &Client, from: &str, to: &str) -> Result<(), Failure> {
    let request =
        MoveRequest { from: from.to_owned(), to: to.to_owned(), ..MoveRequest::default() };
    while complete(client, &request).await? {}
    Ok(())
}

/// Runs one move to its end. Returns false if there was nothing to move.
pub(super) async fn complete(client: &Client, request: &MoveRequest) -> Result<bool, Failure> {
    let Some(started) = submit(client, request, false).await? else { return Ok(false) };
    announce(&started, "Moving");
    let ended = wait(client, &started.id).await?;
    print_warnings(&ended, started.warnings.len());
    check(&ended)?;
    output::line(summary(&ended));
    Ok(true)
}

pub(super) async fn run(command: Command, client: &Client) -> Outcome {
    let (call, id, context) = match &command {
        Command::List { format } => {
            let moves = client.call(v1::moves().json(), "Error listing moves").await?;
            return format.print(moves, |moves: Vec<Move>| list(&moves));
        }
        Command::Cancel { id } => (v1::cancel_move(), id, "Error cancelling the move"),
        Command::Discard { id, .. } => (v1::discard_move(), id, "Error discarding the old copy"),
    };
    let no_trash = matches!(command, Command::Discard { no_trash: true, .. }).to_string();
    let query = [("id", id.as_str()), ("no_trash", &no_trash)];
    let before = client.call(call.query(&query), context).await?;
    let ended = wait(client, id).await?;
    print_warnings(&ended, before.warnings.len());
    if matches!(command, Command::Cancel { .. }) {
        output::line(format!("Move {id}: {}", ended.status));
    } else if ended.kept.is_empty() {
        output::line(format!("Deleted the old copy on {}", ended.from));
    }
    Ok(0)
}

async fn submit(
    client: &Client,
    request: &MoveRequest,
    no_trash: bool,
) -> Result<Option<Move>, Failure> {
    let query = [("no_trash", if no_trash { "true" } else { "false" })];
    let call = v1::start_move().query(&query).body(&request).json();
    let started = client.call(call, "Error starting the move").await?;
    (!started.is_null()).then(|| decode(started)).transpose()
}

async fn start(client: &Client, subject: MoveRequest, options: Options) -> Outcome {
    let Options { node: to, from, keep, no_trash, overwrite, dry_run, detach, format } = options;
    let request =
        MoveRequest { from: from.unwrap_or_default(), to, keep, overwrite, dry_run, ..subject };
    let started =
        submit(client, &request, no_trash).await?.ok_or_else(|| Failure::new("Nothing to move"))?;
    announce(&started, if dry_run { "Would move" } else { "Moving" });
    let known_warnings = started.warnings.len();
    let last = if dry_run || detach { started } else { wait(client, &started.id).await? };
    print_warnings(&last, known_warnings);
    match format.render(&json!(last))? {
        Some(text) => output::line(text),
        None if last.status == Move::SUCCEEDED => output::line(summary(&last)),
        None if last.status == Move::RUNNING => {
            output::line(format!("Move {} started; `stead volume moves list` shows it", last.id));
        }
        None => {}
    }
    check(&last).map(|()| 0)
}

fn announce(started: &Move, verb: &str) {
    let parts = [("jobs", &started.jobs), ("data", &started.volumes)];
    let lists =
        parts.map(|(label, names)| format!("  {label}: {}", format::or_none(&names.join(", "))));
    output::note(format!("{verb} from {} to {}\n{}", started.from, started.to, lists.join("\n")));
    print_warnings(started, 0);
}

/// Prints the warnings after the first `known`, and the work that the move has left.
fn print_warnings(it: &Move, known: usize) {
    for warning in it.warnings.iter().skip(known) {
        output::note(format!("warning: {warning}"));
    }
    if it.status != Move::RUNNING && !it.phase.is_empty() {
        output::note(format!("warning: the move is still {}", it.phase));
    } else if !it.kept.is_empty() {
        let (from, paths, id) = (&it.from, it.kept.join(", "), &it.id);
        output::note(format!(
            "The old copy is kept on {from} in {paths}\n\
             hint: once you have checked the new copy, discard the old one with `stead volume \
             moves discard {id}`"
        ));
    }
}

fn check(it: &Move) -> Result<(), Failure> {
    let Move { id, from, to, error, .. } = it;
    match it.status.as_str() {
        Move::PLANNED | Move::RUNNING | Move::SUCCEEDED => Ok(()),
        Move::UNHEALTHY => {
            Err(Failure::new(format!("The data is on {to}, but {error}")).code(UNHEALTHY_EXIT_CODE))
        }
        Move::CANCELLED => {
            Err(Failure::new(format!("Move {id} was cancelled; the data stays on {from}")))
        }
        _ => Err(Failure::new(format!("Move {id} failed, and the data stays on {from}: {error}"))),
    }
}

fn seconds(millis: u64) -> String {
    format!("{:.1} s", Duration::from_millis(millis).as_secs_f64())
}

fn summary(it: &Move) -> String {
    let mut parts = vec![format!("Moved to {}", it.to)];
    if !it.volumes.is_empty() {
        parts.push(format!("sent {}", format::bytes(it.sent_bytes)));
        parts.push(format!("the full copy took {}", seconds(it.copy_millis)));
    }
    if it.downtime_millis > 0 {
        parts.push(format!("the jobs were down for {}", seconds(it.downtime_millis)));
    }
    parts.join("; ")
}

fn list(moves: &[Move]) -> String {
    if moves.is_empty() {
        return "No moves found".to_owned();
    }
    let mut rows = vec![row(["ID", "Started", "From", "To", "Jobs", "Data", "Status", "Details"])];
    for it in moves {
        let kept = if it.kept.is_empty() { "" } else { "the old copy is kept" };
        let mut details = vec![it.error.as_str(), it.phase.as_str(), kept];
        details.retain(|part| !part.is_empty());
        let started = format::time(it.started.saturating_mul(1_000_000_000));
        let (jobs, data, details) = (it.jobs.join(","), it.volumes.join(","), details.join("; "));
        rows.push(row([&it.id, &started, &it.from, &it.to, &jobs, &data, &it.status, &details]));
    }
    table(&rows)
}

/// Shows the progress of a move until it has a result, and returns it.
pub(super) async fn wait(client: &Client, id: &str) -> Result<Move, Failure> {
    tokio::select! {
        ended = poll(client, id) => ended,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::new("Stopped waiting").hint(CONTINUES).code(INTERRUPTED_EXIT_CODE))
        }
    }
}

async fn poll(client: &Client, id: &str) -> Result<Move, Failure> {
    let (mut progress, mut answered) = (Progress::new(), clock::monotonic());
    loop {
        match v1::moves().with("id", id).json().send(client).await {
            Ok(mut json) => {
                let now: Move = decode(json.get_mut(0).map(Value::take).unwrap_or_default())?;
                if now.status != Move::RUNNING {
                    return Ok(now);
                }
                progress.show(&now.phase, now.done_bytes, now.total_bytes);
                answered = clock::monotonic();
            }
            Err(error) if is_transient(&error) && answered.elapsed() < OUTAGE_TIMEOUT => {
                progress.show("waiting for the leader", 0, 0);
            }
            Err(error) => {
                return Err(failed("Error reading the move's status")(error).hint(CONTINUES));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
