//! The `eval status` command.

use std::collections::BTreeMap;

use stead_api_client::v1;
use stead_model::plan::DesiredUpdates;
use stead_sys::clock;
use stead_view::Evaluation;

use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format::{self, or_none};
use crate::job::status::allocs_table;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;
use crate::{monitor, resolve};

/// Show the status of an evaluation
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Evaluation ID or ID prefix
    pub(crate) eval: String,
    /// Monitor the evaluation until it finishes
    #[arg(long)]
    pub(crate) monitor: bool,
    #[command(flatten)]
    pub(crate) format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    pub(crate) verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let json = resolve::eval_json(&client, &args.eval).await?;
    if !args.monitor
        && let Some(text) = args.format.render(&json)?
    {
        output::line(text);
        return Ok(0);
    }
    let eval: Evaluation = decode(json)?;
    if args.monitor {
        return monitor::evaluation(&client, &eval.id, args.verbose).await;
    }
    output::line(header(&eval, args.verbose));
    let updates = &eval.plan_annotations.desired_tg_updates;
    if !updates.is_empty() {
        output::line(format!("\nPlan Annotations\n{}", updates_table(updates, args.verbose)));
    }
    for (group, metric) in &eval.failed_tg_allocs {
        output::line(format!(
            "\nFailed Placements\n{}",
            monitor::placement_failure(group, metric, "  ")
        ));
    }
    let query = [("namespace", eval.namespace.as_str())];
    let allocs =
        client.call(v1::eval_allocs(&eval.id).query(&query), "Error querying evaluation").await?;
    if !allocs.is_empty() {
        output::line(format!("\nPlaced Allocations\n{}", allocs_table(&allocs, args.verbose)));
    }
    Ok(0)
}

/// Formats the planned changes of each task group.
fn updates_table(groups: &BTreeMap<String, DesiredUpdates>, verbose: bool) -> String {
    let columns = |updates: &DesiredUpdates| {
        let mut columns = vec![
            ("Ignore", updates.ignore),
            ("Place", updates.place),
            ("Stop", updates.stop),
            ("InPlace", updates.in_place_update),
            ("Destructive", updates.destructive_update),
        ];
        if verbose {
            columns.extend([
                ("Migrate", updates.migrate),
                ("Canary", updates.canary),
                ("Preemptions", updates.preemptions),
                ("Reschedule Now", updates.reschedule_now),
                ("Reschedule Later", updates.reschedule_later),
                ("Disconnect", updates.disconnect),
                ("Reconnect", updates.reconnect),
            ]);
        }
        columns.into_iter()
    };
    let mut header = row(["Task Group"]);
    header.extend(columns(&DesiredUpdates::default()).map(|(title, _)| title.to_owned()));
    let mut rows = vec![header];
    for (name, updates) in groups {
        let mut cells = vec![name.clone()];
        cells.extend(columns(updates).map(|(_, count)| count.to_string()));
        rows.push(cells);
    }
    table(&rows)
}

fn header(eval: &Evaluation, verbose: bool) -> String {
    let now = clock::unix_nanos();
    let description =
        if eval.status_description.is_empty() { &eval.status } else { &eval.status_description };
    let related = |id: &str| or_none(&format::id(id, verbose));
    pairs(&[
        ("ID", format::id(&eval.id, verbose)),
        ("Create Time", format::time_or_age(eval.create_time, now, verbose)),
        ("Modify Time", format::time_or_age(eval.modify_time, now, verbose)),
        ("Status", eval.status.clone()),
        ("Status Description", description.clone()),
        ("Type", eval.kind.clone()),
        ("TriggeredBy", eval.triggered_by.clone()),
        ("Job ID", eval.job_id.clone()),
        ("Namespace", eval.namespace.clone()),
        ("Priority", eval.priority.to_string()),
        ("Placement Failures", (!eval.failed_tg_allocs.is_empty()).to_string()),
        ("Previous Eval", related(&eval.previous_eval)),
        ("Next Eval", related(&eval.next_eval)),
        ("Blocked Eval", related(&eval.blocked_eval)),
    ])
}
