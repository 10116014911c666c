//! The `job failover` command. Nomad has no equivalent.

use std::time::Duration;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_backup::request::{Options, Request};
use stead_sys::clock;
use stead_view::{Failover, FailoverRequest, Move, RestorePlan, RestoreRequest, Standby};

use crate::backup::progress::Progress;
use crate::backup::{operation, restore, time_and_age};
use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::moves::{INTERRUPTED_EXIT_CODE, POLL_INTERVAL, UNHEALTHY_EXIT_CODE};
use crate::output_format::OutputFormat;
use crate::request::{decode, failed};
use crate::{format, output, resolve};

const CONTEXT: &str = "Error starting the failover";
const CONTINUES: &str = "the failover continues; `stead operation list` shows it";
/// Time for an election, and for the new leader to mark a node down.
const OUTAGE_TIMEOUT: Duration = Duration::from_mins(2);
/// Time for the lease of a node that is down to expire, and for the leader to start the failover.
const TRIGGER_TIMEOUT: Duration = Duration::from_secs(45);
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Start a job or a project from its standby copy
///
/// If the job's node responds, its last changes are copied first, and nothing is lost. If the node is
/// down, the writes since the last copy are lost: the command shows that time and asks. Without a copy,
/// it offers the latest backup. The old data goes to the trash, and the old node becomes the standby.
/// Exits with 1 if the job stays on its node, and with 2 if it has failed over but is not healthy.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Job ID or ID prefix, or the name of a project
    job: String,
    /// Name or ID prefix of the node that the job leaves; required if there are several
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// Use the copy as it is although the node is not down, such as after the loss of a disk
    #[arg(long)]
    from_copy: bool,
    /// With -yes: if there is no copy, purge the lost node and restore the latest backup
    #[arg(long)]
    allow_backup: bool,
    /// Name of the node that receives the backup [default: the node with the fewest allocations]
    #[arg(long, value_name = "NODE")]
    restore_to: Option<String>,
    /// Print the plan, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
    /// Return without waiting for the result
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: Args, client: &Client) -> Outcome {
    let resolve::JobRef { namespace, id: job } = resolve::job(client, &args.job).await?;
    let (from, from_copy) = (args.from.clone().unwrap_or_default(), args.from_copy);
    let request =
        FailoverRequest { namespace, job, from, from_copy, accept_loss: false, dry_run: true };
    let planned = plan(client, &request).await?;
    if planned.status == Failover::NO_COPY {
        return Box::pin(from_backup(&args, client, request, &planned)).await;
    }
    if !args.format.is_given() {
        output::line(describe(&planned));
    } else if !args.yes && !args.dry_run {
        output::note(describe(&planned));
    }
    print_warnings(&planned, &[]);
    let mut last = planned.clone();
    if !args.dry_run {
        let loss = if planned.lossless { "" } else { ", and lose these writes" };
        if !args.yes && !output::confirm(&format!("Fail over to {}{loss}? (y/N)", planned.to))? {
            return Err(Failure::new("Nothing was changed"));
        }
        // A node that is lost in the meantime must not change the confirmed plan.
        let (from, accept_loss) = (planned.from_id.clone(), !planned.lossless);
        let request = FailoverRequest { from, accept_loss, dry_run: false, ..request };
        last = client.call(v1::fail_over().body(&request), CONTEXT).await?;
    }
    if !args.dry_run && !args.detach {
        last = tokio::select! {
            ended = poll(client, &last.id) => ended?,
            Ok(()) = tokio::signal::ctrl_c() => {
                return Err(Failure::new("Stopped waiting").hint(CONTINUES).code(INTERRUPTED_EXIT_CODE));
            }
        };
    }
    print_warnings(&last, &planned.warnings);
    match args.format.render(&json!(last))? {
        Some(text) => output::line(text),
        None => print_summary(&last),
    }
    result(&last)
}

