//! Finds the options of a container that reach the host but needed no permission in 0.1.0. They
//! need `allow_privileged` if the safe defaults apply.

use super::devices;
use super::plan::{ContainerPlan, Network};
use crate::cgroup::devices::Kind;
use crate::context::TaskContext;

/// Describes the first such option, if any. Reads the host's `/dev` only if the plan has devices.
pub(crate) fn find(plan: &ContainerPlan, context: &TaskContext) -> Option<String> {
    if let Some(name) = host_sysctl(plan, context.netns.is_some()) {
        return Some(format!("sysctl {name} on the host's network"));
    }
    if plan.devices.is_empty() {
        return None;
    }
    // The shim reports a device that cannot be resolved.
    let nodes = devices::planned(plan, context).ok()?;
    let mut nodes = nodes.iter().filter(|node| node.kind == Kind::Char);
    let node = nodes.find(|node| is_sensitive(node.major, node.minor))?;
    Some(format!("device {}", node.path.display()))
}

/// Returns a sysctl that would be written to the host's `/proc/sys/net`.
fn host_sysctl(plan: &ContainerPlan, has_group_network: bool) -> Option<&String> {
    let is_host = match plan.network {
        Network::Host => true,
        Network::Group => !has_group_network,
        Network::None => false,
    };
    plan.sysctl.keys().find(|name| is_host && name.starts_with("net."))
}

/// Whether a character device exposes the sessions of the host's users or its memory. The numbers
/// are fixed; see the kernel's `devices.txt`.
fn is_sensitive(major: u32, minor: u32) -> bool {
    // Virtual terminals, the console, screen contents, pseudo-terminals, the hibernation image and
    // model-specific registers. Serial ports start at 4:64.
    matches!((major, minor), (4, 0..64) | (5, 1) | (7 | 136..=143 | 202, _) | (10, 231))
}

#[cfg(test)]
mod tests {
    use super::super::plan::Root;
    use super::*;

    #[test]
    fn network_sysctls_reach_the_host_without_a_namespace() {
        let reaches = |name: &str, network, has_group_network| {
            let sysctl = [(name.to_owned(), "1".to_owned())].into();
            let plan = ContainerPlan { network, sysctl, ..ContainerPlan::with_root(Root::Image) };
            host_sysctl(&plan, has_group_network).is_some()
        };
        let name = "net.ipv4.ip_forward";
        assert!(reaches(name, Network::Host, true) && reaches(name, Network::Group, false));
        assert!(!reaches(name, Network::Group, true) && !reaches(name, Network::None, false));
        assert!(!reaches("kernel.shmmax", Network::Host, false));
    }

    #[test]
    fn terminals_are_sensitive_but_serial_ports_and_tun_are_not() {
        assert!(is_sensitive(4, 1) && is_sensitive(136, 0));
        assert!(!is_sensitive(4, 64) && !is_sensitive(188, 0) && !is_sensitive(10, 200));
    }
}
