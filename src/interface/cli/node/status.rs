//! The `node status` command.

use serde_json::{Map, Value};
use stead_api::duration;
use stead_api_client::v1;
use stead_model::Nanos;
use stead_model::csi::VolumeStub;
use stead_view::{Allocation, Capacity, HostStats, Node, NodeStub};

use crate::client::Client;
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format::{self, or_none};
use crate::job::status::allocs_table;
use crate::output::{self, pairs, row, table};
use crate::output_format::OutputFormat;
use crate::request::{decode, failed};
use crate::volume::mounts;
use crate::{namespace, resolve};

/// List nodes, or show the status of one node
#[derive(Debug, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Node ID or ID prefix; omit it to list nodes
    node: Option<String>,
    /// Show the local agent's node
    #[arg(long = "self")]
    own: bool,
    /// Omit events and resource usage
    #[arg(long)]
    short: bool,
    /// List only node IDs
    #[arg(long)]
    quiet: bool,
    /// Add a column with the number of running allocations to the list
    #[arg(long)]
    allocs: bool,
    /// Add a column with the operating system to the list
    #[arg(long)]
    os: bool,
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    /// Maximum number of results per page [default: no limit]
    #[arg(long, value_name = "COUNT")]
    per_page: Option<u32>,
    /// Pagination token printed by the previous page
    #[arg(long, value_name = "TOKEN")]
    page_token: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs, driver details, attributes and metadata
    #[arg(long)]
    verbose: bool,
    /// Show the attributes and detailed usage of devices
    #[arg(long)]
    stats: bool,
}

impl Args {
    /// Returns the arguments to show `node`.
    pub(crate) fn new(node: String, verbose: bool) -> Self {
        Self { node: Some(node), verbose, ..Self::default() }
    }
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let json = match (&args.node, args.own) {
        (Some(prefix), _) => resolve::node_json(&client, prefix).await?,
        (None, true) => own_node_json(&client).await?,
        (None, false) => return list_nodes(&client, &args).await,
    };
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }

    let node: Node = decode(json)?;
    let stats = client.find(v1::host_stats().with("node_id", &node.id)).await;
    let attached = mounts::attached(&client, &node).await;
    output::line(detail(&node, stats.as_ref(), &attached, &args));
    let allocs = allocations(&client, &node.id).await?;
    if !args.short {
        output::line(format!("\n{}", events(&node, args.verbose)));
        output::line(format!("\nAllocated Resources\n{}", allocated(&node, &allocs)));
        let used = stats.as_ref().map_or(&Value::Null, |stats| &stats.device_stats);
        let devices = &node.node_resources.devices;
        if let Some(text) = crate::devices::of_node(devices, used, args.verbose || args.stats) {
            output::line(format!("\n{text}"));
        }
        // An unreachable node has no usage statistics.
        if let Some(stats) = stats {
            let used_by_allocs = used_by_allocs(&client, &node, &allocs).await;
            output::line(format!("\nAllocation Resource Utilization\n{used_by_allocs}"));
            output::line(format!("\nHost Resource Utilization\n{}", used_on_host(&node, &stats)));
        }
    }
    output::line(format!("\nAllocations\n{}", allocs_table(&allocs, args.verbose)));
    if args.verbose {
        for (title, values) in [("Attributes", &node.attributes), ("Meta", &node.meta)] {
            output::line(format!("\n{title}\n{}", namespace::metadata(values).unwrap_or_default()));
        }
    }
    Ok(0)
}

async fn allocations(client: &Client, node_id: &str) -> Result<Vec<Allocation>, Failure> {
    let call = v1::node_allocs(node_id).with("own_group", "true");
    client.call(call, "Error querying node allocations").await
}

