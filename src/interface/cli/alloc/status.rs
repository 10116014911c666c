//! The `alloc status` command.

use std::collections::BTreeSet;

use stead_api::duration;
use stead_api_client::v1;
use stead_model::AllocMetric;
use stead_model::allocation::AllocNetworkStatus;
use stead_model::resources::AllocatedPort;
use stead_model::task::Lifecycle;
use stead_sys::clock;
use stead_view::{AllocStats, Allocation, ResourceUsage, TaskState};

use super::checks;
use crate::connection::Connection;
use crate::exit::Outcome;
use crate::format::{self, ago, or_none};
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::decode;
use crate::{monitor, resolve};

/// Show the status of an allocation
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Allocation ID or ID prefix; omit it with -json or -t to print all allocations
    #[arg(required_unless_present_any = ["json", "t"])]
    pub(crate) alloc: Option<String>,
    /// Show only a one-line summary of each task
    #[arg(long)]
    pub(crate) short: bool,
    /// Show detailed resource usage of each task
    #[arg(long)]
    pub(crate) stats: bool,
    #[command(flatten)]
    pub(crate) format: OutputFormat,
    /// Show full IDs and placement metrics
    #[arg(long)]
    pub(crate) verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let Some(prefix) = &args.alloc else {
        return resolve::all(&client, v1::allocs().json(), &args.format).await;
    };
    let json = resolve::alloc_json(&client, prefix).await?;
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    let job = json.get("Job").cloned().unwrap_or_default();
    let network = decode::<v1::AllocNetwork>(json.clone())?.network_status;
    let alloc: Allocation = decode(json)?;
    if args.short {
        output::line(short(&alloc));
        return Ok(0);
    }
    output::line(header(&alloc, args.verbose));
    if let Some(text) = addresses(&alloc) {
        output::line(format!("\n{text}"));
    }
    if let Some(text) = network.and_then(|it| cni_addresses(&alloc, &it)) {
        output::line(format!("\n{text}"));
    }
    if let Some(text) = crate::port_access::of_alloc(&client, &alloc, &job).await {
        output::line(format!("\n{text}"));
    }
    // Usage and checks come from the node and exist only while the allocation runs. They are omitted
    // if unavailable.
    let mut stats = AllocStats::default();
    if alloc.is_running() {
        stats = client.find(v1::alloc_stats(&alloc.id)).await.unwrap_or_default();
        if let Some(checks) = checks::summary(&client, &alloc.id).await {
            output::line(format!("\n{checks}"));
        }
    }
    for (name, state) in &alloc.task_states {
        let used = stats.tasks.remove(name).unwrap_or_default().resource_usage;
        output::line(format!("\n{}", task(&alloc, name, state, &used)));
        for text in crate::volume::mounts::of_task(&job, &alloc, name) {
            output::line(format!("\n{text}"));
        }
        let devices = alloc.allocated_resources.tasks.get(name).map_or(&[][..], |it| &it.devices);
        if let Some(text) = crate::devices::of_task(devices, &used.device_stats, args.stats) {
            output::line(format!("\n{text}"));
        }
        if args.stats {
            output::line(format!("\n{}", usage(&used)));
        }
    }
    if args.verbose {
        output::line(format!("\nPlacement Metrics\n{}", placement(&alloc.metrics)));
    }
    Ok(0)
}

