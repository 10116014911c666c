//! The `scaling status` command.

use stead_api_client::v1;
use stead_model::Timestamp;
use stead_sys::clock;
use stead_view::{AutoscalerPolicy, AutoscalerStatus, format_metric};

use super::client::Client;
use super::exit::{Failure, Outcome};
use super::format;
use super::output::{pairs, row, table};
use super::output_format::OutputFormat;
use super::request::decode;

const DISABLED: &str = "The autoscaler is disabled.\nhint: unless nomad-autoscaler runs, add \
    `autoscaler { enabled = true }` to the configuration of each server";

/// Show the autoscaler's policies and explain its decisions
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Job, `<job>/<group>` or name of a file's policy, to show with its checks and history
    name: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
}

pub(super) async fn run(args: &Args, client: &Client) -> Outcome {
    let mut response =
        client.call(v1::autoscaler().json(), "Error querying the autoscaler").await?;
    let Some(name) = &args.name else {
        return args.format.print(response, |status: AutoscalerStatus| overview(&status));
    };
    if let Some(all) = response.get_mut("Policies").and_then(serde_json::Value::as_array_mut) {
        all.retain(|policy| policy["Name"] == *name || policy["JobID"] == *name);
    }
    let status: AutoscalerStatus = decode(response.clone())?;
    if status.policies.is_empty() {
        let hint = "`stead scaling status -namespace '*'` lists the policies and invalid files";
        return Err(Failure::new(format!("no scaling policy \"{name}\" found\nhint: {hint}")));
    }
    args.format.print(response, |status: AutoscalerStatus| {
        let now = clock::unix_nanos();
        let mut parts: Vec<_> = status.policies.iter().map(|it| details(it, now)).collect();
        parts.extend((!status.enabled).then(|| DISABLED.to_owned()));
        parts.join("\n\n")
    })
}

fn count(count: Option<i64>) -> String {
    count.map_or_else(|| "-".to_owned(), |count| count.to_string())
}

fn overview(status: &AutoscalerStatus) -> String {
    let has_namespaces = status.policies.iter().any(|it| !matches!(&*it.namespace, "" | "default"));
    let mut rows = vec![row(["Policy", "Namespace", "Count", "Min", "Max", "Status", "Reason"])];
    rows.extend(status.policies.iter().map(|it| {
        let (count, min, max) = (count(it.count), it.min.to_string(), it.max.to_string());
        row([&it.name, &it.namespace, &count, &min, &max, &it.status, &it.explanation])
    }));
    for row in rows.iter_mut().filter(|_| !has_namespaces) {
        row.remove(1);
    }
    let mut parts = vec![if status.policies.is_empty() {
        "No policies found".to_owned()
    } else {
        table(&rows)
    }];
    let warnings = status.policies.iter().flat_map(|policy| {
        policy.warnings.iter().map(move |warning| format!("{}: {warning}", policy.name))
    });
    parts.extend(section("Warnings", &warnings.collect::<Vec<_>>().join("\n")));
    parts.extend(section("Errors", &status.errors.join("\n")));
    parts.extend((!status.enabled).then(|| DISABLED.to_owned()));
    parts.join("\n\n")
}

fn section(title: &str, body: &str) -> Option<String> {
    (!body.is_empty()).then(|| format!("{title}\n{body}"))
}

fn table_section(
    title: &str,
    head: Vec<String>,
    rows: impl Iterator<Item = Vec<String>>,
) -> Option<String> {
    let rows: Vec<_> = std::iter::once(head).chain(rows).collect();
    section(title, &table(&rows)).filter(|_| rows.len() > 1)
}

fn details(policy: &AutoscalerPolicy, now: i64) -> String {
    let time = |at: Timestamp, text: String| if at.is_never() { String::new() } else { text };
    let (evaluated, until) = (policy.evaluated_at, policy.cooldown_until);
    let mut facts = vec![
        ("Policy", policy.name.clone()),
        ("File", policy.file.clone()),
        ("Namespace", policy.namespace.clone()),
        ("Job", policy.job_id.clone()),
        ("Group", policy.group.clone()),
        ("Count", format!("{} (min {}, max {})", count(policy.count), policy.min, policy.max)),
        ("Status", policy.status.clone()),
        ("Reason", policy.explanation.clone()),
        ("Evaluated", time(evaluated, format::ago(evaluated.0, now))),
        ("Cooldown Ends", time(until, format::from_now(until, now))),
    ];
    facts.retain(|(_, value)| !value.is_empty());
    let checks = policy.checks.iter().map(|it| {
        let name = format!("{}{}", it.name, if it.is_deciding { " (deciding)" } else { "" });
        let value = it.value.map_or_else(|| "-".to_owned(), format_metric);
        let query = it.query.split_whitespace().collect::<Vec<_>>().join(" ");
        row([&name, &query, &value, &count(it.count), &it.explanation])
    });
    let servers = policy.servers.iter();
    let servers = servers
        .map(|it| row([&it.name, &format::id(&it.node_id, false), &it.status, &it.explanation]));
    let history = policy.history.iter().map(|it| {
        let reason = match it.error.as_str() {
            "" => it.reason.clone(),
            error => format!("failed: {error}"),
        };
        vec![format::time(it.time.0), it.from.to_string(), it.to.to_string(), reason]
    });
    let parts = [
        Some(pairs(&facts)),
        section("Warnings", &policy.warnings.join("\n")),
        table_section("Checks", row(["Name", "Query", "Value", "Count", "Reason"]), checks),
        table_section("Servers", row(["Name", "Node ID", "Status", "Detail"]), servers),
        table_section("History", row(["Time", "From", "To", "Reason"]), history),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join("\n\n")
}
