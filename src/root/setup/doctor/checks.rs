//! Turns facts about a host into findings, each with a suggested fix.
//! Pure: no I/O, clock or randomness.

use serde::Serialize;
use stead_model::fault;

/// Severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The check passed.
    Good,
    /// stead works, but with reduced function or performance.
    Warning,
    /// Some part of stead cannot work.
    Bad,
}

/// Result of one check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// Name of the check.
    pub check: &'static str,
    /// Severity of the result.
    pub state: Severity,
    /// Human-readable description of the result.
    pub found: String,
    /// Suggested fix. `None` if the check passed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cure: Option<String>,
}

/// Status of a port that the agent needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortUse {
    /// Not in use.
    Free,
    /// In use by a stead agent.
    Own,
    /// In use by the described process.
    Taken(String),
}

/// Facts about a host. `None` means that a fact could not be determined.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Whether the probe ran as root. Some facts need root.
    pub is_root: bool,
    /// Kernel release, as printed by `uname -r`.
    pub kernel: String,
    /// Whether overlayfs, which container images need, is available.
    pub overlayfs: bool,
    /// Kernel features that bridge networking needs but that failed, each with its error.
    pub refused: Vec<(String, String)>,
    /// Available cgroup controllers.
    pub controllers: Vec<String>,
    /// The agent's ports and their status.
    pub ports: Vec<(u16, PortUse)>,
    /// Open file count and limit of the running agent, if it is close to the limit.
    pub short_of_files: Option<(u64, u64)>,
    /// Whether the clock is synchronized by NTP.
    pub synchronized: Option<bool>,
    /// Median latency in milliseconds of a small synced write to the data directory, or the write
    /// error.
    pub sync_ms: Option<Result<f64, String>>,
    /// Free and total bytes of the data directory's filesystem.
    pub space: Option<(u64, u64)>,
    /// The host's DNS servers, and whether each responded.
    pub resolvers: Vec<(String, bool)>,
    /// Other active firewalls.
    pub firewalls: Vec<String>,
    /// Suggested fix for those firewalls.
    pub firewall_advice: String,
    /// The configuration's warnings, or the error that would stop the agent from starting.
    pub config: Option<Result<Vec<String>, String>>,
}

/// First Linux version with socket-owned nftables tables, which service DNS in tasks requires.
const MIN_KERNEL: (u32, u32) = (5, 12);
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Sync latency above which the disk is reported as slow. Every job or variable write waits for one
/// sync.
const SLOW_SYNC_MS: f64 = 20.0;
const MIN_FREE_BYTES: u64 = 2 << 30;

/// Evaluates the facts. Findings are in the order in which they should be fixed.
pub fn evaluate(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !facts.is_root {
        findings.push(bad(
            "user",
            "not running as root, so the test container and other checks were skipped",
            "run `sudo stead doctor`",
        ));
    }
    findings.push(kernel(&facts.kernel));
    findings.push(if facts.overlayfs {
        good("overlayfs", "available")
    } else {
        bad(
            "overlayfs",
            "not supported by the kernel, so containers cannot start",
            "run `modprobe overlay`; in a container, run it on the host",
        )
    });
    // Only root can probe the network features.
    findings.extend((facts.is_root || !facts.refused.is_empty()).then(|| network(facts)));
    findings.push(cgroups(&facts.controllers));
    findings.extend(facts.ports.iter().map(|(number, used)| port(*number, used)));
    findings.extend(facts.short_of_files.map(|(count, limit)| {
        let found = format!("the agent has {count} of {limit} file descriptors open, so new tasks and connections \
         may fail");
        let hint = "raise `LimitNOFILE` with `systemctl edit stead` and restart the agent; tasks keep \
         running";
        bad("files", found, hint)
    }));
    findings.push(clock(facts.synchronized));
    findings.extend(facts.sync_ms.as_ref().map(disk));
    findings.extend(facts.space.map(|(free, total)| space(free, total)));
    findings.push(dns(&facts.resolvers));
    if !facts.firewalls.is_empty() {
        let found =
            format!("{} is active and may drop traffic from tasks", facts.firewalls.join(", "));
        findings.push(warning("firewall", found, &facts.firewall_advice));
    }
    findings.extend(facts.config.as_ref().map(config));
    findings
}

pub(super) fn good(check: &'static str, found: impl Into<String>) -> Finding {
    Finding { check, state: Severity::Good, found: found.into(), cure: None }
}

pub(super) fn warning(check: &'static str, found: impl Into<String>, hint: &str) -> Finding {
    Finding { check, state: Severity::Warning, found: found.into(), cure: Some(hint.to_owned()) }
}

pub(super) fn bad(check: &'static str, found: impl Into<String>, hint: &str) -> Finding {
    Finding { state: Severity::Bad, ..warning(check, found, hint) }
}

