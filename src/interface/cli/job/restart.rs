//! The `job restart` command: a rolling restart driven by the CLI.

use std::time::Duration;

use serde_json::json;
use stead_api::duration;
use stead_api_client::v1;
use stead_model::{Nanos, Timestamp};
use stead_sys::clock;
use stead_view::status::{CheckStatus, ClientStatus, DesiredStatus, TaskStatus};
use stead_view::{Allocation, CheckResult, TaskState};

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::request::failed;
use crate::{format, output, resolve};

/// Maximum time for one allocation to become healthy again.
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(10);
/// Interval between polls of an allocation's health checks.
const CHECK_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Restart or reschedule a job's allocations in batches
///
/// Each batch starts once the tasks of the previous batch are running and their health checks pass.
/// The command stops if an allocation fails or is not healthy within 10 minutes.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Job ID or ID prefix
    job: String,
    /// Task group to restart; repeatable [default: all groups]
    #[arg(long)]
    group: Vec<String>,
    /// Task to restart [default: all running tasks]
    #[arg(long)]
    task: Option<String>,
    /// Also restart tasks that have finished, such as prestart tasks
    #[arg(long)]
    all_tasks: bool,
    /// Allocations per batch: a number, or a percentage such as 25%
    #[arg(long, value_name = "COUNT", default_value = "1")]
    batch_size: String,
    /// Delay between batches, such as 30s; gives load balancers time to pick up restarted instances
    #[arg(long, value_name = "DURATION", default_value = "3s")]
    batch_wait: String,
    /// Stop the allocations and schedule replacements, possibly on other nodes
    #[arg(long, conflicts_with_all = ["all_tasks", "task"])]
    reschedule: bool,
    /// With -reschedule, ignore `shutdown_delay`
    #[arg(long, requires = "reschedule")]
    no_shutdown_delay: bool,
    /// Accepted for Nomad compatibility; this command never prompts
    #[arg(long, short = 'y')]
    yes: bool,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

impl Args {
    /// Returns the batch size for `total` allocations.
    fn batch_len(&self, total: usize) -> Result<usize, Failure> {
        let percentage = self.batch_size.strip_suffix('%');
        let given: Option<usize> = percentage.unwrap_or(&self.batch_size).parse().ok();
        let count = given.filter(|given| *given > 0 && (percentage.is_none() || *given <= 100));
        let count = count.ok_or_else(|| {
            let text = format!("Invalid -batch-size \"{}\"", self.batch_size);
            Failure::new(text).hint("use a positive number, or a percentage such as 25%")
        })?;
        Ok(if percentage.is_some() { (total * count).div_ceil(100) } else { count })
    }

    /// Restarts the allocation's tasks, or stops the allocation if `-reschedule` is set.
    async fn restart(&self, client: &Client, id: &str) -> Result<(), Failure> {
        let task = self.task.as_deref().unwrap_or_default();
        if self.reschedule {
            let delay = if self.no_shutdown_delay { "true" } else { "false" };
            let query = [("no_shutdown_delay", delay)];
            let stopped = client.respond(&v1::stop_alloc(id).query(&query)).await;
            return stopped.map(drop).map_err(failed("Error stopping allocation"));
        }
        let body = json!({ "TaskName": task, "AllTasks": self.all_tasks });
        let call = v1::restart_alloc(id).body(&body);
        client.call(call, "Error restarting allocation").await.map(drop)
    }

    /// Waits until the allocation, or its replacement, is healthy.
    async fn recovered(&self, client: &Client, alloc: &Allocation) -> Result<(), Failure> {
        let id =
            if self.reschedule { successor(client, &alloc.id).await? } else { alloc.id.clone() };
        wait_until_healthy(client, &id, alloc, self.task.as_deref().unwrap_or_default()).await
    }

