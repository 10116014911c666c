//! Monitors an evaluation and its deployment until they finish, printing progress.
//!
//! Used by every command that creates an evaluation, unless `-detach` is given.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use serde_json::Value;
use stead_sys::clock;

use super::alloc_failures::{self, FailureReporter};
use super::connection::failed;
use super::deployment::status as deployment;
use super::exit::{Failure, Outcome};
use super::format::{self, is_true, number, text};
use super::output;
use crate::cli::client::{Client, escape};

fn now() -> String {
    format::time(clock::unix_nanos())
}

fn step(message: &str) {
    output::line(format!("    {}: {message}", now()));
}

/// Flags of commands that create an evaluation.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct MonitorArgs {
    /// Print the evaluation ID and exit without monitoring it
    #[arg(long)]
    pub(super) detach: bool,
    /// Show full IDs
    #[arg(long)]
    pub(super) verbose: bool,
}

impl MonitorArgs {
    /// Monitors the evaluation named in a write response, or prints its ID if detached.
    pub(super) async fn monitor_response(self, client: &Client, response: &Value) -> Outcome {
        match text(response, "EvalID") {
            "" => Ok(0),
            id if self.detach => {
                output::line(format!("Evaluation ID: {id}"));
                Ok(0)
            }
            id => evaluation(client, id, self.verbose).await,
        }
    }
}

/// Exit code when all allocations were placed but the deployment did not succeed.
pub(super) const NOT_DEPLOYED: u8 = 1;
/// Maximum number of one-second blocking queries spent waiting for a rollback deployment.
const MAX_ROLLBACK_POLLS: usize = 5;

/// Monitors evaluation `id`, its follow-up evaluations and then its deployment.
///
/// Returns 0 if all allocations were placed and became healthy, 2 if a placement failed, and 1 if
/// the deployment failed.
pub(super) async fn evaluation(client: &Client, id: &str, verbose: bool) -> Outcome {
    let mut id = id.to_owned();
    let mut code = 0;
    loop {
        let (eval, placed) = one_evaluation(client, &id, verbose).await?;
        if !placed {
            let blocked = text(&eval, "BlockedEval");
            if !blocked.is_empty() && waits_for_stopping_alloc(&eval) {
                step("Waiting for the stopping allocation to release its port");
                blocked.clone_into(&mut id);
                continue;
            }
            code = 2;
        }
        let next = text(&eval, "NextEval");
        if text(&eval, "Status") != "failed" || next.is_empty() {
            let deployment = text(&eval, "DeploymentID");
            if deployment.is_empty() || code != 0 {
                return Ok(code);
            }
            return self::deployment(client, deployment, verbose).await;
        }
        next.clone_into(&mut id);
    }
}

/// Whether every failed placement is waiting for a port held by a stopping allocation, as when
/// `job run` follows `job stop`.
fn waits_for_stopping_alloc(eval: &Value) -> bool {
    let groups = eval["FailedTGAllocs"].as_object();
    let waits = |metric: &Value| {
        let lacks = metric["DimensionExhausted"].as_object();
        lacks.is_some_and(|lacks| lacks.keys().any(|lack| lack.contains("which is ending")))
    };
    groups.is_some_and(|groups| groups.values().all(waits))
}

async fn one_evaluation(
    client: &Client,
    id: &str,
    verbose: bool,
) -> Result<(Value, bool), Failure> {
    let short = |id: &str| format::id(id, verbose);
    output::line(format!("==> {}: Monitoring evaluation \"{}\"", now(), short(id)));
    let path = format!("/v1/evaluation/{}", escape(id));
    let mut seen: BTreeMap<String, String> = BTreeMap::new();
    let (mut index, mut status, mut deployment) = (0, "pending".to_owned(), String::new());
    let mut first = true;
    loop {
        let wait = index.to_string();
        let response = client
            .get(&path, &[("namespace", "*"), ("index", wait.as_str())])
            .await
            .map_err(failed("Error reading evaluation"))?;
        index = response.index;
        let eval: Value = response.json().map_err(failed("Error reading evaluation"))?;
        if std::mem::take(&mut first) {
            match (text(&eval, "NodeID"), text(&eval, "JobID")) {
                ("", job) => step(&format!("Evaluation triggered by job \"{job}\"")),
                (node, _) => step(&format!("Evaluation triggered by node \"{}\"", short(node))),
            }
        }
        if text(&eval, "DeploymentID") != deployment {
            text(&eval, "DeploymentID").clone_into(&mut deployment);
            step(&format!("Evaluation within deployment: \"{}\"", short(&deployment)));
        }
        allocations(client, &eval, &mut seen, verbose).await?;
        let current = text(&eval, "Status").to_owned();
        if current != status {
            step(&format!("Evaluation status changed: \"{status}\" -> \"{current}\""));
            status = current;
        }
        if matches!(status.as_str(), "complete" | "failed" | "canceled") {
            let placed = finished(&eval, id, verbose);
            return Ok((eval, placed));
        }
    }
}