fn kernel(release: &str) -> Finding {
    let mut numbers = release.split(['.', '-']).map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) < MIN_KERNEL => {
            let found = format!(
                "Linux {release} is older than 5.12, so tasks cannot resolve services by DNS name"
            );
            warning(
                "kernel",
                found,
                "upgrade to Linux 5.12 or later, as in Debian 12 or Ubuntu 22.04",
            )
        }
        _ => good("kernel", format!("Linux {release}")),
    }
}

fn network(facts: &Facts) -> Finding {
    if facts.refused.is_empty() {
        return good("network", "bridges and nftables are available");
    }
    let refused: Vec<String> =
        facts.refused.iter().map(|(name, reason)| format!("{name} ({reason})")).collect();
    let found = format!("cannot use {}, so jobs in bridge mode will fail", refused.join(" and "));
    bad(
        "network",
        found,
        "run `modprobe -a nf_tables bridge veth`; in a container or VPS, the host must provide \
     these modules",
    )
}

fn cgroups(controllers: &[String]) -> Finding {
    let has = |name: &&&str| controllers.iter().any(|controller| controller == **name);
    let missing: Vec<&str> = CONTROLLERS.iter().filter(|name| !has(name)).copied().collect();
    if missing.is_empty() {
        return good("cgroups", format!("controllers available: {}", CONTROLLERS.join(", ")));
    }
    let found = format!(
        "missing controllers: {}; the corresponding task limits are not enforced",
        missing.join(", ")
    );
    let hint = "add `cgroup_enable=memory` to the kernel command line and reboot (Raspberry Pi \
        OS omits it); in a container, its host must delegate them";
    warning("cgroups", found, hint)
}

fn port(number: u16, used: &PortUse) -> Finding {
    match used {
        PortUse::Free => good("port", format!("{number} is free")),
        PortUse::Own => good("port", format!("{number} is in use by the stead agent")),
        PortUse::Taken(owner) => {
            let found = format!("{number} is in use by {owner}, so the agent cannot start");
            bad(
                "port",
                found,
                "stop that process, or choose another port in the `ports` block in /etc/stead",
            )
        }
    }
}

fn clock(synchronized: Option<bool>) -> Finding {
    let found = match synchronized {
        Some(true) => return good("clock", "synchronized by NTP"),
        Some(false) => "not synchronized, so certificates and tokens may be rejected as expired",
        None => "synchronization status unknown: `timedatectl` did not report it",
    };
    warning("clock", found, "enable NTP, for example with `apt install systemd-timesyncd`")
}

fn dns(resolvers: &[(String, bool)]) -> Finding {
    let hint = "add a working DNS server to /etc/resolv.conf as `nameserver <address>`";
    let all = resolvers.iter().map(|(server, _)| server.as_str()).collect::<Vec<_>>().join(", ");
    if resolvers.is_empty() {
        let found = "/etc/resolv.conf lists no DNS server, so images cannot be pulled";
        return bad("names", found, hint);
    }
    match resolvers.iter().filter(|(_, responds)| !responds).count() {
        0 => good("names", format!("DNS servers responding: {all}")),
        unresponsive if unresponsive == resolvers.len() => bad(
            "names",
            format!("no DNS server responds ({all}), so images cannot be pulled"),
            hint,
        ),
        _ => warning(
            "names",
            format!("some DNS servers do not respond (configured: {all}), so lookups may be slow"),
            hint,
        ),
    }
}

/// Returns the third-party tables in `nft list chains` output whose forward chain has a drop
/// policy. Docker's table is excluded, because stead can add rules to its `DOCKER-USER` chain.
pub fn tables_dropping_forwarded(listing: &str) -> Vec<String> {
    let tables = listing.split("\ntable ").map(|table| table.trim_start_matches("table "));
    let drops = |table: &&str| {
        let is_ours = table.split([' ', '\n']).nth(1).is_some_and(|name| name.contains("stead"));
        let has_policy = |line: &str| line.contains("hook forward") && line.contains("policy drop");
        !is_ours && !table.contains("chain DOCKER-USER") && table.lines().any(has_policy)
    };
    let name = |table: &str| table.split(" {").next().unwrap_or_default().to_owned();
    tables.filter(drops).map(|table| format!("nftables table `{}`", name(table))).collect()
}

fn disk(write: &Result<f64, String>) -> Finding {
    let ms = match write {
        Ok(ms) => *ms,
        Err(error) => {
            let hint = "free up space or repair the filesystem, or set `data_dir` in /etc/stead to \
             another disk";
            return bad("disk", format!("the data directory is not writable: {error}"), hint);
        }
    };
    let found = format!("median sync latency is {ms:.1} ms");
    if ms <= SLOW_SYNC_MS {
        return good("disk", found);
    }
    let found = format!("{found}, which delays every job and variable write");
    warning("disk", found, "move `data_dir` to an SSD; a slow disk affects speed, not correctness")
}

