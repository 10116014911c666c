//! The `job status` command.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_model::Timestamp;
use stead_model::job::{ChildrenSummary, JobSummary};
use stead_model::policy::ParameterizedJobConfig;
use stead_sys::clock;
use stead_sys::sort::Order as _;
use stead_view::status::{ClientStatus, EvalStatus};
use stead_view::{Allocation, Evaluation, Job, JobAction, JobStub};

use super::launches;
use crate::alloc_failures::{self, FailureReporter};
use crate::client::Client;
use crate::connection::Connection;
use crate::deployment::status as deployment;
use crate::exit::{Failure, Outcome};
use crate::format::{self, or_none};
use crate::monitor;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::resolve::{self, JobRef};

/// Time after a failure within which the servers schedule a retry, if there is one.
const SETTLE_NANOS: i64 = 500_000_000;

/// List jobs, or show the status of one job
#[derive(Debug, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Job ID or ID prefix; omit it to list jobs
    job: Option<String>,
    /// Show only the job's basic information
    #[arg(long)]
    short: bool,
    /// Also list the job's evaluations
    #[arg(long)]
    evals: bool,
    /// Include allocations of purged jobs with the same ID
    #[arg(long)]
    all_allocs: bool,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs and additional columns
    #[arg(long)]
    verbose: bool,
}

impl Args {
    /// Returns the arguments to show `job`, or to list all jobs if it is `None`.
    pub(crate) fn new(job: Option<String>, verbose: bool) -> Self {
        Self { job, verbose, ..Self::default() }
    }
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let Some(prefix) = &args.job else { return list_jobs(&client, &args, connection).await };
    let target = resolve::job(&client, prefix).await?;
    let context = "Error querying job";
    if args.format.is_given() {
        let json = json!([status_json(&client, &target).await?]);
        output::line(args.format.render(&json)?.unwrap_or_default());
        return Ok(0);
    }
    let job = client.call(target.at(v1::job), context).await?;
    let mut status = status_text(&job.status, job.stop);
    if job.meta.contains_key(stead_model::sleep::AFTER_META) {
        super::sleep::mark(&client, &target, &mut status).await;
    }
    output::line(header(&job, status));
    if args.short {
        return Ok(0);
    }
    super::volumes::print_claims(&client, &target, args.verbose).await;
    super::standby::print_section(&client, &target).await;
    let summary = client.call(target.at(v1::job_summary), context).await?;
    if job.periodic.is_some() || parameters(&job).is_some() {
        print_children(&client, &job, &summary.children.unwrap_or_default(), args.verbose).await?;
        return Ok(0);
    }
    let all = if args.all_allocs { "true" } else { "false" };
    let query = [("namespace", target.namespace.as_str()), ("all", all)];
    let allocs = client.call(v1::job_allocs(&target.id).query(&query), context).await?;
    let evals = client.call(target.at(v1::job_evals), context).await?;
    let latest = client.call(target.at(v1::job_deployment), context).await?;
    output::line(format!("\nSummary\n{}", summary_table(&summary)));
    if args.evals || args.verbose {
        output::line(format!("\nEvaluations\n{}", evals_table(&evals, args.verbose)));
    }
    if let Some(eval) = set_aside(&job, &evals) {
        let error = pairs(&[("Error", eval.status_description.clone())]);
        output::line(format!("\nScheduler Failure\n{error}"));
        output::note(format!("hint: {}", monitor::SET_ASIDE_HINT));
    } else if let Some(eval) = blocked_placement(&evals) {
        output::line(format!("\nPlacement Failure\n{}", placement_failure(eval)));
        for hint in alloc_failures::placement_hints(eval.failed_tg_allocs.values()) {
            output::note(format!("hint: {hint}"));
        }
    }
    if let Some(text) = rescheduled(&job, &allocs, &evals, args.verbose) {
        output::line(format!("\nFuture Rescheduling Attempts\n{text}"));
    }

    // The latest deployment may belong to a purged job with the same ID.
    if let Some(latest) = latest.filter(|latest| latest.job_create_index == job.create_index) {
        output::line(format!("\nLatest Deployment\n{}", deployment::latest(&latest, args.verbose)));
    }
    // Older Nomad servers lack the actions endpoint.
    let actions = client.find(target.at(v1::job_actions)).await.unwrap_or_default();
    if !actions.is_empty() {
        output::line(format!("\nActions\n{}", actions_table(actions)));
    }
    output::line(format!("\nAllocations\n{}", allocs_table(&allocs, args.verbose)));
    report_failures(&job, &allocs, args.verbose);
    if retries_have_ended(&job, &allocs, &evals) {
        let start = super::no_change::command("eval -force-reschedule", &target);
        output::note(format!(
            "Retries have ended: the failed allocations are no longer rescheduled\nhint: start them with {start}"
        ));
    }
    print_notices(&client, &target, &allocs).await;
    Ok(0)
}

