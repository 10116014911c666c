//! The `job status` command.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_sys::clock;

use super::act::{actions_table, names};
use crate::cli::alloc_failures::FailureReporter;
use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed};
use crate::cli::deployment::status as deployment;
use crate::cli::exit::Outcome;
use crate::cli::format::{self, ago, is_true, list, number, text};
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::OutputFormat;
use crate::cli::{monitor, resolve};

/// List jobs, or show the status of one job
#[derive(Debug, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(in crate::cli) struct Args {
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
    form: OutputFormat,
    /// Show full IDs and additional columns
    #[arg(long)]
    verbose: bool,
}

impl Args {
    /// Returns the arguments to show `job`, or to list all jobs if it is `None`.
    pub(in crate::cli) fn new(job: Option<String>, verbose: bool) -> Self {
        Self { job, verbose, ..Self::default() }
    }
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let Some(prefix) = &args.job else { return list_jobs(&client, &args, connection).await };
    let (namespace, id) = resolve::job(&client, prefix).await?;
    let base = format!("/v1/job/{}", escape(&id));
    let query = [("namespace", namespace.as_str())];
    let context = "Error querying job";
    if args.form.is_given() {
        let whole = json!([whole(&client, &id, &query).await?]);
        output::line(args.form.render(&whole)?.unwrap_or_default());
        return Ok(0);
    }
    let job: Value = client.get_json(&base, &query).await.map_err(failed(context))?;
    output::line(header(&job));
    if args.short {
        return Ok(0);
    }
    let summary: Value =
        client.get_json(&format!("{base}/summary"), &query).await.map_err(failed(context))?;
    if is_parent(&job) {
        children(&client, &job, &summary["Children"], &query).await?;
        return Ok(0);
    }
    let all = if args.all_allocs { "true" } else { "false" };
    let allocs: Vec<Value> = client
        .get_json(&format!("{base}/allocations"), &[query[0], ("all", all)])
        .await
        .map_err(failed(context))?;
    let evals: Vec<Value> =
        client.get_json(&format!("{base}/evaluations"), &query).await.map_err(failed(context))?;
    let latest: Value =
        client.get_json(&format!("{base}/deployment"), &query).await.map_err(failed(context))?;
    output::line(format!("\nSummary\n{}", summary_table(&summary)));
    if args.evals || args.verbose {
        output::line(format!("\nEvaluations\n{}", evals_table(&evals, args.verbose)));
    }
    if let Some(text) = placement_failure(&evals) {
        output::line(format!("\nPlacement Failure\n{text}"));
    }
    if let Some(text) = rescheduled(&allocs, &evals, args.verbose) {
        output::line(format!("\nFuture Rescheduling Attempts\n{text}"));
    }
    // The latest deployment may belong to a purged job with the same ID.
    if latest["JobCreateIndex"] == job["CreateIndex"] {
        output::line(format!("\nLatest Deployment\n{}", deployment::latest(&latest, args.verbose)));
    }
    // Older Nomad servers lack the actions endpoint.
    let actions: Value =
        client.get_json(&format!("{base}/actions"), &query).await.unwrap_or_default();
    if let Some(actions) = actions_table(&actions) {
        output::line(format!("\nActions\n{actions}"));
    }
    output::line(format!("\nAllocations\n{}", allocs_table(&allocs, args.verbose)));
    report_failures(&job, &allocs, args.verbose);
    Ok(0)
}

/// Prints why the newest failed or pending allocations of the current job version are not running.
fn report_failures(job: &Value, allocs: &[Value], verbose: bool) {
    const MAX_REPORTED: usize = 3;
    let is_stuck = |alloc: &&Value| {
        ["failed", "pending"].contains(&text(alloc, "ClientStatus"))
            && version(alloc) == number(job, "Version")
            && text(alloc, "NextAllocation").is_empty()
    };
    let mut stuck: Vec<&Value> = allocs.iter().filter(is_stuck).collect();
    stuck.sort_by_key(|alloc| std::cmp::Reverse(number(alloc, "CreateIndex")));
    let mut reporter = FailureReporter::default();
    for alloc in stuck.into_iter().take(MAX_REPORTED).filter(|_| !is_true(job, "Stop")) {
        reporter.latest(alloc, verbose).into_iter().for_each(output::note);
    }
    reporter.hint().into_iter().for_each(output::note);
}