fn space(free: u64, total: u64) -> Finding {
    #[expect(clippy::cast_precision_loss, reason = "only one decimal is displayed")]
    let gib = |bytes: u64| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30));
    let found = format!("{} of {} free", gib(free), gib(total));
    let is_full = fault::is_disk_full(total.saturating_sub(free), free, fault::FULL_PERCENT);
    if free >= MIN_FREE_BYTES && !is_full {
        return good("space", found);
    }
    warning("space", found, "free up space with `stead system gc` and `stead image gc`")
}

fn config(result: &Result<Vec<String>, String>) -> Finding {
    match result {
        Ok(warnings) if warnings.is_empty() => good("config", "valid"),
        Ok(warnings) => warning(
            "config",
            warnings.join("; "),
            "the agent can still start; follow the hints above, create any missing paths and \
             remove settings that have no effect",
        ),
        Err(error) => {
            bad("config", error.clone(), "fix the configuration; the agent cannot start with it")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy_host() -> Facts {
        Facts {
            is_root: true,
            kernel: "6.1.0-13-cloud-amd64".to_owned(),
            overlayfs: true,
            controllers: ["cpuset", "cpu", "io", "memory", "pids"].map(str::to_owned).to_vec(),
            ports: vec![(4646, PortUse::Free), (4647, PortUse::Own)],
            synchronized: Some(true),
            sync_ms: Some(Ok(0.4)),
            space: Some((50 << 30, 100 << 30)),
            resolvers: vec![("1.1.1.1".to_owned(), true)],
            config: Some(Ok(Vec::new())),
            ..Facts::default()
        }
    }

    fn states(facts: &Facts) -> Vec<(&'static str, Severity)> {
        let findings =
            evaluate(facts).into_iter().filter(|finding| finding.state != Severity::Good);
        findings.map(|finding| (finding.check, finding.state)).collect()
    }

    #[test]
    fn a_healthy_host_passes_every_check() {
        assert_eq!(states(&healthy_host()), []);
    }

    #[test]
    fn each_problem_is_reported_with_a_hint() {
        use Severity::{Bad, Warning};
        let broken = Facts {
            is_root: false,
            kernel: "5.10.0".to_owned(),
            overlayfs: false,
            refused: vec![("nftables".to_owned(), "Operation not permitted".to_owned())],
            controllers: vec!["cpu".to_owned(), "pids".to_owned()],
            ports: vec![(4646, PortUse::Taken("nomad (pid 7)".to_owned()))],
            short_of_files: Some((1020, 1024)),
            synchronized: None,
            sync_ms: Some(Ok(35.0)),
            space: Some((1 << 30, 100 << 30)),
            resolvers: Vec::new(),
            firewalls: vec!["ufw".to_owned()],
            firewall_advice: "ufw route allow …".to_owned(),
            config: Some(Err("stead.hcl:3:1: unknown key".to_owned())),
        };
        assert_eq!(
            states(&broken),
            [
                ("user", Bad),
                ("kernel", Warning),
                ("overlayfs", Bad),
                ("network", Bad),
                ("cgroups", Warning),
                ("port", Bad),
                ("files", Bad),
                ("clock", Warning),
                ("disk", Warning),
                ("space", Warning),
                ("names", Bad),
                ("firewall", Warning),
                ("config", Bad),
            ]
        );
        assert!(evaluate(&broken).iter().all(|finding| finding.cure.is_some()));
        let unresponsive = Facts {
            sync_ms: Some(Err("Read-only file system".to_owned())),
            resolvers: vec![("127.0.0.9".to_owned(), false)],
            ..healthy_host()
        };
        assert_eq!(states(&unresponsive), [("disk", Bad), ("names", Bad)]);
    }

    #[test]
    fn tables_with_a_forward_drop_policy_are_reported() {
        let chain = |name: &str, policy: &str| {
            format!(
                "\tchain {name} {{\n\
                 \t\ttype filter hook forward priority filter; policy {policy};\n\
                 \t}}\n"
            )
        };
        let table = |name: &str, chains: &str| format!("table {name} {{\n{chains}}}\n");
        let docker = chain("FORWARD", "drop") + "\tchain DOCKER-USER {\n\t}\n";
        let listing = table("inet stead", &chain("forward", "drop"))
            + &table("ip filter", &docker)
            + &table("inet mine", &chain("f", "accept"));
        assert_eq!(tables_dropping_forwarded(&listing), [""; 0]);
        let listing = listing + &table("ip6 filter", &chain("FORWARD", "drop"));
        assert_eq!(tables_dropping_forwarded(&listing), ["nftables table `ip6 filter`"]);
    }
}