/// Prints the result of a finished evaluation. Returns whether all allocations were placed.
fn finished(eval: &Value, id: &str, verbose: bool) -> bool {
    let short = |id: &str| format::id(id, verbose);
    let status = text(eval, "Status");
    let failures = eval["FailedTGAllocs"].as_object().filter(|map| !map.is_empty());
    if let Some(groups) = failures {
        output::line(format!(
            "==> {}: Evaluation \"{}\" finished with status \"{status}\" but failed to place all allocations:",
            now(),
            short(id)
        ));
        for (group, metric) in groups {
            let count = number(metric, "CoalescedFailures") + 1;
            let noun = if count == 1 { "allocation" } else { "allocations" };
            output::line(format!(
                "    {}: Task Group \"{group}\" (failed to place {count} {noun}):\n{}",
                now(),
                self::metric(metric, "      ")
            ));
        }
        for hint in alloc_failures::placement_hints(groups.values()) {
            output::note(format!("hint: {hint}"));
        }
        let blocked = text(eval, "BlockedEval");
        if !blocked.is_empty() {
            step(&format!(
                "Evaluation \"{}\" waiting for additional capacity to place remainder",
                short(blocked)
            ));
        }
        return false;
    }
    output::line(format!(
        "==> {}: Evaluation \"{}\" finished with status \"{status}\"",
        now(),
        short(id)
    ));
    if status == "failed" {
        output::note(format!("{}\nhint: run the command again", text(eval, "StatusDescription")));
    }
    status != "failed"
}

async fn allocations(
    client: &Client,
    eval: &Value,
    seen: &mut BTreeMap<String, String>,
    verbose: bool,
) -> Result<(), Failure> {
    let short = |id: &str| format::id(id, verbose);
    let path = format!("/v1/evaluation/{}/allocations", escape(text(eval, "ID")));
    let allocs: Vec<Value> = client
        .get_json(&path, &[("namespace", "*")])
        .await
        .map_err(failed("Error reading allocations"))?;
    for alloc in &allocs {
        let (id, status) = (text(alloc, "ID"), text(alloc, "ClientStatus"));
        let (node, group) = (short(text(alloc, "NodeID")), text(alloc, "TaskGroup"));
        match seen.insert(id.to_owned(), status.to_owned()) {
            None => {
                // An allocation older than the evaluation was updated in place.
                let is_new = number(alloc, "CreateIndex") >= number(eval, "CreateIndex");
                let context = if is_new { "created" } else { "modified" };
                step(&format!(
                    "Allocation \"{}\" {context}: node \"{node}\", group \"{group}\"",
                    short(id)
                ));
            }
            Some(before) if before != status => {
                step(&format!(
                    "Allocation \"{}\" status changed: \"{before}\" -> \"{status}\"",
                    short(id)
                ));
            }
            Some(_) => {}
        }
    }
    Ok(())
}

/// Monitors deployment `id` until it finishes, and then its rollback deployment if it has one.
/// Returns 0 if `id` was successful.
pub(super) async fn deployment(client: &Client, id: &str, verbose: bool) -> Outcome {
    let finished_deployment = follow(client, id, verbose).await?;
    if text(&finished_deployment, "Status") == "successful" {
        return Ok(0);
    }
    if text(&finished_deployment, "StatusDescription").contains("rolling back")
        && let Some(next) = successor(client, &finished_deployment).await?
    {
        follow(client, &next, verbose).await?;
    }
    Ok(NOT_DEPLOYED)
}

/// Returns the ID of the job's next deployment after `finished`. A rollback deployment is created
/// immediately or not at all.
async fn successor(
    client: &Client,
    finished_deployment: &Value,
) -> Result<Option<String>, Failure> {
    let context = "Error reading deployment";
    let path = format!("/v1/job/{}/deployment", escape(text(finished_deployment, "JobID")));
    let mut index = 0;
    for _ in 0..MAX_ROLLBACK_POLLS {
        let since = index.to_string();
        let query = [
            ("namespace", text(finished_deployment, "Namespace")),
            ("index", since.as_str()),
            ("wait", "1s"),
        ];
        let response = client.get(&path, &query).await.map_err(failed(context))?;
        index = response.index;
        let latest: Value = response.json().map_err(failed(context))?;
        if number(&latest, "CreateIndex") > number(finished_deployment, "CreateIndex") {
            return Ok(Some(text(&latest, "ID").to_owned()));
        }
    }
    Ok(None)
}

/// Idle time before health checks are polled, and the timeout of each poll.
const CHECK_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Whether the allocation is running but not yet healthy.
fn is_awaited(alloc: &Value) -> bool {
    text(alloc, "ClientStatus") == "running" && !is_true(&alloc["DeploymentStatus"], "Healthy")
}

