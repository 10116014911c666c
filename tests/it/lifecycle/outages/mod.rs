//! Three nodes serve an HTTPS site that writes to `postgres` and has automatic failover. Each test
//! fails if two hosts ever run the database at once.

mod cluster;
mod departures;
mod disks;
mod site;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use stead_testkit::lab::eventually;

use self::cluster::{Fault, NAMES, others};
use self::site::{Setup, Site, with_site};
use super::world::{items, until};

/// The default `min_heartbeat_ttl` plus `heartbeat_grace`.
const NODE_LOSS_TIMEOUT: Duration = Duration::from_secs(20);
/// Time after a node's last renewal at which another node may start its jobs.
const FENCE_WAIT: Duration = Duration::from_secs(26);

/// Breaks each host while it runs the site. The first and the last are also the leader.
fn each_node_in_turn(fault: Fault) {
    with_site(Setup::PLAIN, |site| {
        let mut remaining = BTreeSet::from([0, 1, 2]);
        while let Some(first) = remaining.first().copied() {
            let mut victim = site.settle().0.source;
            if !remaining.contains(&victim) {
                victim = first;
                site.cluster.cli(0, &format!("job move site {}", NAMES[victim])).unwrap();
            }
            remaining.remove(&victim);
            site.cluster.make_leader(if remaining.len() == 1 { others(victim)[0] } else { victim });
            survive(site, fault, victim);
        }
    });
}

fn survive(site: &Site<'_>, fault: Fault, victim: usize) {
    let mut expected = site.stored(victim);
    let (copy, old) = site.settle();
    assert_eq!(copy.source, victim);
    let start = Instant::now();
    site.cluster.inject(fault, victim);
    let [first, second] =
        others(victim).map(|host| site.await_write(host, |it| it.at > start && it.database != old));
    let (outage, start_time) = (first.at.max(second.at).duration_since(start), site.start_time());
    println!(
        "{fault:?} of {}: back after {outage:.1?}; first start {start_time:.1?}",
        NAMES[victim]
    );
    assert!(outage <= 2 * NODE_LOSS_TIMEOUT + start_time);
    assert!(site.cluster.runs_database(copy.node));

    site.cluster.repair(fault, victim);
    eventually("the old node is the standby", || (site.settle().0.node == victim).then_some(()));
    assert_eq!(site.settle().1, first.database, "the old node's return restarted the database");
    for write in site.writes() {
        assert!(write.database != old || write.at < first.at.min(second.at), "{write:?}");
        if write.database == first.database || (write.database == old && write.at <= copy.taken) {
            expected.insert(write.id);
        }
    }
    assert_eq!(&expected - &site.stored(victim), BTreeSet::new(), "writes are lost");
}

#[test]
fn each_node_loses_power() {
    each_node_in_turn(Fault::PowerCut);
}

#[test]
fn each_node_is_partitioned() {
    each_node_in_turn(Fault::Partition);
}

#[test]
fn each_agent_is_frozen() {
    each_node_in_turn(Fault::FrozenAgent);
}

#[test]
fn a_restart_an_election_and_a_lost_standby_stop_nothing() {
    with_site(Setup::PLAIN, |site| {
        let (cluster, (copy, database)) = (site.cluster, site.settle());
        cluster.make_leader(copy.source);
        cluster.host(copy.source).kill_agent();
        site.settle();
        cluster.make_leader(copy.node);
        cluster.inject(Fault::PowerCut, copy.node);
        let end = Instant::now() + 2 * NODE_LOSS_TIMEOUT;
        for host in others(copy.node) {
            assert_eq!(site.await_write(host, |it| it.at > end).database, database);
        }

        cluster.cli(copy.source, "compose down").unwrap();
        eventually("the watchdogs exit", || {
            cluster.processes(copy.source, "fence-watchdog").is_empty().then_some(())
        });
    });
}

