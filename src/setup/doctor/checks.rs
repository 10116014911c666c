//! ◆ From facts about a machine to findings, each with its cure.

use serde::Serialize;

/// How bad a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// As it should be.
    Good,
    /// Something works less well.
    Warning,
    /// Something does not work.
    Bad,
}

/// What was found about one thing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Finding {
    /// What was looked at.
    pub check: &'static str,
    /// How it is.
    pub state: State,
    /// In words.
    pub found: String,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cure: Option<String>,
}

/// Who has a port that the agent wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PortUse {
    /// Nobody.
    Free,
    /// An agent of ours.
    Own,
    /// Somebody else.
    Taken(String),
}

/// What is known of a machine. `None`: it could not be found out.
#[derive(Debug, Clone, Default)]
pub struct Facts {
    /// Whether the one who looked may see everything.
    pub is_root: bool,
    /// `uname -r`.
    pub kernel: String,
    /// Whether container images can be mounted.
    pub overlayfs: bool,
    /// What bridge mode needs and the kernel refuses, with its reason.
    pub refused: Vec<(String, String)>,
    /// Controllers of cgroups.
    pub controllers: Vec<String>,
    /// The agent's ports and who has them.
    pub ports: Vec<(u16, PortUse)>,
    /// How many files a running agent has open and may have, when hardly any are left.
    pub short_of_files: Option<(u64, u64)>,
    /// Whether the clock is kept right.
    pub synchronized: Option<bool>,
    /// How long the data directory's disk takes to make a small write safe, in milliseconds, at the median; or why it takes none.
    pub sync_ms: Option<Result<f64, String>>,
    /// Bytes that are free there, and all.
    pub space: Option<(u64, u64)>,
    /// The host's name servers, and whether they answer.
    pub resolvers: Vec<(String, bool)>,
    /// Other firewalls that are at work.
    pub firewalls: Vec<String>,
    /// What to do about them.
    pub firewall_advice: String,
    /// The configuration's warnings, or why the agent would not start with it.
    pub config: Option<Result<Vec<String>, String>>,
}

/// Linux with nftables tables that end with their owner, which names in tasks need.
const KERNEL: (u32, u32) = (5, 12);
const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Every change of a job or variable waits for the disk once.
const SLOW_SYNC_MS: f64 = 20.0;
const LITTLE_SPACE: u64 = 2 << 30;

/// What the facts mean, in the order in which they are best mended.
pub fn judge(facts: &Facts) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !facts.is_root {
        findings.push(bad("user", "not root".to_owned(), "run this as root, as the agent is"));
    }
    findings.push(kernel(&facts.kernel));
    findings.push(if facts.overlayfs {
        good("overlayfs", "there".to_owned())
    } else {
        bad("overlayfs", "the kernel has none: no container starts".to_owned(), "modprobe overlay")
    });
    findings.push(network(facts));
    findings.push(cgroups(&facts.controllers));
    findings.extend(facts.ports.iter().map(port));
    findings.extend(facts.short_of_files.map(|(count, most)| {
        let found = format!("the agent has {count} of {most} open: tasks and connections fail");
        let cure = "raise `LimitNOFILE` with `systemctl edit stead`, and restart it; tasks go on";
        bad("files", found, cure)
    }));
    findings.push(clock(facts.synchronized));
    findings.extend(facts.sync_ms.as_ref().map(disk));
    findings.extend(facts.space.map(space));
    findings.push(names(&facts.resolvers));
    if !facts.firewalls.is_empty() {
        let found =
            format!("{} is at work and may drop what tasks send", facts.firewalls.join(", "));
        findings.push(warning("firewall", found, &facts.firewall_advice));
    }
    findings.extend(facts.config.as_ref().map(config));
    findings
}

fn good(check: &'static str, found: String) -> Finding {
    Finding { check, state: State::Good, found, cure: None }
}

fn warning(check: &'static str, found: String, cure: &str) -> Finding {
    Finding { check, state: State::Warning, found, cure: Some(cure.to_owned()) }
}

fn bad(check: &'static str, found: String, cure: &str) -> Finding {
    Finding { check, state: State::Bad, found, cure: Some(cure.to_owned()) }
}

fn kernel(release: &str) -> Finding {
    let mut numbers = release.split(['.', '-']).map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) if (major, minor) < KERNEL => {
            let found = format!("Linux {release}: tasks find no services by name before 5.12");
            warning("kernel", found, "upgrade to a kernel of Debian 12 or Ubuntu 22.04, or newer")
        }
        _ => good("kernel", format!("Linux {release}")),
    }
}

fn network(facts: &Facts) -> Finding {
    if facts.refused.is_empty() {
        return good("network", "bridges and nftables work".to_owned());
    }
    let refused: Vec<String> =
        facts.refused.iter().map(|(name, reason)| format!("{name} ({reason})")).collect();
    let found = format!("the kernel refuses {}: jobs in bridge mode fail", refused.join(" and "));
    bad("network", found, "modprobe nf_tables bridge veth; inside a container or VPS, ask its host")
}

fn cgroups(controllers: &[String]) -> Finding {
    let has = |name: &&&str| controllers.iter().any(|controller| controller == **name);
    let missing: Vec<&str> = CONTROLLERS.iter().filter(|name| !has(name)).copied().collect();
    if missing.is_empty() {
        return good("cgroups", format!("limits work: {}", CONTROLLERS.join(", ")));
    }
    let found = format!("no {}: such limits of tasks do not hold", missing.join(", "));
    let cure = "add `cgroup_enable=memory` to the kernel's command line (a Raspberry Pi leaves it out), and reboot";
    warning("cgroups", found, cure)
}