/// Whether the allocation has failed, and nothing has taken its place.
fn is_down(alloc: &Allocation) -> bool {
    alloc.client_status() == ClientStatus::Failed
        && alloc.desired_status == "run"
        && alloc.next_allocation.is_empty()
}

fn retries_have_ended(job: &Job, allocs: &[Allocation], evals: &[Evaluation]) -> bool {
    let is_open =
        |it: &Evaluation| matches!(it.status(), EvalStatus::Pending | EvalStatus::Blocked);
    let is_recent = |it: &Allocation| clock::unix_nanos() - it.modify_time < SETTLE_NANOS;
    matches!(job.kind.as_str(), "service" | "system")
        && !job.stop
        && !evals.iter().any(is_open)
        && allocs.iter().any(|it| is_down(it) && !is_recent(it))
}

/// Prints the ports that are closed to the internet, and the other notices of running tasks.
async fn print_notices(client: &Client, job: &JobRef, allocs: &[Allocation]) {
    if let Ok(json) = client.call(job.at(v1::job).json(), "").await
        && let Some(text) = crate::port_access::if_withheld(client, &json).await
    {
        output::note(format!("\n{text}"));
    }
    for (_, text) in stead_view::failures::notices(allocs) {
        output::note(text);
    }
}

fn actions_table(actions: Vec<JobAction>) -> String {
    let mut rows = vec![row(["Action Name", "Task Group", "Task"])];
    rows.extend(
        actions
            .into_iter()
            .map(|action| vec![action.name, action.task_group_name, action.task_name]),
    );
    table(&rows)
}

/// Prints why the newest failed or pending allocations of the current job version are not running.
fn report_failures(job: &Job, allocs: &[Allocation], verbose: bool) {
    const MAX_REPORTED: usize = 3;
    if job.stop {
        return;
    }
    let is_stuck = |alloc: &&Allocation| {
        matches!(alloc.client_status(), ClientStatus::Failed | ClientStatus::Pending)
            && alloc.version() == job.version
            && alloc.next_allocation.is_empty()
    };
    let mut stuck: Vec<&Allocation> = allocs.iter().filter(is_stuck).collect();
    stuck.order_by_key(|alloc| std::cmp::Reverse(alloc.create_index));
    let mut reporter = FailureReporter::default();
    for alloc in stuck.into_iter().take(MAX_REPORTED) {
        reporter.latest(alloc, verbose).into_iter().for_each(output::note);
    }
    reporter.hint().into_iter().for_each(output::note);
}

/// Formats the next reschedule attempt of each task group.
fn rescheduled(
    job: &Job,
    allocs: &[Allocation],
    evals: &[Evaluation],
    verbose: bool,
) -> Option<String> {
    let now = clock::unix_nanos();
    let mut groups = BTreeMap::new();
    for alloc in allocs {
        let is_retried = job.kind == "system" && !job.stop && is_down(alloc);
        for eval in evals.iter().filter(|eval| is_retried || eval.id == alloc.followup_eval_id) {
            if let Some(at) = Timestamp::parse_rfc3339(&eval.wait_until).filter(|at| at.0 > now) {
                groups.insert(&alloc.task_group, (&eval.id, at));
            }
        }
    }
    let mut rows = vec![row(["Task Group", "Eval ID", "Eval Time"])];
    rows.extend(groups.into_iter().map(|(group, (eval, at))| {
        vec![group.clone(), format::id(eval, verbose), format::from_now(at, now)]
    }));
    (rows.len() > 1).then(|| table(&rows))
}

/// Fetches the object that Nomad prints for a job with `-json` or `-t`.
async fn status_json(client: &Client, job: &JobRef) -> Result<Value, Failure> {
    let mut status = json!({});
    for (field, call) in [
        ("Summary", job.at(v1::job_summary).json()),
        ("Allocations", job.at(v1::job_allocs).json()),
        ("LatestDeployment", job.at(v1::job_deployment).json()),
        ("Evaluations", job.at(v1::job_evals).json()),
    ] {
        status[field] = client.call(call, "Error querying job").await?;
    }
    Ok(status)
}

