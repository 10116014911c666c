//! Remedies for the scheduler's reasons to reject a node. Code in them is in backticks.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::task::is_built_in_driver;

/// Start of the reason for a host volume whose data the job has on another node.
pub const CLAIMED_VOLUME: &str = "host volume data is on another node";
/// Start of the reason for a named volume that exists on another node.
pub const NAMED_VOLUME: &str = "named volume is on another node";
/// Start of the reason for a sticky volume that the group has claimed on another node.
pub const STICKY_VOLUME: &str = "sticky host volume is on another node";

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
    if reason.starts_with(CLAIMED_VOLUME) {
        return Some(
            "the job waits for the node that has its data; `stead job move JOB NODE` moves both, \
             and after `stead job release-volumes JOB` it can start without the data"
                .to_owned(),
        );
    }
    if let Some(hint) = csi(reason) {
        return Some(hint.to_owned());
    }
    let (description, name) = reason.split_once(": ")?;
    if description == "missing drivers" && !is_built_in_driver(name) {
        return Some(format!(
            "unknown driver \"{name}\": the built-in drivers are `container` (alias \
             `docker`), `exec` and `raw_exec`"
        ));
    }
    let block = match description {
        NAMED_VOLUME => {
            let hint = "the job waits for the node that has its volume; `stead volume status` lists \
                        the volumes, and after `stead volume delete` the job gets an empty one";
            return Some(hint.to_owned());
        }
        STICKY_VOLUME => {
            let hint = "the group waits for the volume that it has claimed; to use another, run \
                        `stead volume claim list` and `stead volume claim delete`";
            return Some(hint.to_owned());
        }
        "wrong datacenter" | "wrong node pool" | "node unavailable" => {
            return Some(unmatched_hint(description, name).to_owned());
        }
        "missing compatible host volumes" if !name.contains(' ') => {
            format!("client {{ host_volume \"{name}\" {{ path = \"/srv/{name}\" }} }}")
        }
        "missing compatible host volumes" => return unusable_host_volume(name),
        "missing drivers" if name == "raw_exec" => {
            "plugin \"raw_exec\" { config { enabled = true } }".to_owned()
        }
        _ => return None,
    };
    let is_volume = description == "missing compatible host volumes";
    let other = if is_volume { ", or run `stead volume create`" } else { "" };
    Some(format!("add `{block}` to a node's agent configuration and restart the agent{other}"))
}

/// Returns the hint for a job that no node was even evaluated for.
fn unmatched_hint(description: &str, detail: &str) -> &'static str {
    match (description, detail) {
        ("wrong datacenter", _) => {
            "set `datacenters` in the job to that of a node, or remove it to allow any"
        }
        ("wrong node pool", _) => {
            "set `node_pool` in the job to that of a node, or `client { node_pool }` on a node"
        }
        (_, "draining") => "end the drain with `stead node drain -disable NODE`",
        (_, "ineligible") => "allow placements with `stead node eligibility -enable NODE`",
        _ => "start the node's agent; `stead node status` lists the nodes",
    }
}

/// Returns the hint for a constraint failure that concerns a CSI volume.
fn csi(reason: &str) -> Option<&'static str> {
    let is_csi = ["CSI ", "missing CSI ", "did not meet"].iter().any(|s| reason.starts_with(s));
    CSI_HINTS.iter().find(|(part, _)| is_csi && reason.contains(part)).map(|(_, hint)| *hint)
}

/// Returns the hint for a host volume that exists and cannot be used, given as `name (cause)`.
fn unusable_host_volume(detail: &str) -> Option<String> {
    let (name, _) = detail.split_once(" (")?;
    Some(format!("`stead volume status {name}` shows the volume's state, capabilities and users"))
}