fn port((number, used): &(u16, PortUse)) -> Finding {
    match used {
        PortUse::Free => good("port", format!("{number} is free")),
        PortUse::Own => good("port", format!("{number} is the agent's")),
        PortUse::Taken(who) => {
            let found = format!("{number} is taken by {who}: the agent cannot start");
            bad("port", found, "stop it, or give the agent another with `ports` in /etc/stead")
        }
    }
}

fn clock(synchronized: Option<bool>) -> Finding {
    match synchronized {
        Some(true) => good("clock", "kept right by the network".to_owned()),
        Some(false) => {
            let found = "nobody keeps it right: certificates and tokens may seem expired";
            warning("clock", found.to_owned(), "apt install systemd-timesyncd")
        }
        None => {
            let cure = "apt install systemd-timesyncd";
            warning("clock", "it is not known whether anybody keeps it right".to_owned(), cure)
        }
    }
}

fn names(resolvers: &[(String, bool)]) -> Finding {
    let cure = "write `nameserver <address>` of one that answers into /etc/resolv.conf";
    let all = resolvers.iter().map(|(server, _)| server.as_str()).collect::<Vec<_>>().join(", ");
    if resolvers.is_empty() {
        let found = "/etc/resolv.conf names no name server: no image can be pulled";
        return bad("names", found.to_owned(), cure);
    }
    match resolvers.iter().filter(|(_, answers)| !answers).count() {
        0 => good("names", format!("asked at {all}")),
        silent if silent == resolvers.len() => {
            bad("names", format!("nobody answers at {all}: no image can be pulled"), cure)
        }
        _ => warning("names", format!("not all answer of {all}: each question takes long"), cure),
    }
}

/// Tables of others that drop whatever they do not know of what crosses this machine, in a listing of chains by nft(8). With Docker's
/// there is a way.
pub fn dropping(listing: &str) -> Vec<String> {
    let tables = listing.split("\ntable ").map(|table| table.trim_start_matches("table "));
    let drops = |table: &&str| {
        let is_ours = table.split([' ', '\n']).nth(1).is_some_and(|name| name.contains("stead"));
        let has_policy = |line: &str| line.contains("hook forward") && line.contains("policy drop");
        !is_ours && !table.contains("chain DOCKER-USER") && table.lines().any(has_policy)
    };
    let name = |table: &str| table.split(" {").next().unwrap_or_default().to_owned();
    tables.filter(drops).map(|table| format!("table `{}` of nftables", name(table))).collect()
}

fn disk(write: &Result<f64, String>) -> Finding {
    let ms = match write {
        Ok(ms) => *ms,
        Err(why) => {
            let cure = "make room there, or mend the disk; `data_dir` in /etc/stead names another";
            return bad("disk", format!("the agent's data cannot be written: {why}"), cure);
        }
    };
    let found = format!("a write is safe after {ms:.1} ms");
    if ms <= SLOW_SYNC_MS {
        return good("disk", found);
    }
    let found = format!("{found}: each change of a job or variable waits that long");
    warning("disk", found, "put data_dir on an SSD; slow alone is never wrong")
}

fn space((free, all): (u64, u64)) -> Finding {
    #[expect(clippy::cast_precision_loss, reason = "one digit is shown")]
    let gib = |bytes: u64| format!("{:.1} GiB", bytes as f64 / f64::from(1 << 30));
    let found = format!("{} of {} free", gib(free), gib(all));
    if free >= LITTLE_SPACE {
        return good("space", found);
    }
    warning("space", found, "`stead system gc; stead image gc` frees what no job needs")
}

fn config(settled: &Result<Vec<String>, String>) -> Finding {
    match settled {
        Ok(warnings) if warnings.is_empty() => good("config", "in order".to_owned()),
        Ok(warnings) => warning(
            "config",
            warnings.join("; "),
            "the agent starts all the same: make what is missing, and take out what has no effect",
        ),
        Err(error) => bad("config", error.clone(), "mend it; the agent does not start with it"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fine() -> Facts {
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

    fn states(facts: &Facts) -> Vec<(&'static str, State)> {
        let findings = judge(facts).into_iter().filter(|finding| finding.state != State::Good);
        findings.map(|finding| (finding.check, finding.state)).collect()
    }

    #[test]
    fn a_machine_in_order_has_no_findings_but_good_ones() {
        assert_eq!(states(&fine()), []);
    }

    #[test]
    fn each_trouble_is_found_and_has_a_cure() {
        use State::{Bad, Warning};
        let troubled = Facts {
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
            states(&troubled),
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
        assert!(judge(&troubled).iter().all(|finding| finding.cure.is_some()));
        let silent = Facts {
            sync_ms: Some(Err("Read-only file system".to_owned())),
            resolvers: vec![("127.0.0.9".to_owned(), false)],
            ..fine()
        };
        assert_eq!(states(&silent), [("disk", Bad), ("names", Bad)]);
    }

    #[test]
    fn a_table_that_drops_what_crosses_the_machine_is_named() {
        let chain = |name: &str, policy: &str| {
            format!(
                "\tchain {name} {{\n\t\ttype filter hook forward priority filter; policy {policy};\n\t}}\n"
            )
        };
        let table = |name: &str, chains: &str| format!("table {name} {{\n{chains}}}\n");
        let docker = chain("FORWARD", "drop") + "\tchain DOCKER-USER {\n\t}\n";
        let listing = table("inet stead", &chain("forward", "drop"))
            + &table("ip filter", &docker)
            + &table("inet mine", &chain("f", "accept"));
        assert_eq!(dropping(&listing), [""; 0]);
        let listing = listing + &table("ip6 filter", &chain("FORWARD", "drop"));
        assert_eq!(dropping(&listing), ["table `ip6 filter` of nftables"]);
    }
}
