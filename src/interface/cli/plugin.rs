//! The `plugin status` command.

use serde_json::Value;
use stead_api_client::v1;
use stead_model::csi::{ControllerInfo, Plugin, PluginInfo, PluginStub, Topology};

use super::client::Client;
use super::exit::{Failure, Outcome};
use super::format::{self, or_none};
use super::job::status::allocs_table;
use super::output::{self, pairs, row, table};
use super::output_format::OutputFormat;
use super::request::decode;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    Status(Args),
}

/// List CSI plugins, or show the status of one plugin
#[derive(Debug, Default, clap::Args)]
pub(super) struct Args {
    /// Plugin ID or ID prefix; omit it to list plugins
    plugin: Option<String>,
    /// Type of the plugins
    #[arg(long = "type", value_name = "TYPE", value_parser = ["csi"])]
    kind: Option<String>,
    /// Omit the allocations
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs, capabilities and topologies
    #[arg(long)]
    verbose: bool,
}

impl Args {
    /// Returns the arguments to show `plugin`.
    pub(super) fn new(plugin: String, verbose: bool) -> Self {
        Self { plugin: Some(plugin), verbose, ..Self::default() }
    }
}

pub(super) async fn status(args: Args, client: &Client) -> Outcome {
    if let Some(prefix) = &args.plugin {
        let json = fetch_json(client, &resolve(client, prefix).await?).await?;
        let allocs = decode::<v1::UsedBy>(json.clone())?.allocations;
        return args.format.print(json, |plugin: Plugin| {
            let mut sections = vec![summary(&plugin)];
            if !args.short {
                sections.extend(unhealthy(&plugin, args.verbose));
                sections.extend(abilities(&plugin).into_iter().filter(|_| args.verbose));
                sections.push(format!("Allocations\n{}", allocs_table(&allocs, args.verbose)));
            }
            sections.join("\n\n")
        });
    }
    let json = list_json(client, args.kind.as_deref().unwrap_or("csi")).await?;
    if let Some(text) = args.format.render(&json)? {
        output::line(text);
        return Ok(0);
    }
    output::line("Container Storage Interface");
    match decode::<Vec<PluginStub>>(json)?.as_slice() {
        [] => output::note("No CSI plugins"),
        plugins => output::line(list_table(plugins)),
    }
    Ok(0)
}

async fn list_json(client: &Client, kind: &str) -> Result<Value, Failure> {
    client.call(v1::plugins().json().with("type", kind), "Error querying CSI plugins").await
}

async fn fetch_json(client: &Client, id: &str) -> Result<Value, Failure> {
    client.call(v1::plugin(id).json(), "Error querying plugin").await
}

/// Lists the CSI plugins.
pub(super) async fn list(client: &Client) -> Result<Vec<PluginStub>, Failure> {
    decode(list_json(client, "csi").await?)
}

/// Fetches the plugin with this ID.
pub(super) async fn fetch(client: &Client, id: &str) -> Result<Plugin, Failure> {
    decode(fetch_json(client, id).await?)
}

/// Resolves a plugin's ID: an exact match wins, otherwise the prefix must be unique.
pub(super) async fn resolve(client: &Client, prefix: &str) -> Result<String, Failure> {
    let mut plugins = list(client).await?;
    let is_exact = plugins.iter().any(|plugin| plugin.id == prefix);
    plugins.retain(|plugin| plugin.id == prefix || !is_exact && plugin.id.starts_with(prefix));
    match plugins.as_slice() {
        [] => Err(Failure::new(format!("No plugin(s) with prefix or ID \"{prefix}\" found"))
            .hint("a plugin exists while a job with its `csi_plugin` block runs")),
        [only] => Ok(only.id.clone()),
        several => {
            Err(Failure::new(format!("Prefix matched multiple plugins\n\n{}", list_table(several))))
        }
    }
}

fn list_table(plugins: &[PluginStub]) -> String {
    let mut rows =
        vec![row(["ID", "Provider", "Controllers Healthy/Expected", "Nodes Healthy/Expected"])];
    rows.extend(plugins.iter().map(|plugin| {
        vec![
            plugin.id.clone(),
            or_none(&plugin.provider),
            format!("{}/{}", plugin.controllers_healthy, plugin.controllers_expected),
            format!("{}/{}", plugin.nodes_healthy, plugin.nodes_expected),
        ]
    }));
    table(&rows)
}

