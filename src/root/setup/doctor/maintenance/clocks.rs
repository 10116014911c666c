//! Findings about the clocks of the cluster's hosts.

use super::{Finding, warning};

pub(super) const CHECK: &str = "cluster clocks";
const HINT: &str =
    "on that host, run `timedatectl set-ntp true` and `timedatectl set-local-rtc false`";

pub(super) fn findings(faults: &[String]) -> Vec<Finding> {
    faults.iter().map(|fault| warning(CHECK, fault.as_str(), HINT)).collect()
}
