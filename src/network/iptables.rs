//! Runs iptables to apply the `DOCKER-USER` rules computed by [`docker_user`].
//!
//! This uses the iptables binary instead of netlink. iptables refuses to operate on a table
//! containing rules that it did not write, which would break Docker. Any host that has the chain
//! also has the binary.

use stead_sys::command::command;

use super::docker_user::{self, CHAIN};

/// The nft and legacy backends can be active at the same time. Merely querying the legacy one loads
/// its kernel tables, so it is used only if the given file already lists them.
const PROGRAMS: [(&str, Option<&str>); 4] = [
    ("iptables-nft", None),
    ("ip6tables-nft", None),
    ("iptables-legacy", Some("/proc/thread-self/net/ip_tables_names")),
    ("ip6tables-legacy", Some("/proc/thread-self/net/ip6_tables_names")),
];

/// Adds the bridge's accept rules. Returns whether anything changed.
pub(crate) fn admit(bridge: &str) -> bool {
    change(|listing| docker_user::admit(listing, bridge))
}

/// Removes the rules added by [`admit`].
pub(crate) fn withdraw(bridge: &str) {
    change(|listing| docker_user::withdraw(listing, bridge));
}

fn change(decide: impl Fn(&str) -> Vec<Vec<String>>) -> bool {
    let mut changed = false;
    for (program, tables) in PROGRAMS {
        let has_filter = |path| {
            let names = std::fs::read_to_string(path).unwrap_or_default();
            names.lines().any(|name| name == "filter")
        };
        if !tables.is_none_or(has_filter) {
            continue;
        }
        let Some(listing) = run(program, &["-S".to_owned(), CHAIN.to_owned()]) else { continue };
        for order in decide(&listing) {
            let done = run(program, &order).is_some();
            tracing::info!(
                program,
                order = order.join(" "),
                done,
                "network: ran iptables on the DOCKER-USER chain"
            );
            changed |= done;
        }
    }
    changed
}

/// Returns the program's output, or `None` if it is not installed or fails, usually because the
/// chain does not exist.
fn run(program: &str, arguments: &[String]) -> Option<String> {
    // Wait up to 5 seconds for the xtables lock.
    let output = command(program).args(["-w", "5"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
