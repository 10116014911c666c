//! Findings about servers that are down, and failovers that have lost writes.
//!
//! Pure: no I/O, clock or randomness.

use stead_view::{ClusterHealth, Failover, Move};

use super::{Finding, age, names, warning};

pub(super) const SERVERS: &str = "servers";
pub(super) const FAILOVER: &str = "failover";
const SECOND: i64 = 1_000_000_000;
/// Time for which a failover is reported, unless it still waits for a node.
const RECENT: i64 = 24 * 3600 * SECOND;

pub(super) fn of_servers(health: &ClusterHealth) -> Vec<Finding> {
    let silent = health.servers.iter().filter(|it| !it.leader && it.serf_status == "failed");
    let Some(silent) = names(silent.map(|it| it.name.clone())) else { return Vec::new() };
    let hint = "check that the host is up and its agent is running; see `stead server members`";
    vec![warning(SERVERS, format!("the leader has no contact with {silent}"), hint)]
}

pub(super) fn of_failovers(all: &[Failover], now: i64) -> Vec<Finding> {
    let mut findings = Vec::new();
    for failover in all.iter().filter(|it| !it.lossless) {
        let Failover { status, from, to, phase, .. } = failover;
        let started = failover.started.saturating_mul(SECOND);
        let has_switched = [Move::SUCCEEDED, Move::UNHEALTHY].contains(&status.as_str());
        if has_switched && (!phase.is_empty() || now.saturating_sub(started) < RECENT) {
            let found = format!(
                "`{}` failed over to {to} {} ago, and lost up to {} s of writes",
                failover.jobs.join("`, `"),
                age(started, now),
                failover.lost_millis.div_ceil(1000)
            );
            let hint =
                format!("once {from} is up, `stead trash list` shows its data with those writes");
            findings.push(warning(FAILOVER, found, &hint));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use stead_view::ServerHealth;

    use super::super::lines;
    use super::*;

    #[test]
    fn a_silent_server_is_named() {
        let servers = [("a", "alive"), ("b", "failed")].map(|(name, status)| ServerHealth {
            name: name.into(),
            serf_status: status.into(),
            ..ServerHealth::default()
        });
        let health = ClusterHealth { servers: servers.into(), ..ClusterHealth::default() };
        assert_eq!(lines(&of_servers(&health)), ["Warning: the leader has no contact with b"]);
    }

    #[test]
    fn lost_writes_are_reported_for_a_day_or_until_the_node_returns() {
        let mut all = [false, true].map(|lossless| Failover {
            status: Move::SUCCEEDED.into(),
            jobs: vec!["db".into()],
            to: "b".into(),
            lost_millis: 4001,
            lossless,
            ..Failover::default()
        });
        let expected = ["Warning: `db` failed over to b 1 min ago, and lost up to 5 s of writes"];
        assert_eq!(lines(&of_failovers(&all, 60 * SECOND)), expected);
        assert!(of_failovers(&all, RECENT).is_empty());
        all[0].phase = "waiting for a to return".into();
        assert_eq!(of_failovers(&all, RECENT).len(), 1);
    }
}
