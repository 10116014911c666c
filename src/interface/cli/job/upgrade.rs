//! The `job upgrade` command.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use stead_api_client::v1;
use stead_model::container::State;
use stead_model::reason::SHARED_OMITTED;
use stead_sys::clock;
use stead_sys::escape::ShellWord;
use stead_view::{UpdateRun, short_image};

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output_format::OutputFormat;
use crate::{output, resolve};

const PARTIAL_EXIT_CODE: u8 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Time for which failed requests are retried, as during an election or a restart.
const RETRY_TIME: Duration = Duration::from_mins(1);

/// Update a job to its newer images now, with a rollback on failure
///
/// Ignores the minimum age and the maintenance window, and retries an image that was rolled back.
/// A task with volumes is stopped for a snapshot. The update continues if this command is
/// interrupted. Exits with 0 if the update was applied or there is none, and with 1 otherwise.
/// -rollback exits with 2 if it has left out volumes that other jobs use.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Restore the images and data from before the last update, and move the current data to the
    /// trash
    #[arg(long)]
    rollback: bool,
    /// Delete the snapshot or the replaced data at once instead of moving it to the trash
    #[arg(long)]
    no_trash: bool,
    /// Return without waiting for the result
    #[arg(long)]
    detach: bool,
    /// Confirm the risks of the update, or the rollback
    #[arg(long, short = 'y')]
    yes: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    const CONTEXT: &str = "Error updating the images";
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    if args.rollback {
        announce_rollback(&client, &job, args.yes).await?;
    }
    let rollback = if args.rollback { "true" } else { "false" };
    let no_trash = if args.no_trash { "true" } else { "false" };
    let query = [
        ("namespace", job.namespace.as_str()),
        ("rollback", rollback),
        ("no_trash", no_trash),
        ("accept", if args.yes { "true" } else { "" }),
    ];

    let body = json!({ "JobID": job.id });
    let mut run: UpdateRun = loop {
        let started = client.call(v1::apply_update().query(&query).body(&body), CONTEXT).await;
        if started.is_ok() || args.detach || !await_others(&client, &job).await {
            break started?;
        }
    };
    let is_quiet = args.format.is_given();
    for change in run.changes.iter().filter(|_| !is_quiet && !args.rollback) {
        let (from, to) = (short_image(&change.from), short_image(&change.to));
        output::line(format!("{}: {from} => {to}", change.task));
    }
    if !args.detach {
        run = follow(&client, run, is_quiet).await?;
        crate::trash::warn_if_directory_replaced();
        super::run::print_notices(&client, &job).await;
    }
    let wanted = if args.rollback { UpdateRun::ROLLED_BACK } else { UpdateRun::APPLIED };
    let has_succeeded = [wanted, UpdateRun::RUNNING].contains(&run.status.as_str());
    let is_done = run.status == UpdateRun::APPLIED && !is_quiet;
    let others = if is_done { newer_images(&client, &job).await } else { Vec::new() };
    args.format.print(json!(run), |run: UpdateRun| {
        if run.changes.is_empty() && !others.is_empty() {
            return format!(
                "The images of \"{}\" are current within their update ranges",
                run.job_id
            );
        }
        if run.changes.is_empty() {
            return format!("The images of \"{}\" are current", run.job_id);
        }
        format!("Update {}: {}", run.status.replace('-', " "), run.explanation)
    })?;
    others.iter().for_each(output::line);
    if run.status == UpdateRun::HELD {
        output::note("hint: pass -yes to confirm the risks");
    }
    let is_partial = has_succeeded && run.explanation.contains(SHARED_OMITTED);
    Ok(if is_partial { PARTIAL_EXIT_CODE } else { u8::from(!has_succeeded) })
}