/// Formats the next reschedule attempt of each task group.
fn rescheduled(allocs: &[Value], evals: &[Value], verbose: bool) -> Option<String> {
    let now = clock::unix_nanos();
    let mut groups = BTreeMap::new();
    for alloc in allocs {
        let follow_up = text(alloc, "FollowupEvalID");
        let eval = evals.iter().find(|eval| text(eval, "ID") == follow_up);
        let at = eval.and_then(|eval| Timestamp::parse_rfc3339(text(eval, "WaitUntil")));
        if let Some(at) = at.filter(|at| at.0 > now) {
            groups.insert(text(alloc, "TaskGroup"), (follow_up, at));
        }
    }
    let mut rows = vec![row(["Task Group", "Eval ID", "Eval Time"])];
    rows.extend(groups.iter().map(|(group, (eval, at))| {
        vec![(*group).to_owned(), format::id(eval, verbose), format::from_now(*at, now)]
    }));
    (rows.len() > 1).then(|| table(&rows))
}

/// Fetches the object that Nomad prints for a job with `-json` or `-t`.
async fn whole(
    client: &Client,
    id: &str,
    query: &[(&str, &str)],
) -> Result<Value, crate::cli::exit::Failure> {
    let mut whole = json!({});
    for (field, context) in [
        ("Summary", "summary"),
        ("Allocations", "allocations"),
        ("LatestDeployment", "deployment"),
        ("Evaluations", "evaluations"),
    ] {
        let path = format!("/v1/job/{}/{context}", escape(id));
        whole[field] = client.get_json(&path, query).await.map_err(failed("Error querying job"))?;
    }
    Ok(whole)
}

async fn list_jobs(client: &Client, args: &Args, connection: &Connection) -> Outcome {
    let mut jobs: Vec<Value> =
        client.get_json("/v1/jobs", &[]).await.map_err(failed("Error querying jobs"))?;
    if args.form.is_given() {
        let mut all = Vec::new();
        for job in &jobs {
            let query = [("namespace", text(&job["JobSummary"], "Namespace"))];
            all.push(whole(client, text(job, "ID"), &query).await?);
        }
        output::line(args.form.render(&all.into())?.unwrap_or_default());
        return Ok(0);
    }
    jobs.sort_by(|a, b| text(a, "ID").cmp(text(b, "ID")));
    if jobs.is_empty() {
        output::line("No running jobs");
    } else if connection.namespace().as_deref() == Some("*") {
        output::line(namespaced_table(&jobs));
    } else {
        output::line(list_table(&jobs));
    }
    Ok(0)
}

fn status_of(job: &Value) -> String {
    let status = text(job, "Status");
    if is_true(job, "Stop") { format!("{status} (stopped)") } else { status.to_owned() }
}

fn type_of(job: &Value) -> String {
    let kind = text(job, "Type");
    let is = |field: &str| is_true(job, field) || job[field].is_object();
    let mut text = kind.to_owned();
    if is("Periodic") {
        text.push_str("/periodic");
    }
    if is("ParameterizedJob") {
        text.push_str("/parameterized");
    }
    text
}

/// Formats a table of jobs.
pub(in crate::cli) fn list_table(jobs: &[Value]) -> String {
    let mut rows = vec![row(["ID", "Type", "Priority", "Status", "Submit Date"])];
    rows.extend(jobs.iter().map(|job| {
        vec![
            text(job, "ID").to_owned(),
            type_of(job),
            number(job, "Priority").to_string(),
            status_of(job),
            format::time(number(job, "SubmitTime")),
        ]
    }));
    table(&rows)
}

