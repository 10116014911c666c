//! Hints for the scheduler's reasons to reject a node because of a volume.
//! Pure: no I/O, clock or randomness.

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

/// Returns the hint for a constraint failure that concerns a CSI volume.
pub(in crate::cli) fn csi(reason: &str) -> Option<&'static str> {
    let is_csi = ["CSI ", "missing CSI ", "did not meet"].iter().any(|s| reason.starts_with(s));
    CSI_HINTS.iter().find(|(part, _)| is_csi && reason.contains(part)).map(|(_, hint)| *hint)
}

/// Returns the hint for a host volume that exists and cannot be used, given as `name (cause)`.
pub(in crate::cli) fn unusable_host_volume(detail: &str) -> Option<String> {
    let (name, _) = detail.split_once(" (")?;
    Some(format!("`stead volume status {name}` shows the volume's state, capabilities and users"))
}