async fn list_jobs(client: &Client, args: &Args, connection: &Connection) -> Outcome {
    let listed: Vec<Value> =
        client.call(v1::jobs().with("meta", "true").read_as(), "Error querying jobs").await?;
    let mut jobs = Vec::new();
    for json in listed {
        let may_sleep = crate::request::decode::<v1::ListedMeta>(json.clone())?
            .meta
            .contains_key(stead_model::sleep::AFTER_META);
        let mut job: JobStub = crate::request::decode(json)?;
        if may_sleep {
            let own = JobRef { namespace: job.job_summary.namespace.clone(), id: job.id.clone() };
            super::sleep::mark(client, &own, &mut job.status).await;
        }
        jobs.push(job);
    }
    if args.format.is_given() {
        let mut all = Vec::new();
        for job in jobs {
            let job = JobRef { namespace: job.job_summary.namespace, id: job.id };
            all.push(status_json(client, &job).await?);
        }
        output::line(args.format.render(&all.into())?.unwrap_or_default());
        return Ok(0);
    }
    jobs.order_by(|a, b| a.id.cmp(&b.id));
    if jobs.is_empty() {
        output::line("No running jobs");
    } else {
        output::line(jobs_table(&jobs, connection.namespace().as_deref() == Some("*")));
    }
    Ok(0)
}

fn status_text(status: &str, is_stopped: bool) -> String {
    if is_stopped { format!("{status} (stopped)") } else { status.to_owned() }
}

fn type_text(job: &JobStub) -> String {
    let periodic = if job.periodic { "/periodic" } else { "" };
    let parameterized = if job.parameterized_job { "/parameterized" } else { "" };
    format!("{}{periodic}{parameterized}", job.kind)
}

/// Formats a table of jobs.
pub(crate) fn list_table(jobs: &[JobStub]) -> String {
    jobs_table(jobs, false)
}

fn jobs_table(jobs: &[JobStub], with_namespace: bool) -> String {
    let mut rows = vec![row(["ID", "Namespace", "Type", "Priority", "Status", "Submit Date"])];
    rows.extend(jobs.iter().map(|job| {
        vec![
            job.id.clone(),
            job.job_summary.namespace.clone(),
            type_text(job),
            job.priority.to_string(),
            launches::status_text(job),
            format::time(job.submit_time),
        ]
    }));
    if !with_namespace {
        for cells in &mut rows {
            cells.remove(1);
        }
    }
    table(&rows)
}

/// Returns the job's `parameterized` block, unless the job is a dispatched instance.
fn parameters(job: &Job) -> Option<&ParameterizedJobConfig> {
    job.parameterized_job.as_ref().filter(|_| !job.dispatched)
}

fn header(job: &Job, status: String) -> String {
    let is_parameterized = parameters(job).is_some();
    let mut rows = vec![
        ("ID", job.id.clone()),
        ("Name", job.name.clone()),
        ("Submit Date", format::time(job.submit_time)),
        ("Type", job.kind.clone()),
        ("Priority", job.priority.to_string()),
        ("Datacenters", job.datacenters.join(",")),
        ("Namespace", job.namespace.clone()),
        ("Node Pool", job.node_pool.clone()),
        ("Status", status),
        ("Periodic", job.periodic.is_some().to_string()),
        ("Parameterized", is_parameterized.to_string()),
    ];
    if let Some(periodic) = job.periodic.as_ref().filter(|_| !is_parameterized) {
        let next = format::next_launch(periodic, clock::unix_nanos()).filter(|_| !job.stop);
        rows.push(("Next Periodic Launch", next.unwrap_or_else(|| "none".to_owned())));
    }
    pairs(&rows)
}

fn summary_table(summary: &JobSummary) -> String {
    let mut rows = vec![row([
        "Task Group",
        "Queued",
        "Starting",
        "Running",
        "Failed",
        "Complete",
        "Lost",
        "Unknown",
    ])];
    for (name, group) in &summary.summary {
        let counts = [
            group.queued,
            group.starting,
            group.running,
            group.failed,
            group.complete,
            group.lost,
            group.unknown,
        ];
        let mut cells = vec![name.clone()];
        cells.extend(counts.map(|count| count.to_string()));
        rows.push(cells);
    }
    table(&rows)
}