/// Returns the plan, once the job's node responds or is marked down.
async fn plan(client: &Client, request: &FailoverRequest) -> Result<Failover, Failure> {
    let (mut progress, started) = (Progress::new(), clock::monotonic());
    loop {
        match v1::fail_over().body(request).send(client).await {
            Err(error) if operation::is_transient(&error) && started.elapsed() < OUTAGE_TIMEOUT => {
                progress.show("waiting until the nodes respond or are marked down", 0, 0);
            }
            result => return result.map_err(failed(CONTEXT)),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn poll(client: &Client, id: &str) -> Result<Failover, Failure> {
    let (mut progress, mut answered) = (Progress::new(), clock::monotonic());
    loop {
        match v1::failovers().with("id", id).json().send(client).await {
            Ok(mut json) => {
                let now: Failover = decode(json.get_mut(0).map(Value::take).unwrap_or_default())?;
                if now.status != Move::RUNNING {
                    return Ok(now);
                }
                progress.show(&now.phase, 0, 0);
                answered = clock::monotonic();
            }
            Err(error)
                if operation::is_transient(&error) && answered.elapsed() < OUTAGE_TIMEOUT =>
            {
                progress.show("waiting for the leader", 0, 0);
            }
            Err(error) => {
                return Err(failed("Error reading the failover's status")(error).hint(CONTINUES));
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits for an automatic failover that is due, or that has begun since the job had the copies
/// `before`. Returns false if there is none, and fails unless it succeeds.
pub(crate) async fn await_automatic(
    client: &Client,
    job: &resolve::JobRef,
    before: &[Standby],
) -> Result<bool, Failure> {
    let Some(old) = before.iter().find(|it| it.is_automatic) else { return Ok(false) };
    let started = clock::monotonic();
    loop {
        let copies = super::standby::of_job(client, job).await;
        let Some(now) = copies.iter().find(|it| it.id == old.id) else { return Ok(false) };
        if now.source != old.source || now.status == Standby::FAILING_OVER {
            break;
        }
        let is_due = now.status == Standby::SOURCE_LOST && now.age_millis.is_some();
        if !is_due || started.elapsed() > TRIGGER_TIMEOUT {
            return Ok(false);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    let all = client.find(v1::failovers()).await.unwrap_or_default();
    let own = all.iter().rfind(|it| it.namespace == old.namespace && it.jobs.contains(&job.id));
    let Some(own) = own else { return Ok(false) };
    output::note(format!("Waiting for the failover from {} to {}", own.from, own.to));
    let ended = poll(client, &own.id).await?;
    print_warnings(&ended, &[]);
    result(&ended)?;
    if !ended.lossless {
        output::note(format!("warning: {} of writes are lost", lost_time(&ended)));
    }
    Ok(true)
}

fn lost_time(it: &Failover) -> String {
    let span = format::span(i64::try_from(it.lost_millis.div_ceil(1000)).unwrap_or(i64::MAX));
    format!("{} {span}", if it.estimated { "about" } else { "up to" })
}

fn describe(it: &Failover) -> String {
    let lost = if it.lossless {
        format!("none; {} sends its last changes first", it.from)
    } else {
        format!("{}, the age of the copy", lost_time(it))
    };
    output::pairs(&[
        ("Jobs", it.jobs.join(", ")),
        ("Data", format::or_none(&it.volumes.join(", "))),
        ("From", it.from.clone()),
        ("To", it.to.clone()),
        ("Lost Writes", lost),
    ])
}

fn print_warnings(it: &Failover, known: &[String]) {
    for warning in it.warnings.iter().filter(|warning| !known.contains(warning)) {
        output::note(format!("warning: {warning}"));
    }
}

fn print_summary(it: &Failover) {
    let Failover { id, from, to, phase, .. } = it;
    match it.status.as_str() {
        Move::RUNNING => {
            output::line(format!("Failover {id} started; `stead operation list` shows it"));
        }
        Move::SUCCEEDED if it.lossless => {
            output::line(format!("Failed over to {to}; nothing was lost"));
        }
        Move::SUCCEEDED => output::line(format!(
            "Failed over to {to}; {} of writes are lost\nOnce {from} responds, its data goes to its \
             trash, and it becomes the standby",
            lost_time(it)
        )),
        _ => {}
    }
    if it.lossless && !phase.is_empty() {
        output::note(format!("warning: the failover is still {phase}"));
    }
}

fn result(it: &Failover) -> Outcome {
    let Failover { id, from, to, error, .. } = it;
    match it.status.as_str() {
        Move::PLANNED | Move::RUNNING | Move::SUCCEEDED => Ok(0),
        Move::UNHEALTHY => {
            Err(Failure::new(format!("The data is on {to}, but {error}")).code(UNHEALTHY_EXIT_CODE))
        }
        _ => Err(Failure::new(format!(
            "Failover {id} was undone, and the data stays on {from}: {error}"
        ))),
    }
}

/// Offers the latest backup to a job whose node is lost.
async fn from_backup(
    args: &Args,
    client: &Client,
    mut request: FailoverRequest,
    offer: &Failover,
) -> Outcome {
    let Failover { from, from_id, error, .. } = offer;
    let (to, mut options) = (args.restore_to.as_ref().unwrap_or(&offer.to), Options::default());
    if to.is_empty() {
        let text = format!("Node {from} is down, {error}, and no node can receive a backup");
        return Err(Failure::new(text).hint("another node must be ready and eligible"));
    }
    options.to.clone_from(to);
    request.from.clone_from(from_id);
    let (namespace, job) = (request.namespace.clone(), request.job.clone());
    // Until the node is purged, only a restore beside the original can be planned.
    let subject =
        RestoreRequest { namespace, job, beside: true, dry_run: true, ..RestoreRequest::default() };
    let mut order = Request { subject, options };
    // The other instances have lost nothing, and must keep their data.
    if uses_other_nodes(client, &request).await? {
        order.subject.node.clone_from(from);
    }
    let backup =
        restore::send(client, &order, false).await.map(|it| it.plan).map_err(|failure| {
            let text = format!(
                "Node {from} is down, {error}, and no backup can be restored\n{}",
                failure.text
            );
            Failure::new(text).hint(format!("the job starts again when {from} returns"))
        })?;
    print_offer(client, offer, &backup, to).await;
    if args.dry_run {
        args.format.render(&json!(offer))?.into_iter().for_each(output::line);
        return Ok(0);
    }
    let prompt = format!("Purge node {from}, and restore this backup on {to}? (y/N)");
    if !(if args.yes { args.allow_backup } else { output::confirm(&prompt)? }) {
        let hint = format!("-yes -allow-backup purges {from} and restores the backup");
        return Err(Failure::new("Nothing was changed").hint(hint));
    }
    if plan(client, &request).await?.status != Failover::NO_COPY {
        return Err(Failure::new("The standby copy is available again").hint("repeat the command"));
    }
    if !client.lacks(v1::node(from_id)).await {
        client.call(v1::purge_node(from_id), "Error purging the node").await?;
    }
    order.subject = RestoreRequest {
        backup_id: backup.backup_id,
        beside: false,
        dry_run: false,
        ..order.subject
    };
    let started = restore::send(client, &order, false).await.inspect_err(|_| {
        output::note(format!(
            "Node {from} was purged; it registers again with its data if it returns"
        ));
    })?;
    for warning in started.plan.warnings.iter().filter(|it| !backup.warnings.contains(it)) {
        output::note(format!("warning: {warning}"));
    }
    restore::finish(client, started, args.detach, &args.format).await
}

/// Returns whether the job has data or allocations on a node other than the ID `request.from`.
async fn uses_other_nodes(client: &Client, request: &FailoverRequest) -> Result<bool, Failure> {
    let job = resolve::JobRef { namespace: request.namespace.clone(), id: request.job.clone() };
    let claims = client.call(job.at(v1::job_claims), CONTEXT).await?;
    let allocs = client.call(job.at(v1::job_allocs), CONTEXT).await?;
    let claimed = claims.iter().filter(|it| !it.released).map(|it| it.node_id.as_str());
    let used = allocs.iter().filter(|it| it.is_active()).map(|it| it.node_id.as_str());
    Ok(claimed.chain(used).any(|id| !id.is_empty() && id != request.from))
}

async fn print_offer(client: &Client, offer: &Failover, backup: &RestorePlan, to: &str) {
    let Failover { from, from_id, error, .. } = offer;
    let names: Vec<&str> = backup.volumes.iter().map(|it| it.name.as_str()).collect();
    let rows = output::pairs(&[
        ("Backup", backup.backup_id.clone()),
        ("Data", format::or_none(&names.join(", "))),
        ("To", to.to_owned()),
        ("Lost Writes", format!("all since {}", time_and_age(backup.backup_time))),
    ]);
    output::note(format!("Node {from} is down, and {error}. The latest backup:\n{rows}"));
    for warning in &backup.warnings {
        output::note(format!("warning: {warning}"));
    }
    let nodes = crate::node::data::list(client).await;
    if let Some(held) = nodes.iter().find(|it| it.node_id.as_str() == from_id.as_str()) {
        output::note(format!("note: {}; only those of this job are restored", held.summary()));
    }
}