/// Takes the quorum away from the source, so that it is fenced and no failover can happen.
fn without_quorum(site: &Site<'_>, source: usize, meanwhile: impl FnOnce()) {
    for host in others(source) {
        site.cluster.inject(Fault::FrozenAgent, host);
    }
    meanwhile();
    for host in others(source) {
        site.cluster.repair(Fault::FrozenAgent, host);
    }
    assert_eq!(site.settle().0.source, source);
    site.assert_no_loss(source);
    assert_eq!(items(&site.cluster.get(source, "failovers").unwrap()).count(), 0);
}

#[test]
fn fenced_tasks_start_again_when_the_lease_returns() {
    with_site(Setup::PLAIN, |site| {
        let (cluster, source) = (site.cluster, site.settle().0.source);
        let await_kill = || {
            let start = Instant::now();
            eventually("the database is killed", || (!cluster.runs_database(source)).then_some(()));
            assert!(start.elapsed() < FENCE_WAIT);
            start
        };
        let stays_down = |until: Instant| {
            eventually("the time has passed", || {
                assert!(!cluster.runs_database(source), "the database runs without a lease");
                (Instant::now() > until).then_some(())
            });
        };
        cluster.make_leader(source);
        without_quorum(site, source, || stays_down(await_kill() + FENCE_WAIT));

        // Replaced watchdogs kill a frozen task without the agent.
        let old = cluster.processes(source, "fence-watchdog");
        cluster.sh(source, &format!("kill -9 {}", old.join(" ")));
        eventually("both watchdogs are replaced", || {
            let all = cluster.processes(source, "fence-watchdog");
            (all.iter().filter(|pid| !old.contains(pid)).count() == 2).then_some(())
        });
        cluster.cli(source, "compose pause db").unwrap();
        without_quorum(site, source, || {
            cluster.signal_agent(source, "KILL");
            await_kill();
            cluster.host(source).reboot();
        });

        // The lease from before a reboot is void, although its deadline has not passed.
        without_quorum(site, source, || {
            cluster.host(source).reboot();
            stays_down(Instant::now() + NODE_LOSS_TIMEOUT);
        });
    });
}

#[test]
fn the_shim_or_the_watchdog_alone_enforces_the_deadline() {
    with_site(Setup::PLAIN, |site| {
        let (cluster, source) = (site.cluster, site.settle().0.source);
        for name in ["fence-watchdog", "stead-shim"] {
            without_quorum(site, source, || {
                let start = Instant::now();
                cluster.signal_agent(source, "STOP");
                let pids = cluster.processes(source, name).join(" ");
                // The shim of a health check may have exited.
                cluster.sh(source, &format!("kill -9 {pids} || true"));
                assert!(!pids.is_empty() && cluster.runs_database(source));
                eventually("the database is killed", || {
                    (!cluster.runs_database(source)).then_some(())
                });
                assert!(start.elapsed() < FENCE_WAIT, "without {name}");
                cluster.signal_agent(source, "CONT");
            });
        }
    });
}

#[test]
fn a_job_without_quorum_is_reported_as_fenced() {
    with_site(Setup::PLAIN, |site| {
        let (cluster, source) = (site.cluster, site.settle().0.source);
        let receiver = cluster.add_webhook();
        let is_fenced = |text: &str| text.to_lowercase().contains("fenced");
        let await_reports = |expected: bool| {
            for command in ["compose ps", "doctor"] {
                until(|| {
                    let (Ok(text) | Err(text)) = cluster.cli(source, command);
                    if is_fenced(&text) == expected {
                        Ok(())
                    } else {
                        Err(format!("{command}: {text}"))
                    }
                });
            }
        };
        cluster.make_leader(source);
        without_quorum(site, source, || {
            eventually("the database is killed", || (!cluster.runs_database(source)).then_some(()));
            await_reports(true);
            let alert = receiver.wait_for("quorum-lost", "firing").to_string();
            assert!(is_fenced(&alert) && alert.contains("site"), "{alert}");
        });
        await_reports(false);
    });
}
