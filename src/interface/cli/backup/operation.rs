//! `backup run`, `check` and `cancel`, and the wait for an operation's result.

use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_sys::backoff::Backoff;
use stead_sys::clock;
use stead_view::{BackupCheckRequest, BackupOperation};

use super::progress::Progress;
use super::target::TargetFlag;
use crate::client::{Client, ClientError};
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::output_format::OutputFormat;
use crate::request::{decode, failed};

/// The polls of an operation slow down, so that they delay its result by about 4 %.
const POLL_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(10), Duration::from_millis(200)).with_factor_percent(104);
/// Time for which a wait tolerates errors, such as those during an election or a restart.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(1);
const CONTINUES: &str =
    "the operation may continue; `stead backup status` shows it, and `stead backup cancel` ends it";
/// Exit code of a backup that lacks some items.
const PARTIAL_EXIT_CODE: u8 = 2;
/// Exit code after SIGINT, as in a shell.
const INTERRUPTED_EXIT_CODE: u8 = 130;

/// Back up now
///
/// Waits for the backup, which continues if this command is interrupted. Exits with 0 if
/// everything was saved, 2 if some items failed and the others were saved, and otherwise with 1.
#[derive(Debug, clap::Args)]
pub(crate) struct RunArgs {
    /// Return without waiting for the result
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    format: OutputFormat,
}

/// Test that the backups can be restored
///
/// Verifies each target's structure and a sample of its data, and restores the newest cluster
/// state into a scratch agent. Exits with 1 if the check fails.
#[derive(Debug, clap::Args)]
pub(crate) struct CheckArgs {
    /// Percentage of the data to download and verify [default: that of scheduled checks]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(0..=100))]
    percent: Option<u32>,
    #[command(flatten)]
    target: TargetFlag,
    /// Return without waiting for the result
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: &RunArgs, client: &Client) -> Outcome {
    let started = client.call(v1::run_backup(), "Error starting the backup").await?;
    finish(client, started, args.detach, &args.format).await
}

pub(super) async fn check(args: &CheckArgs, client: &Client) -> Outcome {
    let body = json!(BackupCheckRequest { percent: args.percent });
    let call = v1::check_backups().query(&args.target.query(client).await?).body(&body).json();
    let started = client.call(call, "Error starting the check").await?;
    finish(client, decode(started)?, args.detach, &args.format).await
}

pub(super) async fn cancel(client: &Client) -> Outcome {
    let running = client.call(v1::cancel_backup(), "Error cancelling the operation").await?;
    let ended = wait(client, &running.id).await?;
    output::line(format!("{}: {}", name(&ended), ended.status));
    Ok(0)
}

/// Waits for an operation unless `detach`, and prints it.
pub(crate) async fn finish(
    client: &Client,
    started: BackupOperation,
    detach: bool,
    format: &OutputFormat,
) -> Outcome {
    let operation = if detach { started } else { wait(client, &started.id).await? };
    match format.render(&json!(operation))? {
        Some(text) => output::line(text),
        None => print_summary(&operation),
    }
    result(&operation)
}

/// Prints a line about an operation that has not failed.
pub(super) fn print_summary(operation: &BackupOperation) {
    if operation.is_running() {
        output::line(format!("{} started; `stead backup status` shows it", name(operation)));
    } else if operation.succeeded() {
        let separator = if operation.summary.is_empty() { "" } else { ": " };
        output::line(format!("{} succeeded{separator}{}", name(operation), operation.summary));
    }
}

/// Prints an operation's warnings, and returns its exit code or its failure.
pub(super) fn result(operation: &BackupOperation) -> Outcome {
    for warning in &operation.warnings {
        let label = if stead_backup::trashed::is_notice(warning) { "" } else { "warning: " };
        output::note(format!("{label}{warning}"));
    }
    if operation.kind == stead_backup::history::RESTORE {
        crate::trash::warn_if_directory_replaced();
    }
    let (predicate, code) = match operation.status.as_str() {
        BackupOperation::RUNNING | BackupOperation::SUCCEEDED => return Ok(0),
        BackupOperation::PARTIAL => ("is partial", PARTIAL_EXIT_CODE),
        BackupOperation::CANCELLED => ("was cancelled", 1),
        _ => ("failed", 1),
    };
    let separator = if operation.error.is_empty() { "" } else { ": " };
    let text = format!("{} {predicate}{separator}{}", name(operation), operation.error);
    let hint = Some(operation.hint.clone()).filter(|hint| !hint.is_empty());
    Err(Failure { text, hint, code })
}

/// Returns the kind and the ID, as in `Backup 3f2a9c11`.
fn name(operation: &BackupOperation) -> String {
    let mut kind = operation.kind.chars();
    let kind: String =
        kind.next().map(|it| it.to_ascii_uppercase()).into_iter().chain(kind).collect();
    format!("{kind} {}", operation.id)
}

/// Shows the progress of an operation until it has ended, and returns it.
pub(super) async fn wait(client: &Client, id: &str) -> Result<BackupOperation, Failure> {
    tokio::select! {
        ended = poll(client, id) => ended,
        Ok(()) = tokio::signal::ctrl_c() => {
            Err(Failure::new("Stopped waiting").hint(CONTINUES).code(INTERRUPTED_EXIT_CODE))
        }
    }
}

async fn poll(client: &Client, id: &str) -> Result<BackupOperation, Failure> {
    let (mut progress, mut answered) = (Progress::new(), clock::monotonic());
    let mut delays = POLL_BACKOFF.start();
    loop {
        match v1::backup_operation().with("id", id).json().send(client).await {
            Ok(json) => {
                let operation: BackupOperation = decode(json)?;
                if !operation.is_running() {
                    return Ok(operation);
                }
                progress.show(&operation.phase, operation.done_bytes, operation.total_bytes);
                answered = clock::monotonic();
            }
            Err(error) if is_transient(&error) && answered.elapsed() < OUTAGE_TIMEOUT => {
                progress.show("waiting for the leader", 0, 0);
            }
            Err(error) => {
                return Err(failed("Error reading the operation's status")(error).hint(CONTINUES));
            }
        }
        delays.sleep().await;
    }
}

/// Whether a request may succeed after an election or a restart.
pub(crate) fn is_transient(error: &ClientError) -> bool {
    !matches!(error, ClientError::Status { status: ..500, .. } | ClientError::Address { .. })
}
