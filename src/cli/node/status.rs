//! The `node status` command.

use serde_json::{Value, json};
use stead_api::duration;
use stead_model::Nanos;

use crate::cli::client::{Client, escape};
use crate::cli::connection::{Connection, failed};
use crate::cli::exit::{Failure, Outcome};
use crate::cli::format::{self, is_true, list, number, or_none, text};
use crate::cli::job::status::allocs_table;
use crate::cli::output::{self, pairs, row, table};
use crate::cli::output_format::OutputFormat;
use crate::cli::resolve;

/// List nodes, or show the status of one node
#[derive(Debug, Default, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(in crate::cli) struct Args {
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
    form: OutputFormat,
    /// Show full IDs, driver details, attributes and metadata
    #[arg(long)]
    verbose: bool,
    /// Accepted for Nomad compatibility; host resource usage is always shown
    #[arg(long)]
    stats: bool,
}

impl Args {
    /// Returns the arguments to show `node`.
    pub(in crate::cli) fn new(node: String, verbose: bool) -> Self {
        Self { node: Some(node), verbose, ..Self::default() }
    }
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let client = connection.client();
    let node = match (&args.node, args.own) {
        (Some(prefix), _) => resolve::node(&client, prefix).await?,
        (None, true) => own_node(&client).await?,
        (None, false) => return list_nodes(&client, &args).await,
    };
    if let Some(text) = args.form.render(&node)? {
        output::line(text);
        return Ok(0);
    }
    let id = text(&node, "ID");
    let stats = client.get_json::<Value>("/v1/client/stats", &[("node_id", id)]).await.ok();
    output::line(detail(&node, stats.as_ref(), &args));
    let path = format!("/v1/node/{}/allocations", escape(id));
    let allocs: Vec<Value> =
        client.get_json(&path, &[]).await.map_err(failed("Error querying node allocations"))?;
    if !args.short {
        output::line(format!("\n{}", events(&node, args.verbose)));
        output::line(format!("\nAllocated Resources\n{}", allocated(&node, &allocs)));
        // An unreachable node has no usage statistics.
        if let Some(stats) = stats {
            let used_by_allocs = used_by_allocs(&client, &node, &allocs).await;
            output::line(format!("\nAllocation Resource Utilization\n{used_by_allocs}"));
            output::line(format!("\nHost Resource Utilization\n{}", used(&node, &stats)));
        }
    }
    output::line(format!("\nAllocations\n{}", allocs_table(&allocs, args.verbose)));
    if args.verbose {
        for (title, field) in [("Attributes", "Attributes"), ("Meta", "Meta")] {
            output::line(format!("\n{title}\n{}", map(&node[field])));
        }
    }
    Ok(0)
}

