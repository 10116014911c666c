//! Runs iptables to apply the `DOCKER-USER` rules computed by [`docker_user`], and to read ufw's
//! rules.
//!
//! This uses the iptables binary instead of netlink. iptables refuses to operate on a table
//! containing rules that it did not write, which would break Docker. Any host that has these chains
//! also has the binary.

use stead_sys::command::command;

use super::{docker_user, ufw};

/// The nft and legacy backends can be active at the same time. Merely querying the legacy one loads
/// its kernel tables, so it is used only if the given file already lists them.
const PROGRAMS: [(&str, Option<&str>); 4] = [
    ("iptables-nft", None),
    ("ip6tables-nft", None),
    ("iptables-legacy", Some("/proc/thread-self/net/ip_tables_names")),
    ("ip6tables-legacy", Some("/proc/thread-self/net/ip6_tables_names")),
];

/// Parameters of [`reconcile`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Situation<'a> {
    pub(crate) bridge: &'a str,
    /// The probe found that the bridge's packets are dropped.
    pub(crate) is_dropped: bool,
    /// Rules in Docker's chain must bypass neither ufw nor Docker's isolation of its bridges.
    pub(crate) safe_defaults: bool,
    /// Names of all nftables chains. Without Docker or ufw among them, the nft backend is skipped.
    pub(crate) nft_chains: &'a [String],
    /// The link of the mesh, if it exists.
    pub(crate) mesh: Option<&'static str>,
}

/// Result of [`reconcile`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Reconciled {
    /// Docker's chain was changed.
    pub(crate) changed: bool,
    /// ufw drops connections that DNAT sends to the bridge.
    pub(crate) blocks_inbound: bool,
}

/// Adds the bridge's rules to Docker's chain if its packets are dropped, and updates existing ones.
pub(crate) fn reconcile(situation: Situation<'_>) -> Reconciled {
    let Situation { bridge, is_dropped, safe_defaults, nft_chains, mesh } = situation;
    let is_relevant =
        |chain: &String| chain == docker_user::CHAIN || ufw::ROUTE_CHAINS.contains(&chain.as_str());
    let mut result = Reconciled::default();
    for (program, listing) in listings(nft_chains.iter().any(is_relevant)) {
        let with_ports = !(safe_defaults && ufw::is_enabled(&listing));
        let uses_docker = docker_user::has_chain(&listing)
            && (is_dropped || docker_user::has_rules(&listing, bridge));
        if uses_docker {
            let options = docker_user::RuleOptions { with_ports, isolates: safe_defaults, mesh };
            let commands = docker_user::admit(&listing, bridge, options);
            result.changed |= apply(program, commands);
        }
        // The proxy would close a port that an upgraded host opens with a forwarding rule only.
        let keeps_forwarding =
            (uses_docker && with_ports) || (!safe_defaults && ufw::may_admit(&listing, bridge));
        result.blocks_inbound |= ufw::blocks_inbound(&listing, bridge) && !keeps_forwarding;
    }
    result
}

/// Removes the rules added by [`reconcile`].
pub(crate) fn withdraw(bridge: &str) {
    for (program, listing) in listings(true) {
        apply(program, docker_user::withdraw(&listing, bridge));
    }
}

/// Returns each usable program with its listing of the filter table.
pub(crate) fn listings(with_nft: bool) -> impl Iterator<Item = (&'static str, String)> {
    let has_filter = |path: &str| {
        let names = std::fs::read_to_string(path).unwrap_or_default();
        names.lines().any(|name| name == "filter")
    };
    let usable =
        PROGRAMS.into_iter().filter(move |(_, tables)| tables.map_or(with_nft, has_filter));
    usable.filter_map(|(program, _)| Some((program, run(program, &["-S".to_owned()])?)))
}

/// Runs the commands. Returns whether any succeeded.
fn apply(program: &str, commands: Vec<Vec<String>>) -> bool {
    let mut changed = false;
    for arguments in commands {
        let done = run(program, &arguments).is_some();
        let arguments = arguments.join(" ");
        tracing::info!(program, arguments, done, "network: ran iptables on the DOCKER-USER chain");
        changed |= done;
    }
    changed
}

/// Returns the program's output, or `None` if it is not installed or fails.
fn run(program: &str, arguments: &[String]) -> Option<String> {
    // Wait up to 5 seconds for the xtables lock.
    let output = command(program).args(["-w", "5"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