    fn pause(&self) -> Result<Duration, Failure> {
        let given = &self.batch_wait;
        let parsed = duration::parse(given).map(Nanos::to_std);
        parsed.map_err(|error| Failure::new(format!("Invalid -batch-wait \"{given}\": {error}")))
    }
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let job = resolve::job(&client, &args.job).await?;
    let mut allocs = client.call(job.at(v1::job_allocs), "Error retrieving allocations").await?;
    let task = args.task.as_deref().unwrap_or_default();
    let is_running = allocs
        .iter()
        .any(|alloc| alloc.is_running() && alloc.desired_status() == DesiredStatus::Run);
    allocs.retain(|alloc| {
        alloc.is_running()
            && alloc.desired_status() == DesiredStatus::Run
            && (args.group.is_empty() || args.group.contains(&alloc.task_group))
            && (task.is_empty() || alloc.task_states.contains_key(task))
    });
    if allocs.is_empty() {
        output::line("No allocations to restart");
        output::note(format!("hint: {}", idle_hint(&client, &job, is_running).await));
        return Ok(0);
    }
    if args.reschedule && allocs.iter().any(|alloc| alloc.job_type == "sysbatch") {
        let failure = Failure::new("Allocations of a sysbatch job cannot be rescheduled");
        return Err(failure.hint("restart them without -reschedule"));
    }
    let (batch_len, pause) = (args.batch_len(allocs.len())?, args.pause()?);
    let now = || format::time(clock::unix_nanos());
    let noun = if allocs.len() == 1 { "allocation" } else { "allocations" };
    let action = match (args.reschedule, args.all_tasks) {
        (true, _) => "Rescheduling",
        (false, true) => "Restarting all tasks in",
        (false, false) => "Restarting running tasks in",
    };
    output::line(format!("==> {}: Restarting {} {noun}", now(), allocs.len()));
    for (turn, batch) in allocs.chunks(batch_len).enumerate() {
        if turn > 0 && !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        for alloc in batch {
            let id = &alloc.id;
            let (short_id, group) = (format::id(id, args.verbose), &alloc.task_group);
            output::line(format!(
                "    {}: {action} allocation \"{short_id}\" for group \"{group}\"",
                now()
            ));
            args.restart(&client, id).await?;
        }
        for alloc in batch {
            let recovered = args.recovered(&client, alloc);
            let result = tokio::time::timeout(RECOVERY_TIMEOUT, recovered).await;
            result.unwrap_or_else(|_| {
                Err(aborted(&alloc.id, "did not become healthy within 10 minutes"))
            })?;
        }
    }
    output::line(format!("==> {}: Job restart finished\n\nJob restarted successfully!", now()));
    Ok(0)
}

/// Returns the hint for a restart that selects nothing. `is_running` is whether the job has running
/// allocations that were not selected.
async fn idle_hint(client: &Client, job: &resolve::JobRef, is_running: bool) -> String {
    let command = |words: &str| super::no_change::command(words, job);
    if is_running {
        return format!(
            "no running allocation matches -group and -task; see {}",
            command("status")
        );
    }
    let current = client.call(job.at(v1::job), "").await.unwrap_or_default();
    if current.stop {
        format!("the job is stopped; start it with {}", command("start"))
    } else if current.periodic.is_some() {
        format!("launch the job now with {}", command("periodic force"))
    } else if matches!(current.kind.as_str(), "service" | "system") {
        format!(
            "{} shows why none runs; `stead job run` tries failed ones again",
            command("status")
        )
    } else {
        format!("none is running; {} shows the job's runs", command("status"))
    }
}

fn aborted(alloc_id: &str, problem: &str) -> Failure {
    let id = format::id(alloc_id, false);
    let text =
        format!("Allocation \"{id}\" {problem}; the remaining allocations were not restarted");
    Failure::new(text).hint(format!("run `stead alloc status {id}`"))
}

/// Blocks until the allocation changes after `index`, and updates `index`.
async fn watch_alloc(client: &Client, id: &str, index: &mut u64) -> Result<Allocation, Failure> {
    client.watch(v1::alloc(id).namespace("*"), index, "Error reading allocation").await
}

/// Waits for the allocation's replacement, and returns its ID.
async fn successor(client: &Client, id: &str) -> Result<String, Failure> {
    let mut index = 0;
    loop {
        let next = watch_alloc(client, id, &mut index).await?.next_allocation;
        if !next.is_empty() {
            return Ok(next);
        }
    }
}

/// Waits until the tasks that were running in `before` have started again in allocation `id`, and
/// all its checks have passed since then. An empty `task` means all tasks.
async fn wait_until_healthy(
    client: &Client,
    id: &str,
    before: &Allocation,
    task: &str,
) -> Result<(), Failure> {
    let mut restarted: Vec<(&String, &TaskState)> = before.task_states.iter().collect();
    restarted.retain(|(name, old)| {
        (old.state() == TaskStatus::Running || old.is_sleeping())
            && (task.is_empty() || *name == task)
    });
    let mut index = 0;
    let since = loop {
        let alloc = watch_alloc(client, id, &mut index).await?;
        if !matches!(alloc.client_status(), ClientStatus::Running | ClientStatus::Pending) {
            return Err(aborted(id, &format!("is {}", alloc.client_status)));
        }
        let starts = restarted.iter().map(|(name, old)| {
            let new = alloc.task_states.get(*name)?;
            let has_restarted =
                new.state() == TaskStatus::Running && new.started_at != old.started_at;
            Timestamp::parse_rfc3339(&new.started_at).filter(|_| has_restarted)
        });
        if let Some(starts) = starts.collect::<Option<Vec<Timestamp>>>() {
            break starts.into_iter().max().unwrap_or_default();
        }
    };
    // Check timestamps are whole seconds, so round them up.
    let has_passed = |check: &CheckResult| {
        check.status() == CheckStatus::Success
            && check.timestamp.saturating_add(1).saturating_mul(1_000_000_000) >= since.0
    };
    loop {
        let results = client.call(v1::alloc_checks(id), "Error reading checks").await?;
        if results.values().all(has_passed) {
            return Ok(());
        }
        tokio::time::sleep(CHECK_POLL_INTERVAL).await;
    }
}
