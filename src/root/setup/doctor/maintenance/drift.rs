//! Findings about changes to the host's network that the agent cannot repair for good.

use super::{Finding, warning};

pub(super) const CHECK: &str = "host network";
const HINT: &str = "change the program that causes it, such as a firewall, VPN, network manager or \
                    file in /etc/sysctl.d; `ip monitor` and `nft monitor` show its changes";

pub(super) fn findings(faults: &[String]) -> Vec<Finding> {
    faults.iter().map(|fault| warning(CHECK, fault.as_str(), HINT)).collect()
}