fn header(alloc: &Allocation, verbose: bool) -> String {
    let now = clock::unix_nanos();
    let id = |id: &str| format::id(id, verbose);
    let mut rows = vec![
        ("ID", alloc.id.clone()),
        ("Eval ID", id(&alloc.eval_id)),
        ("Name", alloc.name.clone()),
        ("Node ID", id(&alloc.node_id)),
        ("Node Name", alloc.node_name.clone()),
        ("Job ID", alloc.job_id.clone()),
        ("Job Version", alloc.job.version.to_string()),
        ("Client Status", alloc.client_status.clone()),
        ("Client Description", or_none(&alloc.client_description)),
        ("Desired Status", alloc.desired_status.clone()),
        ("Desired Description", or_none(&alloc.desired_description)),
        ("Created", format::time_or_age(alloc.create_time, now, verbose)),
        ("Modified", format::time_or_age(alloc.modify_time, now, verbose)),
    ];
    if !alloc.deployment_id.is_empty() {
        rows.push(("Deployment ID", id(&alloc.deployment_id)));
        let health = match alloc.deployment_status.healthy {
            Some(true) => "healthy",
            Some(false) => "unhealthy",
            None => "unset",
        };
        rows.push(("Deployment Health", health.to_owned()));
        if alloc.deployment_status.canary {
            rows.push(("Canary", "true".to_owned()));
        }
    }
    if verbose {
        let metrics = &alloc.metrics;
        rows.extend([
            ("Evaluated Nodes", metrics.nodes_evaluated.to_string()),
            ("Filtered Nodes", metrics.nodes_filtered.to_string()),
            ("Exhausted Nodes", metrics.nodes_exhausted.to_string()),
            ("Allocation Time", duration::format(metrics.allocation_time)),
            ("Failures", metrics.coalesced_failures.to_string()),
        ]);
    }
    if !alloc.next_allocation.is_empty() {
        rows.push(("Replacement Alloc ID", id(&alloc.next_allocation)));
    }
    if !alloc.followup_eval_id.is_empty() {
        rows.push(("Reschedule Eval ID", id(&alloc.followup_eval_id)));
    }
    pairs(&rows)
}

fn address(port: &AllocatedPort) -> String {
    let host = &port.host_ip;
    let host = if host.contains(':') { format!("[{host}]") } else { host.clone() };
    let to = if port.to > 0 { format!(" -> {}", port.to) } else { String::new() };
    format!("{host}:{}{to}", port.value)
}

/// Formats the group's ports and their host addresses.
fn addresses(alloc: &Allocation) -> Option<String> {
    let shared = &alloc.allocated_resources.shared;
    if shared.ports.is_empty() {
        return None;
    }
    let network = shared.networks.first();
    let is_dynamic = |label: &str| {
        network.is_some_and(|network| network.dynamic_ports.iter().any(|port| port.label == label))
    };
    let mut rows = vec![row(["Label", "Dynamic", "Address"])];
    rows.extend(shared.ports.iter().map(|port| {
        let dynamic = if is_dynamic(&port.label) { "yes" } else { "no" };
        vec![format!("*{}", port.label), dynamic.to_owned(), address(port)]
    }));
    let mode = network.map(|network| &network.mode).filter(|mode| !mode.is_empty());
    let mode = mode.map(|mode| format!(" (mode = \"{mode}\")")).unwrap_or_default();
    Some(format!("Allocation Addresses{mode}:\n{}", table(&rows)))
}

/// Formats the addresses that CNI plugins assigned, given the allocation's `NetworkStatus`.
fn cni_addresses(alloc: &Allocation, status: &AllocNetworkStatus) -> Option<String> {
    let mode = &alloc.allocated_resources.shared.networks.first()?.mode;
    let network = stead_model::cni::network_name(mode)?;
    let interface = status.interface_name.as_str();
    let mut addresses = vec![status.address.as_str()];
    addresses.extend(Some(status.address_ipv6.as_str()).filter(|address| !address.is_empty()));
    addresses.dedup();
    let mut rows = vec![row(["Network", "Interface", "Address"])];
    rows.extend(addresses.into_iter().map(|address| row([network, interface, address])));
    Some(format!("CNI Addresses:\n{}", table(&rows)))
}

/// Returns a task's `lifecycle` block. Main tasks have none.
fn lifecycle<'a>(alloc: &'a Allocation, task: &str) -> Option<&'a Lifecycle> {
    alloc.allocated_resources.task_lifecycles.get(task)?.as_ref()
}