/// Prints the details and child jobs of a periodic or parameterized job.
async fn print_children(
    client: &Client,
    job: &Job,
    counts: &ChildrenSummary,
    verbose: bool,
) -> Result<(), Failure> {
    let (summary, title, none) = if let Some(parameters) = parameters(job) {
        let parameters = pairs(&[
            ("Payload", parameters.payload.clone()),
            ("Required Metadata", or_none(&parameters.meta_required.join(", "))),
            ("Optional Metadata", or_none(&parameters.meta_optional.join(", "))),
        ]);
        output::line(format!("\nParameterized Job\n{parameters}"));
        let none = "No dispatched instances of parameterized job found";
        ("Parameterized Job Summary", "Dispatched Jobs", none)
    } else {
        let none = "No instances of periodic job found";
        ("Children Job Summary", "Previously Launched Jobs", none)
    };
    let counts = [counts.pending, counts.running, counts.dead].map(|count| count.to_string());
    output::line(format!(
        "\n{summary}\n{}",
        table(&[row(["Pending", "Running", "Dead"]), counts.to_vec()])
    ));
    let parent = JobRef { namespace: job.namespace.clone(), id: job.id.clone() };
    let children = launches::list(client, &parent).await?;
    let mut rows = vec![row(["ID", "Status"])];
    rows.extend(children.iter().map(|child| vec![child.id.clone(), launches::status_text(child)]));
    if rows.len() == 1 {
        output::line(format!("\n{none}"));
    } else {
        output::line(format!("\n{title}\n{}", table(&rows)));
    }
    launches::report_last_failure(client, &children, verbose).await;
    Ok(())
}

fn evals_table(evals: &[Evaluation], verbose: bool) -> String {
    let mut evals: Vec<&Evaluation> = evals.iter().collect();
    evals.order_by_key(|eval| std::cmp::Reverse(eval.create_index));
    let mut rows = vec![row(["ID", "Priority", "Triggered By", "Status", "Placement Failures"])];
    rows.extend(evals.into_iter().map(|eval| {
        vec![
            format::id(&eval.id, verbose),
            eval.priority.to_string(),
            eval.triggered_by.clone(),
            eval.status.clone(),
            eval.placement_failures(),
        ]
    }));
    table(&rows)
}

/// Returns the evaluation that set the current version of the job aside, if it still is.
fn set_aside<'a>(job: &Job, evals: &'a [Evaluation]) -> Option<&'a Evaluation> {
    let processed = evals
        .iter()
        .filter(|eval| matches!(eval.status(), EvalStatus::Complete | EvalStatus::Failed));
    let latest = processed.max_by_key(|eval| eval.modify_index)?;
    (latest.is_set_aside() && latest.job_modify_index == job.job_modify_index).then_some(latest)
}

/// Returns the most recent evaluation with a placement failure, if an evaluation is still blocked.
fn blocked_placement(evals: &[Evaluation]) -> Option<&Evaluation> {
    let is_blocked = evals.iter().any(|eval| eval.status() == EvalStatus::Blocked);
    evals
        .iter()
        .filter(|eval| !eval.failed_tg_allocs.is_empty())
        .filter(|eval| matches!(eval.status(), EvalStatus::Complete | EvalStatus::Blocked))
        .max_by_key(|eval| eval.modify_index)
        .filter(|_| is_blocked)
}

fn placement_failure(latest: &Evaluation) -> String {
    let groups: Vec<String> = latest
        .failed_tg_allocs
        .iter()
        .map(|(group, metric)| {
            format!("Task Group \"{group}\":\n{}", monitor::metric(metric, "  "))
        })
        .collect();
    groups.join("\n")
}

/// Formats a table of allocations, newest first.
pub(crate) fn allocs_table(allocs: &[Allocation], verbose: bool) -> String {
    if allocs.is_empty() {
        return "No allocations placed".to_owned();
    }
    let now = clock::unix_nanos();
    let mut allocs: Vec<&Allocation> = allocs.iter().collect();
    allocs.order_by_key(|alloc| std::cmp::Reverse(alloc.create_index));
    let mut header = if verbose {
        row(["ID", "Eval ID", "Node ID", "Node Name"])
    } else {
        row(["ID", "Node ID"])
    };
    header.extend(row(["Task Group", "Version", "Desired", "Status", "Created", "Modified"]));
    let mut rows = vec![header];
    for alloc in allocs {
        let mut cells = if verbose {
            row([&alloc.id, &alloc.eval_id, &alloc.node_id, &alloc.node_name])
        } else {
            vec![format::id(&alloc.id, false), format::id(&alloc.node_id, false)]
        };
        cells.extend([
            alloc.task_group.clone(),
            alloc.version().to_string(),
            alloc.desired_status.clone(),
            alloc.shown_status().to_owned(),
            format::time_or_age(alloc.create_time, now, verbose),
            format::time_or_age(alloc.modify_time, now, verbose),
        ]);
        rows.push(cells);
    }
    table(&rows)
}