fn summary(plugin: &Plugin) -> String {
    pairs(&[
        ("ID", plugin.id.clone()),
        ("Provider", or_none(&plugin.provider)),
        ("Version", or_none(&plugin.version)),
        ("Controllers Healthy", plugin.controllers_healthy.to_string()),
        ("Controllers Expected", plugin.controllers_expected.to_string()),
        ("Nodes Healthy", plugin.nodes_healthy.to_string()),
        ("Nodes Expected", plugin.nodes_expected.to_string()),
    ])
}

/// Formats the instances that are not healthy, with the cause.
fn unhealthy(plugin: &Plugin, verbose: bool) -> Option<String> {
    let mut rows = vec![row(["Type", "Node ID", "Alloc ID", "Description"])];
    for (kind, instances) in [("controller", &plugin.controllers), ("node", &plugin.nodes)] {
        rows.extend(instances.iter().filter(|(_, info)| !info.healthy).map(|(node, info)| {
            let ids = [node.as_str(), info.alloc_id.as_str()].map(|id| format::id(id, verbose));
            row([kind, &ids[0], &ids[1], &info.health_description])
        }));
    }
    (rows.len() > 1).then(|| format!("Unhealthy Instances\n{}", table(&rows)))
}

/// Formats a topology as `key=value` pairs.
pub(super) fn segments(topology: &Topology) -> String {
    let pairs = topology.segments.iter().map(|(key, value)| format!("{key}={value}"));
    pairs.collect::<Vec<_>>().join(", ")
}

/// Formats the capabilities of one controller and one node, and the topology of every node.
fn abilities(plugin: &Plugin) -> Vec<String> {
    let section = |title: &str, capabilities: Vec<(bool, &str)>| {
        let names: Vec<_> = capabilities.into_iter().filter(|one| one.0).map(|one| one.1).collect();
        (!names.is_empty()).then(|| format!("{title}\n  {}", names.join("\n  ")))
    };
    let controller = plugin.controllers.values().find_map(|one| one.controller_info);
    let controller = controller.map(controller_capabilities).unwrap_or_default();
    let node = plugin.nodes.values().find_map(node_capabilities).unwrap_or_default();
    let mut rows = vec![row(["Node ID", "Accessible Topology"])];
    rows.extend(plugin.nodes.iter().filter_map(|(id, one)| {
        Some(row([id.short(), &segments(one.node_info.as_ref()?.accessible_topology.as_ref()?)]))
    }));
    let topologies = (rows.len() > 1).then(|| format!("Accessible Topologies\n{}", table(&rows)));
    [section("Controller Capabilities", controller), section("Node Capabilities", node), topologies]
        .into_iter()
        .flatten()
        .collect()
}

fn controller_capabilities(info: ControllerInfo) -> Vec<(bool, &'static str)> {
    vec![
        (info.supports_read_only_attach, "ATTACH_READONLY"),
        (info.supports_clone, "CLONE_VOLUME"),
        (info.supports_attach_detach, "CONTROLLER_ATTACH_DETACH"),
        (info.supports_create_delete_snapshot, "CREATE_DELETE_SNAPSHOT"),
        (info.supports_create_delete, "CREATE_DELETE_VOLUME"),
        (info.supports_expand, "EXPAND_VOLUME"),
        (info.supports_get_capacity, "GET_CAPACITY"),
        (info.supports_get, "GET_VOLUME"),
        (info.supports_list_snapshots, "LIST_SNAPSHOTS"),
        (info.supports_list_volumes, "LIST_VOLUMES"),
        (info.supports_list_volumes_attached_nodes, "LIST_VOLUMES_PUBLISHED_NODES"),
        (info.supports_condition, "VOLUME_CONDITION"),
    ]
}

fn node_capabilities(plugin: &PluginInfo) -> Option<Vec<(bool, &'static str)>> {
    let info = plugin.node_info.as_ref()?;
    Some(vec![
        (info.supports_expand, "EXPAND_VOLUME"),
        (info.supports_stats, "GET_VOLUME_STATS"),
        (info.requires_node_stage_volume, "STAGE_UNSTAGE_VOLUME"),
        (plugin.requires_topologies, "VOLUME_ACCESSIBILITY_CONSTRAINTS"),
        (info.supports_condition, "VOLUME_CONDITION"),
    ])
}