fn namespaced_table(jobs: &[Value]) -> String {
    let mut rows = vec![row(["ID", "Namespace", "Type", "Priority", "Status", "Submit Date"])];
    rows.extend(jobs.iter().map(|job| {
        vec![
            text(job, "ID").to_owned(),
            text(&job["JobSummary"], "Namespace").to_owned(),
            type_of(job),
            number(job, "Priority").to_string(),
            status_of(job),
            format::time(number(job, "SubmitTime")),
        ]
    }));
    table(&rows)
}

fn is_parameterized(job: &Value) -> bool {
    job["ParameterizedJob"].is_object() && !is_true(job, "Dispatched")
}

fn is_parent(job: &Value) -> bool {
    job["Periodic"].is_object() || is_parameterized(job)
}

fn header(job: &Value) -> String {
    let datacenters: Vec<&str> =
        list(job, "Datacenters").iter().filter_map(Value::as_str).collect();
    let mut rows = vec![
        ("ID", text(job, "ID").to_owned()),
        ("Name", text(job, "Name").to_owned()),
        ("Submit Date", format::time(number(job, "SubmitTime"))),
        ("Type", text(job, "Type").to_owned()),
        ("Priority", number(job, "Priority").to_string()),
        ("Datacenters", datacenters.join(",")),
        ("Namespace", text(job, "Namespace").to_owned()),
        ("Node Pool", text(job, "NodePool").to_owned()),
        ("Status", status_of(job)),
        ("Periodic", job["Periodic"].is_object().to_string()),
        ("Parameterized", is_parameterized(job).to_string()),
    ];
    if job["Periodic"].is_object() && !is_parameterized(job) {
        let next = format::next_launch(&job["Periodic"], clock::unix_nanos());
        let next = next.filter(|_| !is_true(job, "Stop"));
        rows.push(("Next Periodic Launch", next.unwrap_or_else(|| "none".to_owned())));
    }
    pairs(&rows)
}

fn summary_table(summary: &Value) -> String {
    let fields = ["Queued", "Starting", "Running", "Failed", "Complete", "Lost", "Unknown"];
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
    for (group, counts) in summary["Summary"].as_object().into_iter().flatten() {
        let mut cells = vec![group.clone()];
        cells.extend(fields.iter().map(|field| number(counts, field).to_string()));
        rows.push(cells);
    }
    rows[1..].sort();
    table(&rows)
}

/// Prints the details and child jobs of a periodic or parameterized job.
async fn children(
    client: &Client,
    job: &Value,
    counts: &Value,
    query: &[(&str, &str)],
) -> Result<(), crate::cli::exit::Failure> {
    let (summary, title, none) = if is_parameterized(job) {
        let form = &job["ParameterizedJob"];
        let form = pairs(&[
            ("Payload", text(form, "Payload").to_owned()),
            ("Required Metadata", names(form, "MetaRequired")),
            ("Optional Metadata", names(form, "MetaOptional")),
        ]);
        output::line(format!("\nParameterized Job\n{form}"));
        let none = "No dispatched instances of parameterized job found";
        ("Parameterized Job Summary", "Dispatched Jobs", none)
    } else {
        let none = "No instances of periodic job found";
        ("Children Job Summary", "Previously Launched Jobs", none)
    };
    let columns = ["Pending", "Running", "Dead"];
    let rows = [row(columns), columns.map(|field| number(counts, field).to_string()).to_vec()];
    output::line(format!("\n{summary}\n{}", table(&rows)));
    let id = text(job, "ID");
    let prefix = format!("{id}/");
    let found: Vec<Value> = client
        .get_json("/v1/jobs", &[query[0], ("prefix", &prefix)])
        .await
        .map_err(failed("Error querying jobs"))?;
    let mut rows = vec![row(["ID", "Status"])];
    let own = found.iter().filter(|job| text(job, "ParentID") == id);
    rows.extend(own.map(|job| vec![text(job, "ID").to_owned(), status_of(job)]));
    if rows.len() == 1 {
        output::line(format!("\n{none}"));
    } else {
        output::line(format!("\n{title}\n{}", table(&rows)));
    }
    Ok(())
}

