//! The arguments of the `doctor` command.

use std::path::PathBuf;

/// Check this host for problems that affect stead
///
/// Checks the kernel, cgroups, ports, clock, disk, DNS, firewall, service and agent configuration,
/// starts a test container, lists the ports that the internet can reach, and suggests a fix for
/// each problem. If the agent is running, also checks the cluster's backups, image updates and
/// alerts, and lists what each app could reach if it were taken over. Run it as root, or as the
/// admin user while the agent is running. Exits with 1 if any check reports an error; warnings do
/// not affect the exit code.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print the findings as JSON
    #[arg(long)]
    pub json: bool,
    /// Agent configuration file or directory to check [default: /etc/stead]
    #[arg(long, value_name = "PATH")]
    pub config: Option<PathBuf>,
}
