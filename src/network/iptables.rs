//! ◇ Docker's iptables, asked to let the bridge through; [`docker_user`] says where and how.
//!
//! The program is used, not the kernel's interface: iptables refuses to work on a table with rules that it did not write
//! itself, and then Docker could not either. Whoever has the chain has the program.

use stead_sys::command::command;

use super::docker_user::{self, CHAIN};

/// Both makes may be in force at once, whichever `iptables` stands for today. Merely asking the older one loads its
/// tables into the kernel, so it is asked only where the kernel lists them already.
const PROGRAMS: [(&str, Option<&str>); 4] = [
    ("iptables-nft", None),
    ("ip6tables-nft", None),
    ("iptables-legacy", Some("/proc/thread-self/net/ip_tables_names")),
    ("ip6tables-legacy", Some("/proc/thread-self/net/ip6_tables_names")),
];

/// Lets the bridge through. Says whether anything was changed.
pub(crate) fn admit(bridge: &str) -> bool {
    change(|listing| docker_user::admit(listing, bridge))
}

/// Takes away what [`admit`] added.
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
                "network: Docker's chain for others"
            );
            changed |= done;
        }
    }
    changed
}

/// What the program printed; nothing when it is not there or refuses, most often because there is no such chain.
fn run(program: &str, arguments: &[String]) -> Option<String> {
    // Others may hold the lock of the tables for a moment.
    let output = command(program).args(["-w", "5"]).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}