/// Returns an allocation's job version. List stubs have `JobVersion`, and full allocations embed
/// the job.
fn version(alloc: &Value) -> i64 {
    let new =
        if alloc["JobVersion"].is_null() { &alloc["Job"]["Version"] } else { &alloc["JobVersion"] };
    new.as_i64().unwrap_or_default()
}

fn evals_table(evals: &[Value], verbose: bool) -> String {
    let mut rows = vec![row(["ID", "Priority", "Triggered By", "Status", "Placement Failures"])];
    let mut newest: Vec<&Value> = evals.iter().collect();
    newest.sort_by_key(|eval| std::cmp::Reverse(number(eval, "CreateIndex")));
    for eval in newest {
        let failures = eval["FailedTGAllocs"].as_object().is_some_and(|map| !map.is_empty());
        let blocked = text(eval, "Status") == "blocked";
        rows.push(vec![
            format::id(text(eval, "ID"), verbose),
            number(eval, "Priority").to_string(),
            text(eval, "TriggeredBy").to_owned(),
            text(eval, "Status").to_owned(),
            if blocked { "N/A - In Progress".to_owned() } else { failures.to_string() },
        ]);
    }
    table(&rows)
}

/// Formats the most recent placement failure, if an evaluation is still blocked.
fn placement_failure(evals: &[Value]) -> Option<String> {
    let blocked = evals.iter().any(|eval| text(eval, "Status") == "blocked");
    let failed =
        |eval: &&Value| eval["FailedTGAllocs"].as_object().is_some_and(|map| !map.is_empty());
    let latest = evals
        .iter()
        .filter(failed)
        .filter(|eval| ["complete", "blocked"].contains(&text(eval, "Status")))
        .max_by_key(|eval| number(eval, "ModifyIndex"))
        .filter(|_| blocked)?;
    let groups = latest["FailedTGAllocs"].as_object()?;
    let text: Vec<String> = groups
        .iter()
        .map(|(group, metric)| {
            format!("Task Group \"{group}\":\n{}", monitor::metric(metric, "  "))
        })
        .collect();
    Some(text.join("\n"))
}

/// Formats a table of allocations, newest first.
pub(in crate::cli) fn allocs_table(allocs: &[Value], verbose: bool) -> String {
    if allocs.is_empty() {
        return "No allocations placed".to_owned();
    }
    let now = clock::unix_nanos();
    let mut sorted: Vec<&Value> = allocs.iter().collect();
    sorted.sort_by_key(|alloc| std::cmp::Reverse(number(alloc, "CreateIndex")));
    let mut rows = if verbose {
        let header =
            ["ID", "Eval ID", "Node ID", "Node Name", "Task Group", "Version", "Desired", "Status"];
        let mut header = row(header);
        header.extend(row(["Created", "Modified"]));
        vec![header]
    } else {
        vec![row([
            "ID",
            "Node ID",
            "Task Group",
            "Version",
            "Desired",
            "Status",
            "Created",
            "Modified",
        ])]
    };
    for alloc in sorted {
        let mut cells = vec![format::id(text(alloc, "ID"), verbose)];
        if verbose {
            cells.push(text(alloc, "EvalID").to_owned());
        }
        cells.push(format::id(text(alloc, "NodeID"), verbose));
        if verbose {
            cells.push(text(alloc, "NodeName").to_owned());
        }
        cells.extend([
            text(alloc, "TaskGroup").to_owned(),
            version(alloc).to_string(),
            text(alloc, "DesiredStatus").to_owned(),
            text(alloc, "ClientStatus").to_owned(),
            when(alloc, "CreateTime", now, verbose),
            when(alloc, "ModifyTime", now, verbose),
        ]);
        rows.push(cells);
    }
    table(&rows)
}

fn when(alloc: &Value, field: &str, now: i64, verbose: bool) -> String {
    let nanos = number(alloc, field);
    if verbose { format::time(nanos) } else { ago(nanos, now) }
}