/// Fetches the node of the agent that the client is connected to.
pub(super) async fn own_node_json(client: &Client) -> Result<Value, Failure> {
    let agent = client.call(v1::agent(), "Error querying agent info").await?;
    let id = agent.node_id().ok_or_else(|| {
        Failure::new("The agent is not running as a client, so -self does not select a node")
    })?;
    resolve::node_json(client, id).await
}

async fn list_nodes(client: &Client, args: &Args) -> Outcome {
    let mut query = Vec::new();
    if args.os {
        query.push(("os", "true"));
    }
    let per_page = args.per_page.map(|count| count.to_string());
    let given =
        [("filter", &args.filter), ("per_page", &per_page), ("next_token", &args.page_token)];
    query.extend(given.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))));
    let context = "Error querying node status";
    let response = client.respond(&v1::nodes().query(&query)).await.map_err(failed(context))?;
    if !response.next_token.is_empty() {
        output::note(format!("Next page token: {}", response.next_token));
    }
    let json: Value = response.json().map_err(failed(context))?;
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    let nodes: Vec<NodeStub> = decode(json)?;
    if nodes.is_empty() {
        return Ok(0);
    }
    if args.quiet {
        for node in &nodes {
            output::line(format::id(&node.id, args.verbose));
        }
        return Ok(0);
    }
    let mut header = row(["ID", "Node Pool", "DC", "Name", "Class"]);
    if args.verbose {
        header.extend(row(["Address", "Version"]));
    }
    if args.os {
        header.extend(row(["OS"]));
    }
    header.extend(row(["Drain", "Eligibility", "Status"]));
    if args.allocs {
        header.extend(row(["Running Allocs"]));
    }
    let mut rows = vec![header];
    for node in &nodes {
        rows.push(list_row(client, node, args).await?);
    }
    output::line(table(&rows));
    Ok(0)
}

async fn list_row(client: &Client, node: &NodeStub, args: &Args) -> Result<Vec<String>, Failure> {
    let id = format::id(&node.id, args.verbose);
    let mut cells =
        row([&id, &node.node_pool, &node.datacenter, &node.name, &or_none(&node.node_class)]);
    if args.verbose {
        cells.extend(row([&node.address, &node.version]));
    }
    if args.os {
        cells.push(node.attributes.get("os.name").cloned().unwrap_or_default());
    }
    cells.extend(row([&node.drain.to_string(), &node.scheduling_eligibility, &node.status]));
    if args.allocs {
        let allocs = allocations(client, &node.id).await?;
        cells.push(allocs.iter().filter(|alloc| alloc.is_running()).count().to_string());
    }
    Ok(cells)
}

fn detail(node: &Node, stats: Option<&HostStats>, attached: &[VolumeStub], args: &Args) -> String {
    let names =
        |items: &Map<String, Value>| or_none(&items.keys().cloned().collect::<Vec<_>>().join(","));
    let mut rows = vec![
        ("ID", node.id.clone()),
        ("Name", node.name.clone()),
        ("Node Pool", node.node_pool.clone()),
        ("Class", or_none(&node.node_class)),
        ("DC", node.datacenter.clone()),
        ("Drain", node.drain_strategy.is_some().to_string()),
        ("Eligibility", node.scheduling_eligibility.clone()),
        ("Status", node.status.clone()),
        ("CSI Controllers", names(&node.csi_controller_plugins)),
        ("CSI Drivers", names(&node.csi_node_plugins)),
    ];
    if let Some(effects) = node.attributes.get(stead_model::exposure::FIREWALL_ATTRIBUTE) {
        rows.push(("Firewall", effects.clone()));
    }
    if let Some(stats) = stats.filter(|_| !args.short) {
        rows.push(("Uptime", duration::format(Nanos(stats.uptime.saturating_mul(1_000_000_000)))));
    }
    if args.verbose {
        let mut drivers = vec![row(["Driver", "Detected", "Healthy", "Message", "Time"])];
        drivers.extend(node.drivers.iter().map(|(name, driver)| {
            vec![
                name.clone(),
                driver.detected.to_string(),
                driver.healthy.to_string(),
                driver.health_description.clone(),
                format::time(driver.update_time.0),
            ]
        }));
        let volumes = mounts::of_node(node, attached);
        return format!("{}{volumes}\n\nDrivers\n{}", pairs(&rows), table(&drivers));
    }
    let healthy: Vec<&str> = node
        .drivers
        .iter()
        .filter(|(_, driver)| driver.detected && driver.healthy)
        .map(|(name, _)| name.as_str())
        .collect();
    rows.push(("Host Volumes", names(&node.host_volumes)));
    rows.push(("Host Networks", names(&node.host_networks)));
    let volumes: Vec<&str> = attached.iter().map(|volume| volume.id.as_str()).collect();
    rows.push(("CSI Volumes", or_none(&volumes.join(","))));
    rows.push((if args.short { "Drivers" } else { "Driver Status" }, healthy.join(",")));
    pairs(&rows)
}

