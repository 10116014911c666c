//! Planned departures of a node, which lose no acknowledged write.

use std::fs;
use std::time::{Duration, Instant};

use super::cluster::{Fault, NAMES, others};
use super::site::{Setup, Site, Standby, with_site};
use crate::lifecycle::departures::LONG_ABSENCE;
use crate::lifecycle::host::{STEAD, await_exit};
use crate::lifecycle::world::{items, throughout, until};

/// No periodic pass runs during a test, so only a handover can save the writes.
const RARELY_COPIED: Setup = Setup { is_split: true, copy_interval: "1h", ..Setup::PLAIN };

/// Calls `depart` for each host, first for one that runs the site. The first and the last are also
/// the leader.
fn each_node_in_turn(depart: fn(&Site<'_>, usize)) {
    with_site(RARELY_COPIED, |site| {
        let (cluster, mut remaining) = (site.cluster, vec![0, 1, 2]);
        site.await_service(&[0, 1, 2]);
        while !remaining.is_empty() {
            let source = site.await_copy(0, |it| cluster.runs_database(it.source)).source;
            let host = remaining.remove(remaining.iter().position(|it| *it == source).unwrap_or(0));
            cluster.make_leader(if remaining.len() == 1 { others(host)[0] } else { host });
            let (before, start) = (site.await_service(&[source]), Instant::now());
            println!("{} departs while {} runs the site", NAMES[host], NAMES[source]);
            depart(site, host);
            cluster.await_nodes();
            let after = site.await_service(&[0, 1, 2]);
            let writes = site.writes();
            let gaps =
                writes.windows(2).filter(|it| it[1].at > start).map(|it| it[1].at - it[0].at);
            println!("the longest outage was {:.1?}", gaps.max().unwrap());
            site.assert_no_loss(host);
            assert!(host == source || before.database == after.database, "the database restarted");
        }
    });
}

/// Waits until the other hosts run and serve the site.
#[track_caller]
fn await_handover(site: &Site<'_>, host: usize) {
    until(|| {
        let has_left = others(host).into_iter().any(|it| site.cluster.runs_database(it));
        has_left.then_some(()).ok_or_else(|| format!("the database stays on {}", NAMES[host]))
    });
    site.await_service(&others(host));
}

#[test]
fn each_node_reboots() {
    each_node_in_turn(|site, host| {
        site.cluster.shut_down(host);
        await_handover(site, host);
        site.cluster.repair(Fault::PowerCut, host);
    });
}

#[test]
fn each_node_is_drained() {
    each_node_in_turn(|site, host| {
        site.cluster.cli(host, "node drain -self -enable").unwrap();
        await_handover(site, host);
        // The failover locks the node until it has also released the old data.
        until(|| {
            let operations = site.cluster.get(host, "operations")?;
            operations.get(0).map_or(Ok(()), |it| Err(it.to_string()))
        });
        site.cluster.cli(host, "node drain -self -disable").unwrap();
    });
}

/// Upgrades to a copy of the binary, as the package's `postinst` does.
#[test]
fn each_node_is_upgraded() {
    each_node_in_turn(|site, host| {
        // The upgrade writes to /usr/bin, which is otherwise that of the test's machine.
        let script = format!(
            "mkdir /run/upper /run/work
             mount -t overlay -o lowerdir=/usr/bin,upperdir=/run/upper,workdir=/run/work bin /usr/bin
             [ -e {new} ] || cp {STEAD} {new}
             mount --bind {new} {STEAD}
             PATH=/run/bin:$PATH STEAD_UPGRADE_TIMEOUT=60 timeout 180 {STEAD} __upgrade >&2",
            new = site.cluster.dir.join("stead").display()
        );
        site.cluster.sh(host, &script);
    });
}

#[test]
fn each_agent_restarts_with_a_typo() {
    each_node_in_turn(|site, host| {
        let cluster = site.cluster;
        let file = cluster.host(host).on_disk("/etc/stead/typo.hcl");
        fs::write(&file, "log_level = \"info\n").unwrap();
        cluster.stop_agent(host);
        throughout(LONG_ABSENCE, || {
            cluster.host(host).start_agent();
            let root = cluster.host(host).inside("/");
            let pid = fs::read_to_string(root.join("run/agent.pid")).unwrap();
            await_exit(&root.join("proc").join(pid.trim()));
        });
        await_handover(site, host);
        fs::write(&file, "log_level = \"info\"\n").unwrap();
        cluster.host(host).start_agent();
    });
}

/// Calls `depart` for the source just after its standby has lost power, and boots the standby.
fn depart_without_standby(site: &Site<'_>, depart: impl FnOnce(usize)) -> Standby {
    let (cluster, copy) = (site.cluster, site.settle().0);
    let third = 3 - copy.source - copy.node;
    cluster.cli(third, "node eligibility -self -disable").unwrap();
    cluster.make_leader(third);
    // A rebooted host keeps this machine's uptime, so the leader must have stamped the copy.
    site.settle();
    cluster.inject(Fault::PowerCut, copy.node);
    site.await_service(&[copy.source]);
    depart(copy.source);
    cluster.repair(Fault::PowerCut, copy.node);
    until(|| cluster.get(copy.node, "nodes"));
    copy
}

#[test]
fn a_node_that_cannot_hand_over_is_waited_for() {
    with_site(Setup::PLAIN, |site| {
        let cluster = site.cluster;
        let copy = depart_without_standby(site, |source| cluster.shut_down(source));
        throughout(2 * super::NODE_LOSS_TIMEOUT, || {
            assert!(!cluster.runs_database(copy.node), "the database runs from an old copy");
        });
        cluster.repair(Fault::PowerCut, copy.source);
        site.settle();
        site.assert_no_loss(copy.source);
    });
}

#[test]
fn a_stopped_node_fails_over_after_the_configured_wait() {
    let wait = Duration::from_secs(70);
    with_site(Setup { failover_wait: Some(wait), ..Setup::PLAIN }, |site| {
        let (cluster, mut stopped) = (site.cluster, Instant::now());
        let copy = depart_without_standby(site, |source| {
            stopped = Instant::now();
            cluster.stop_agent(source);
            println!("the agent stopped in {:.1?}", stopped.elapsed());
        });
        // The last check may be a second late.
        throughout(wait.saturating_sub(stopped.elapsed() + Duration::from_secs(2)), || {
            assert!(!cluster.runs_database(copy.node), "failover after {:?}", stopped.elapsed());
        });
        await_handover(site, copy.source);
        println!("the site is back after {:.1?}", stopped.elapsed());
    });
}

#[test]
fn after_a_shrink_the_only_voter_keeps_its_job_without_an_agent() {
    with_site(Setup::PLAIN, |site| {
        let (cluster, (copy, database)) = (site.cluster, site.settle());
        cluster.cli(copy.source, "operator shrink -to 1").unwrap();
        cluster.stop_agent(copy.source);
        throughout(LONG_ABSENCE, || {
            assert!(cluster.runs_database(copy.source), "the database was stopped");
        });
        cluster.host(copy.source).start_agent();
        assert_eq!(site.settle().1, database, "the database restarted");
        assert_eq!(items(&cluster.get(copy.source, "failovers").unwrap()).count(), 0);
    });
}

#[test]
fn the_last_node_of_a_shutdown_is_waited_for() {
    with_site(Setup::PLAIN, |site| {
        let (cluster, copy) = (site.cluster, site.settle().0);
        let [first, second] = others(copy.source);
        for host in [first, second, copy.source] {
            cluster.stop_agent(host);
        }
        for host in [first, second] {
            cluster.host(host).start_agent();
        }
        throughout(Duration::from_secs(150), || {
            assert!(!cluster.runs_database(copy.node), "the database runs from an old copy");
        });
        assert!(cluster.cli(first, "job standby").unwrap_or_else(|text| text).contains("fenced"));
        cluster.host(copy.source).start_agent();
        site.settle();
        site.assert_no_loss(copy.source);
    });
}