/// Formats a task's allocated resources, preceded by its usage where that is known.
fn resources(alloc: &Allocation, task: &str, used: &ResourceUsage) -> String {
    let allocated = alloc.allocated_resources.tasks.get(task);
    let cpu = allocated.map_or(0, |allocated| allocated.cpu.cpu_shares);
    let cpu = match used.cpu_stats.total_ticks {
        Some(ticks) => format!("{ticks:.0}/{cpu} MHz"),
        None => format!("{cpu} MHz"),
    };
    let memory = format::mebibytes(allocated.map_or(0, |allocated| allocated.memory.memory_mb));
    let memory = match used.memory_stats.used() {
        Some(bytes) => format!("{}/{memory}", format::bytes(bytes)),
        None => memory,
    };
    let disk = format::mebibytes(alloc.allocated_resources.shared.disk_mb);
    table(&[row(["CPU", "Memory", "Disk", "Addresses"]), row([&cpu, &memory, &disk, ""])])
}

fn task(alloc: &Allocation, name: &str, state: &TaskState, used: &ResourceUsage) -> String {
    let kind = match lifecycle(alloc, name) {
        None => String::new(),
        Some(Lifecycle { hook, sidecar: true }) => format!(" ({hook} sidecar)"),
        Some(Lifecycle { hook, sidecar: false }) => format!(" ({hook})"),
    };
    let times = pairs(&[
        ("Started At", format::time_text(&state.started_at)),
        ("Finished At", format::time_text(&state.finished_at)),
        ("Total Restarts", state.restarts.to_string()),
        ("Last Restart", format::time_text(&state.last_restart)),
    ]);
    let mut events = vec![row(["Time", "Type", "Description"])];
    events.extend(
        state
            .events
            .iter()
            .rev()
            .map(|event| row([&format::time(event.time), &event.kind, &event.display_message])),
    );
    format!(
        "Task \"{name}\"{kind} is \"{}\"\nTask Resources:\n{}\n\n\
         Task Events:\n{times}\n\nRecent Events:\n{}",
        state.shown_state(),
        resources(alloc, name, used),
        table(&events)
    )
}

fn usage(used: &ResourceUsage) -> String {
    let (memory, cpu) = (&used.memory_stats, &used.cpu_stats);
    table(&[
        row(["Memory RSS", "Cache", "Usage", "CPU Percent", "Throttled Periods"]),
        vec![
            format::bytes(memory.rss.unwrap_or(0)),
            format::bytes(memory.cache),
            format::bytes(memory.usage.unwrap_or(0)),
            format!("{:.2}%", cpu.percent),
            cpu.throttled_periods.to_string(),
        ],
    ])
}

fn short(alloc: &Allocation) -> String {
    let now = clock::unix_nanos();
    let header = pairs(&[
        ("ID", alloc.id.clone()),
        ("Name", alloc.name.clone()),
        ("Created", ago(alloc.create_time, now)),
        ("Modified", ago(alloc.modify_time, now)),
    ]);
    let mut rows = vec![row(["Name", "State", "Last Event", "Time", "Lifecycle"])];
    for (name, state) in &alloc.task_states {
        let (event, time) = state.events.last().map_or(("", 0), |event| (&event.kind, event.time));
        let hook = lifecycle(alloc, name).map_or("main", |lifecycle| &lifecycle.hook);
        rows.push(row([name, state.shown_state(), event, &format::time(time), hook]));
    }
    format!("{header}\n\nTasks\n{}", table(&rows))
}

/// Formats the scheduler's placement metrics and node scores.
fn placement(metrics: &AllocMetric) -> String {
    let nodes = &metrics.score_meta_data;
    let scorers: BTreeSet<&str> =
        nodes.iter().flat_map(|node| node.scores.keys()).map(AsRef::as_ref).collect();
    let mut header = row(["Node"]);
    header.extend(scorers.iter().map(|scorer| (*scorer).to_owned()));
    header.push("final score".to_owned());
    let mut rows = vec![header];
    for node in nodes {
        let scores = scorers.iter().map(|scorer| node.scores.get(*scorer).copied().unwrap_or(0.0));
        let mut cells = vec![node.node_id.to_string()];
        cells.extend(scores.chain([node.norm_score]).map(|score| format!("{score:.3}")));
        rows.push(cells);
    }
    let mut text = monitor::metric(metrics, "  ");
    if !text.is_empty() {
        text.push('\n');
    }
    text + &table(&rows)
}