/// Fetches the node of the agent that the client is connected to.
pub(in crate::cli) async fn own_node(client: &Client) -> Result<Value, Failure> {
    let agent: Value = client
        .get_json("/v1/agent/self", &[])
        .await
        .map_err(failed("Error querying agent info"))?;
    match text(&agent["stats"]["client"], "node_id") {
        "" => Err(Failure::new(
            "The agent is not running as a client, so -self does not select a node",
        )),
        id => resolve::node(client, id).await,
    }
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
    let response = client.get("/v1/nodes", &query).await.map_err(failed(context))?;
    if !response.next_token.is_empty() {
        output::note(format!("Next page token: {}", response.next_token));
    }
    let nodes: Vec<Value> = response.json().map_err(failed(context))?;
    if let Some(text) = args.form.render(&json!(nodes))? {
        output::line(text);
        return Ok(0);
    }
    if nodes.is_empty() {
        return Ok(0);
    }
    if args.quiet {
        for node in &nodes {
            output::line(format::id(text(node, "ID"), args.verbose));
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

async fn list_row(client: &Client, node: &Value, args: &Args) -> Result<Vec<String>, Failure> {
    let mut cells = vec![
        format::id(text(node, "ID"), args.verbose),
        text(node, "NodePool").to_owned(),
        text(node, "Datacenter").to_owned(),
        text(node, "Name").to_owned(),
        or_none(text(node, "NodeClass")),
    ];
    if args.verbose {
        cells.extend([text(node, "Address").to_owned(), text(node, "Version").to_owned()]);
    }
    if args.os {
        cells.push(text(&node["Attributes"], "os.name").to_owned());
    }
    cells.extend([
        is_true(node, "Drain").to_string(),
        text(node, "SchedulingEligibility").to_owned(),
        text(node, "Status").to_owned(),
    ]);
    if args.allocs {
        let path = format!("/v1/node/{}/allocations", escape(text(node, "ID")));
        let allocs: Vec<Value> =
            client.get_json(&path, &[]).await.map_err(failed("Error querying node allocations"))?;
        cells.push(
            allocs.iter().filter(|a| text(a, "ClientStatus") == "running").count().to_string(),
        );
    }
    Ok(cells)
}

fn detail(node: &Value, stats: Option<&Value>, args: &Args) -> String {
    let names = |field: &str| {
        let names: Vec<&str> =
            node[field].as_object().into_iter().flatten().map(|(name, _)| name.as_str()).collect();
        or_none(&names.join(","))
    };
    let drivers = || node["Drivers"].as_object().into_iter().flatten();
    let healthy: Vec<&str> = drivers()
        .filter(|(_, driver)| is_true(driver, "Detected") && is_true(driver, "Healthy"))
        .map(|(name, _)| name.as_str())
        .collect();
    let mut rows = vec![
        ("ID", text(node, "ID").to_owned()),
        ("Name", text(node, "Name").to_owned()),
        ("Node Pool", text(node, "NodePool").to_owned()),
        ("Class", or_none(text(node, "NodeClass"))),
        ("DC", text(node, "Datacenter").to_owned()),
        ("Drain", (!node["DrainStrategy"].is_null()).to_string()),
        ("Eligibility", text(node, "SchedulingEligibility").to_owned()),
        ("Status", text(node, "Status").to_owned()),
        ("CSI Controllers", names("CSIControllerPlugins")),
        ("CSI Drivers", names("CSINodePlugins")),
    ];
    if let Some(stats) = stats.filter(|_| !args.short) {
        let uptime = Nanos::from_secs(number(stats, "Uptime"));
        rows.push(("Uptime", duration::format(uptime)));
    }
    if args.verbose {
        let mut found = vec![row(["Driver", "Detected", "Healthy", "Message", "Time"])];
        found.extend(drivers().map(|(name, driver)| {
            vec![
                name.clone(),
                is_true(driver, "Detected").to_string(),
                is_true(driver, "Healthy").to_string(),
                text(driver, "HealthDescription").to_owned(),
                format::time_text(text(driver, "UpdateTime")),
            ]
        }));
        found[1..].sort();
        return format!("{}\n\nDrivers\n{}", pairs(&rows), table(&found));
    }
    rows.push(("Host Volumes", names("HostVolumes")));
    rows.push(("Host Networks", names("HostNetworks")));
    rows.push((if args.short { "Drivers" } else { "Driver Status" }, healthy.join(",")));
    pairs(&rows)
}

fn events(node: &Value, verbose: bool) -> String {
    let mut header = row(["Time", "Subsystem", "Message"]);
    if verbose {
        header.push("Details".to_owned());
    }
    let mut rows = vec![header];
    rows.extend(list(node, "Events").iter().rev().map(|event| {
        let mut cells = vec![
            format::time_text(text(event, "Timestamp")),
            text(event, "Subsystem").to_owned(),
            text(event, "Message").to_owned(),
        ];
        if verbose {
            let details = event["Details"].as_object().into_iter().flatten();
            let details: Vec<String> =
                details.map(|(k, v)| format!("{k} : {}", v.as_str().unwrap_or_default())).collect();
            cells.push(or_none(&details.join(", ")));
        }
        cells
    }));
    format!("Node Events\n{}", table(&rows))
}

/// Formats the current usage of the node's allocations against its allocatable capacity.
async fn used_by_allocs(client: &Client, node: &Value, allocs: &[Value]) -> String {
    let (mut ticks, mut memory) = (0.0, 0);
    for alloc in allocs.iter().filter(|alloc| text(alloc, "ClientStatus") == "running") {
        let path = format!("/v1/client/allocation/{}/stats", escape(text(alloc, "ID")));
        // An allocation that has just stopped counts as zero.
        let stats: Value = client.get_json(&path, &[]).await.unwrap_or_default();
        let used = &stats["ResourceUsage"];
        ticks += used["CpuStats"]["TotalTicks"].as_f64().unwrap_or(0.0);
        let usage = &used["MemoryStats"]["Usage"];
        memory += usage.as_u64().or_else(|| used["MemoryStats"]["RSS"].as_u64()).unwrap_or(0);
    }
    let [mhz, capacity, _] = capacity(node);
    let rows = [
        row(["CPU", "Memory"]),
        vec![
            format!("{ticks:.0}/{mhz} MHz"),
            format!("{}/{}", format::bytes(memory), size(capacity)),
        ],
    ];
    table(&rows)
}

/// Returns the node's allocatable CPU (MHz), memory (MiB) and disk (MiB).
fn capacity(node: &Value) -> [i64; 3] {
    let (total, reserved) = (&node["NodeResources"], &node["ReservedResources"]);
    [("Cpu", "CpuShares"), ("Memory", "MemoryMB"), ("Disk", "DiskMB")]
        .map(|(noun, field)| number(&total[noun], field) - number(&reserved[noun], field))
}

fn size(mib: i64) -> String {
    format::bytes(mib.unsigned_abs() * MIB)
}

const MIB: u64 = 1024 * 1024;

fn allocated(node: &Value, allocs: &[Value]) -> String {
    let active = |alloc: &&Value| matches!(text(alloc, "ClientStatus"), "pending" | "running");
    let (mut cpu, mut memory, mut disk, mut count) = (0, 0, 0, 0);
    for alloc in allocs.iter().filter(active) {
        count += 1;
        let given = &alloc["AllocatedResources"];
        disk += number(&given["Shared"], "DiskMB");
        for (_, task) in given["Tasks"].as_object().into_iter().flatten() {
            cpu += number(&task["Cpu"], "CpuShares");
            memory += number(&task["Memory"], "MemoryMB");
        }
    }
    let [mhz, memory_capacity, disk_capacity] = capacity(node);
    let rows = [
        row(["CPU", "Memory", "Disk", "Alloc Count"]),
        vec![
            format!("{cpu}/{mhz} MHz"),
            format!("{}/{}", size(memory), size(memory_capacity)),
            format!("{}/{}", size(disk), size(disk_capacity)),
            count.to_string(),
        ],
    ];
    table(&rows)
}

fn used(node: &Value, stats: &Value) -> String {
    let cpu = stats["CPUTicksConsumed"].as_f64().unwrap_or(0.0);
    let memory = &stats["Memory"];
    let disk = list(stats, "DiskStats").first().cloned().unwrap_or_default();
    let size = |value: &Value, field: &str| format::bytes(value[field].as_u64().unwrap_or(0));
    let rows = [
        row(["CPU", "Memory", "Disk"]),
        vec![
            format!("{cpu:.0}/{} MHz", number(&node["NodeResources"]["Cpu"], "CpuShares")),
            format!("{}/{}", size(memory, "Used"), size(memory, "Total")),
            format!("{}/{}", size(&disk, "Used"), size(&disk, "Size")),
        ],
    ];
    table(&rows)
}

fn map(values: &Value) -> String {
    let rows: Vec<(&str, String)> = values
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default().to_owned()))
        .collect();
    pairs(&rows)
}
