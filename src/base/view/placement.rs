//! Remedies for the scheduler's reasons to reject a node. Code in them is in backticks.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::reason::{Filter, FilterKind};
use stead_model::task::is_built_in_driver;
use stead_sys::escape::{HclString, ShellWord};

/// Start of the reason for a host volume whose data the job has on another node.
pub const CLAIMED_VOLUME: &str = Filter::CLAIMED_VOLUME;
/// Start of the reason for a named volume that exists on another node.
pub const NAMED_VOLUME: &str = Filter::NAMED_VOLUME;
/// Start of the reason for a sticky volume that the group has claimed on another node.
pub const STICKY_VOLUME: &str = Filter::STICKY_VOLUME;

/// Hints for the reasons that concern a CSI volume or plugin, by a part of their text.
const CSI_HINTS: [(&str, &str); 8] = [
    (
        "missing CSI Volume",
        "run `stead volume create` or `stead volume register` in the job's namespace",
    ),
    ("is missing from client", "run the CSI node plugin on every node, as a system job"),
    (
        "is unhealthy on client",
        "`stead plugin status PLUGIN` shows why the CSI plugin is unhealthy",
    ),
    ("maximum number of volumes", "the node has reached its provider's limit of attached volumes"),
    (
        "has no capability for",
        "request one of the capabilities that `stead volume status VOLUME` lists",
    ),
    (
        "is unschedulable",
        "`stead volume status VOLUME` shows the health of its plugin, its capabilities and its users",
    ),
    (
        "writer claims",
        "stop the writer that `stead volume status VOLUME` lists; a canary cannot run beside it",
    ),
    (
        "did not meet topology",
        "compare the topologies in `stead volume status VOLUME` and `stead plugin status -verbose PLUGIN`",
    ),
];

/// Returns the remedy for a key of `ConstraintFiltered`, if a change to the cluster would fix it.
pub fn hint(reason: &str) -> Option<String> {
    let Filter { kind, detail, .. } = Filter::of(reason);
    if kind == FilterKind::ClaimedVolume {
        return Some(
            "the job waits for the node that has its data; `stead job move JOB NODE` moves both, \
             `stead job failover JOB` starts it from a standby copy or a backup, \
             and after `stead job release-volumes JOB` it can start without the data"
                .to_owned(),
        );
    }
    if matches!(kind, FilterKind::Csi | FilterKind::Topology) {
        return csi(reason).map(str::to_owned);
    }
    let name = detail?;
    if kind == FilterKind::MissingDriver && !is_built_in_driver(name) {
        return Some(format!(
            "unknown driver \"{name}\": the built-in drivers are `container` (alias \
             `docker`), `exec` and `raw_exec`"
        ));
    }
    let block = match kind {
        FilterKind::NamedVolume => {
            let hint = "the job waits for the node that has its volume; start that host, or join \
                it with `stead setup -join`, and `stead job move JOB NODE` can move both; if it \
                is lost, use `stead job failover` or `stead backup restore`; after `stead volume \
                delete` the job gets an empty one";
            return Some(hint.to_owned());
        }
        FilterKind::StickyVolume => {
            let hint = "the group waits for the volume that it has claimed; start its node or \
                restore a backup to keep the data; to use another, run `stead volume claim list` \
                and `stead volume claim delete`";
            return Some(hint.to_owned());
        }
        FilterKind::WrongDatacenter | FilterKind::WrongNodePool | FilterKind::NodeUnavailable => {
            return Some(unmatched_hint(kind, name).to_owned());
        }
        FilterKind::MissingHostVolume if !name.contains(' ') => {
            format!(
                "client {{ host_volume {} {{ path = {} }} }}",
                HclString(name),
                HclString(&format!("/srv/{name}"))
            )
        }
        FilterKind::MissingHostVolume => return unusable_host_volume(name),
        FilterKind::MissingDriver if matches!(name, "raw_exec" | "qemu") => {
            format!("plugin \"{name}\" {{ config {{ enabled = true }} }}")
        }
        FilterKind::MissingDriver if name == "java" => {
            return Some("install a Java runtime on a node and restart its agent".to_owned());
        }
        _ => return None,
    };
    let is_volume = kind == FilterKind::MissingHostVolume;
    let other = if is_volume { ", or run `stead volume create`" } else { "" };
    Some(format!("add `{block}` to a node's agent configuration and restart the agent{other}"))
}

/// Returns the hint for a job that no node was even evaluated for.
fn unmatched_hint(kind: FilterKind, detail: &str) -> &'static str {
    match (kind, detail) {
        (FilterKind::WrongDatacenter, _) => {
            "set `datacenters` in the job to that of a node, or remove it to allow any"
        }
        (FilterKind::WrongNodePool, _) => {
            "set `node_pool` in the job to that of a node, or `client { node_pool }` on a node"
        }
        (_, "draining") => "end the drain with `stead node drain -disable NODE`",
        (_, "ineligible") => "allow placements with `stead node eligibility -enable NODE`",
        _ => "start the node's agent; `stead node status` lists the nodes",
    }
}

/// Returns the hint for a constraint failure that concerns a CSI volume.
fn csi(reason: &str) -> Option<&'static str> {
    CSI_HINTS.iter().find(|(part, _)| reason.contains(part)).map(|(_, hint)| *hint)
}

/// Returns the hint for a host volume that exists and cannot be used, given as `name (cause)`.
fn unusable_host_volume(detail: &str) -> Option<String> {
    let (name, _) = detail.split_once(" (")?;
    let name = ShellWord(name);
    Some(format!("`stead volume status {name}` shows the volume's state, capabilities and users"))
}