fn events(node: &Node, verbose: bool) -> String {
    let mut header = row(["Time", "Subsystem", "Message"]);
    if verbose {
        header.push("Details".to_owned());
    }
    let mut rows = vec![header];
    rows.extend(node.events.iter().rev().map(|event| {
        let mut cells = row([&format::time(event.timestamp.0), &event.subsystem, &event.message]);
        if verbose {
            let details: Vec<String> =
                event.details.iter().map(|(key, value)| format!("{key} : {value}")).collect();
            cells.push(or_none(&details.join(", ")));
        }
        cells
    }));
    format!("Node Events\n{}", table(&rows))
}

/// Formats the current usage of the node's allocations against its allocatable capacity.
async fn used_by_allocs(client: &Client, node: &Node, allocs: &[Allocation]) -> String {
    let (mut ticks, mut memory) = (0.0, 0);
    for alloc in allocs.iter().filter(|alloc| alloc.is_running()) {
        // An allocation that has just stopped counts as zero.
        let stats = client.find(v1::alloc_stats(&alloc.id)).await.unwrap_or_default();
        ticks += stats.resource_usage.cpu_stats.total_ticks.unwrap_or(0.0);
        memory += stats.resource_usage.memory_stats.used().unwrap_or(0);
    }
    let capacity = capacity(node);
    table(&[
        row(["CPU", "Memory"]),
        vec![
            format!("{ticks:.0}/{} MHz", capacity.cpu_mhz),
            format!("{}/{}", format::bytes(memory), format::mebibytes(capacity.memory_mib)),
        ],
    ])
}

fn capacity(node: &Node) -> Capacity {
    Capacity::of_node(&node.node_resources, &node.reserved_resources)
}

fn allocated(node: &Node, allocs: &[Allocation]) -> String {
    let (used, count) = Capacity::reserved_by(allocs);
    let capacity = capacity(node);
    let sizes = |used, total| format!("{}/{}", format::mebibytes(used), format::mebibytes(total));
    table(&[
        row(["CPU", "Memory", "Disk", "Alloc Count"]),
        vec![
            format!("{}/{} MHz", used.cpu_mhz, capacity.cpu_mhz),
            sizes(used.memory_mib, capacity.memory_mib),
            sizes(used.disk_mib, capacity.disk_mib),
            count.to_string(),
        ],
    ])
}

fn used_on_host(node: &Node, stats: &HostStats) -> String {
    let sizes = |used, total| format!("{}/{}", format::bytes(used), format::bytes(total));
    let (disk_used, disk_size) =
        stats.disk_stats.first().map_or((0, 0), |disk| (disk.used, disk.size));
    table(&[
        row(["CPU", "Memory", "Disk"]),
        vec![
            format!("{:.0}/{} MHz", stats.cpu_ticks_consumed, node.node_resources.cpu.cpu_shares),
            sizes(stats.memory.used, stats.memory.total),
            sizes(disk_used, disk_size),
        ],
    ])
}