/// Monitors deployment `id` until it finishes, and returns its final state.
async fn follow(client: &Client, id: &str, verbose: bool) -> Result<Value, Failure> {
    let context = "Error reading deployment";
    output::line(format!("==> {}: Monitoring deployment \"{}\"", now(), format::id(id, verbose)));
    let path = format!("/v1/deployment/{}", escape(id));
    let allocs_path = format!("/v1/deployment/allocations/{}", escape(id));
    let (mut index, mut allocs_index) = (0, 0);
    let mut shown = String::new();
    let (mut reporter, mut awaited) = (FailureReporter::default(), Vec::<String>::new());
    loop {
        let (since, allocs_since) = (index.to_string(), allocs_index.to_string());
        let query = [("namespace", "*"), ("index", since.as_str())];
        let allocs_query = [("namespace", "*"), ("index", allocs_since.as_str())];
        // The blocking query that loses the race is dropped, and reissued with the same index.
        let response = tokio::select! {
            biased;
            allocs = client.get(&allocs_path, &allocs_query) => {
                let allocs = allocs.map_err(failed(context))?;
                allocs_index = allocs.index;
                let allocs: Vec<Value> = allocs.json().map_err(failed(context))?;
                reporter.find(&allocs, verbose).iter().for_each(|line| step(line));
                awaited = allocs.iter().filter(|alloc| is_awaited(alloc)).map(|alloc| text(alloc, "ID").to_owned()).collect();
                continue;
            }
            // Failing checks produce no event, so without polling the user would see nothing until
            // the deployment's deadline.
            () = tokio::time::sleep(CHECK_POLL_INTERVAL), if !awaited.is_empty() => {
                for id in &awaited {
                    let path = format!("/v1/client/allocation/{}/checks", escape(id));
                    // Best effort: the token may lack permission, or the node may be unreachable.
                    let result = tokio::time::timeout(CHECK_POLL_INTERVAL, client.get_json(&path, &[])).await;
                    let checks: Value = result.ok().and_then(Result::ok).unwrap_or_default();
                    reporter.failing(id, &checks, verbose).iter().for_each(|line| step(line));
                }
                continue;
            }
            response = client.get(&path, &query) => response.map_err(failed(context))?,
        };
        index = response.index;
        let current: Value = response.json().map_err(failed(context))?;
        let text_now = deployment::detail(&current, verbose);
        if text_now != shown {
            output::line(format!("    \n{}\n{text_now}", now()));
            shown = text_now;
        }
        match text(&current, "Status") {
            "successful" => return Ok(current),
            "failed" | "cancelled" | "blocked" => {
                reporter.hint().into_iter().for_each(output::note);
                return Ok(current);
            }
            _ => {}
        }
    }
}

/// Formats the placement failures of each task group for `job plan`. Empty if there are none.
pub(super) fn placement_failures(failed: &Value, indent: &str, _evals: &Value) -> String {
    let mut lines = String::new();
    for (group, metric) in failed.as_object().into_iter().flatten() {
        let count = number(metric, "CoalescedFailures") + 1;
        let noun = if count == 1 { "allocation" } else { "allocations" };
        // Writing to a String cannot fail.
        writeln!(lines, "{indent}Task Group \"{group}\" (failed to place {count} {noun}):")
            .unwrap_or_default();
        writeln!(lines, "{}", self::metric(metric, "    ")).unwrap_or_default();
    }
    lines
}

/// Formats the reasons for a failed placement, one per line.
pub(super) fn metric(metric: &Value, indent: &str) -> String {
    let mut lines = Vec::new();
    if number(metric, "NodesEvaluated") == 0 {
        lines.push("No nodes were eligible for evaluation".to_owned());
    }
    for (datacenter, count) in metric["NodesAvailable"].as_object().into_iter().flatten() {
        if count == 0 {
            lines.push(format!("No nodes are available in datacenter \"{datacenter}\""));
        }
    }
    let counted = |field: &str| {
        metric[field]
            .as_object()
            .into_iter()
            .flatten()
            .map(|(k, v)| (k.clone(), v.as_i64().unwrap_or(0)))
    };
    lines.extend(
        counted("ClassFiltered")
            .map(|(c, n)| format!("Class \"{c}\": {n} nodes excluded by filter")),
    );
    lines.extend(
        counted("ConstraintFiltered")
            .map(|(c, n)| format!("Constraint \"{c}\": {n} nodes excluded by filter")),
    );
    let exhausted = number(metric, "NodesExhausted");
    if exhausted > 0 {
        lines.push(format!("Resources exhausted on {exhausted} nodes"));
    }
    lines.extend(
        counted("ClassExhausted").map(|(c, n)| format!("Class \"{c}\" exhausted on {n} nodes")),
    );
    lines.extend(
        counted("DimensionExhausted")
            .map(|(d, n)| format!("Dimension \"{d}\" exhausted on {n} nodes")),
    );
    lines.iter().map(|line| format!("{indent}* {line}")).collect::<Vec<_>>().join("\n")
}