/// Describes the newer images that an update does not install, as the Updates page lists them.
async fn newer_images(client: &Client, job: &resolve::JobRef) -> Vec<String> {
    let call = v1::check_updates().namespace(&job.namespace).body(&json!({ "JobID": job.id }));
    let describe = |it: &stead_view::ImageStatus| {
        let (task, image, tag) = (&it.task, &it.image, &it.newest_tag);
        if !tag.is_empty() {
            return Some(format!(
                "{task} stays at {image}, and {tag} is available. To install it, change `image`, or use the Updates page."
            ));
        }
        (it.has_update() && it.mode == "off").then(|| format!("{task} has a newer build of {image}, but has not opted in to updates as others have."))
    };
    client.find(call).await.unwrap_or_default().images.iter().filter_map(describe).collect()
}

/// Waits while another job is being updated, because the leader runs one update at a time.
/// Returns whether there were any.
async fn await_others(client: &Client, job: &resolve::JobRef) -> bool {
    let mut has_waited = false;
    let is_other = |it: &UpdateRun| {
        it.status == UpdateRun::RUNNING && (&it.namespace, &it.job_id) != (&job.namespace, &job.id)
    };
    while let Some(all) = client.find(v1::updates().namespace("*")).await
        && let Some(run) = all.history.into_iter().find(is_other)
    {
        output::note(format!("Waiting for the update of {}", run.job_id));
        if follow(client, run, true).await.is_err() {
            return false;
        }
        has_waited = true;
    }
    has_waited
}

/// Names the writes that a rollback takes back, and asks a person first.
async fn announce_rollback(
    client: &Client,
    job: &resolve::JobRef,
    yes: bool,
) -> Result<(), Failure> {
    let updates = client.find(v1::updates().namespace(&job.namespace).with("job", &job.id)).await;
    let mut history = updates.unwrap_or_default().history.into_iter();
    let Some(run) =
        history.find(|it| [UpdateRun::APPLIED, UpdateRun::RUNNING].contains(&it.status.as_str()))
    else {
        return Ok(());
    };
    let time = crate::format::time(run.started_at.0);
    output::note(format!(
        "This returns {} to its images and data as of {time}, and takes back the writes since then.",
        job.id
    ));
    if yes || !crate::change::can_ask() {
        Ok(())
    } else {
        crate::change::confirm("Continue? [y/N]")
    }
}

/// Waits for the end of an update, and prints its steps.
async fn follow(client: &Client, mut run: UpdateRun, is_quiet: bool) -> Result<UpdateRun, Failure> {
    let (mut shown, mut last_response) = (String::new(), clock::monotonic());
    let mut reported = BTreeSet::new();
    while run.status == UpdateRun::RUNNING {
        if !is_quiet && run.explanation != shown {
            shown.clone_from(&run.explanation);
            output::line(format!("==> {shown}"));
        }
        if !is_quiet {
            report_restarts(client, &run, &mut reported).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        let query = [("namespace", run.namespace.as_str()), ("job", run.job_id.as_str())];
        match client.call(v1::updates().query(&query), "Error following the update").await {
            Ok(updates) => {
                let found = updates.history.into_iter().find(|known| known.id == run.id);
                run = found.ok_or_else(|| Failure::new("The update is no longer recorded"))?;
                last_response = clock::monotonic();
            }
            Err(failure) if last_response.elapsed() > RETRY_TIME => return Err(failure),
            Err(_) => {}
        }
    }
    Ok(run)
}

/// Names each restarting container once.
async fn report_restarts(client: &Client, run: &UpdateRun, reported: &mut BTreeSet<String>) {
    let query = [("namespace", run.namespace.as_str())];
    let containers =
        client.find(v1::job_containers(&run.job_id).query(&query)).await.unwrap_or_default();
    for it in containers.into_iter().filter(|it| it.state == State::Restarting) {
        if reported.insert(it.id) {
            output::note(format!(
                "warning: {} exited with {}, and is restarting\nhint: `stead logs {:.8} {}` \
                 shows its output",
                it.name,
                it.exit_code,
                it.alloc_id,
                ShellWord(&it.service)
            ));
        }
    }
}
