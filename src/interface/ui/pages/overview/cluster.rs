//! The overview's view of the nodes and servers: their usage and their problems.

use std::time::Duration;

use axum::http::StatusCode;
use maud::{Markup, html};
use stead_api_client::v1;
use stead_model::fault;
use stead_view::status::{Eligibility, MemberStatus, NodeStatus};
use stead_view::{ClusterHealth, NodeStub};

use crate::context::Context;
use crate::error::Result;
use crate::graph::{self, Recent, Trend, Trends};
use crate::html::{Icon, Tone, format, meter};
use crate::pages::jobs::problem::{Problem, Remedy};
use crate::pages::jobs::report::Assessed;
use crate::{api, link};

/// Maximum number of nodes whose usage is read.
const MAX_NODES: usize = 32;
/// Time within which a node without a history must report its current usage.
const STATS_TIMEOUT: Duration = Duration::from_secs(1);
/// Usage from which a nearly full disk is an error.
const DISK_ERROR: f64 = 0.95;
/// Usage from which memory is a warning, and from which it is an error.
const MEMORY_THRESHOLDS: [f64; 2] = [0.9, 0.97];

/// A problem with the ID of its element and the name of its node or server.
type Finding = (String, Markup, Problem);

#[derive(Debug, Default)]
pub(super) struct Cluster {
    /// `None` if the token may not read nodes.
    nodes: Option<Vec<NodeStub>>,
    /// By position in `nodes`.
    usage: Vec<(usize, Trends)>,
    servers: Option<ClusterHealth>,
    pub(super) recent: Recent,
}

impl Cluster {
    pub(super) async fn read(cx: &Context, jobs: &[Assessed]) -> Result<Self> {
        let nodes = cx.api.optional(v1::nodes()).await?;
        let ready: Vec<(usize, &NodeStub)> = (nodes.iter().flatten().enumerate())
            .filter(|(_, node)| node.status() == NodeStatus::Ready)
            .take(MAX_NODES)
            .collect();
        let mut ids: Vec<&str> = ready.iter().map(|(_, node)| node.id.as_str()).collect();
        if nodes.is_none() {
            ids.extend(jobs.iter().flat_map(|one| &one.job.node_ids).map(String::as_str));
            ids.sort_unstable();
            ids.dedup();
            ids.truncate(MAX_NODES);
        }
        let (recent, servers) = futures::join!(graph::recent(cx, &ids), servers(cx));
        let mut requests = Vec::new();
        for (position, node) in ready {
            requests.push(usage(cx, &recent, position, &node.id));
        }
        let usage = futures::future::join_all(requests).await.into_iter().flatten().collect();
        Ok(Self { nodes, usage, servers, recent })
    }

    pub(super) fn problems(&self) -> Vec<Finding> {
        let mut findings: Vec<Finding> = self.servers.iter().flat_map(of_servers).collect();
        let Some(nodes) = &self.nodes else { return findings };
        if nodes.is_empty() {
            let problem = Problem::new(
                Tone::Bad,
                "No nodes",
                "has no node",
                "Apps run on agents that are clients.",
            );
            let problem = problem.remedy(Remedy::link(Icon::NODES, "Add a node", "/ui/nodes/add"));
            findings.push(("problem-nodes".to_owned(), html! { "The cluster" }, problem));
        }
        for (position, node) in nodes.iter().enumerate() {
            let usage = self.usage.iter().find(|(at, _)| *at == position).map(|(_, usage)| usage);
            let url = link::node(&node.id);
            let subject = html! { "Node " a href=(url) { (format::truncate(&node.name, 80)) } };
            for problem in of_status(node).into_iter().chain(usage.into_iter().flat_map(of_usage)) {
                let id = format!("problem-{}-{}", node.id, problem.label.to_lowercase());
                let problem = problem.remedy(Remedy::link(Icon::NODES, "Open node", &url));
                findings.push((id, subject.clone(), problem));
            }
        }
        findings
    }

    /// Whether [`Self::problems`] has the problem of the alert with this subject.
    pub(super) fn reports(&self, subject: &str) -> bool {
        let nodes = self.nodes.as_deref().unwrap_or_default();
        if let Some(name) = subject.strip_prefix("node ") {
            let is_lost =
                |it: &NodeStub| matches!(it.status(), NodeStatus::Down | NodeStatus::Disconnected);
            let mut servers = self.servers.iter().flat_map(|it| &it.servers);
            return nodes.iter().any(|it| it.name == name && is_lost(it))
                || servers.any(|it| {
                    !it.healthy && format!("{}.", it.name).starts_with(&format!("{name}."))
                });
        }
        let full = self.usage.iter().filter(|(_, usage)| is_full(&usage.disk));
        full.filter_map(|(at, _)| nodes.get(*at))
            .any(|it| subject.starts_with(&format!("disk {}:", it.name)))
    }

    /// Returns the total CPU, memory and disk usage, and the state of the nodes.
    pub(super) fn figures(&self) -> Markup {
        let Some(nodes) = self.nodes.as_ref().filter(|nodes| !nodes.is_empty()) else {
            return Markup::default();
        };
        let total = |part: fn(&Trends) -> &Trend| sum(self.usage.iter().map(|(_, it)| part(it)));
        let ready = nodes.iter().filter(|node| node.status() == NodeStatus::Ready).count();
        let url =
            if let [only] = &nodes[..] { link::node(&only.id) } else { "/ui/nodes".to_owned() };
        html! {
            #cluster.stats {
                (figure("CPU", &total(|it| &it.cpu), graph::cpu))
                (figure("Memory", &total(|it| &it.memory), graph::bytes))
                (figure("Disk", &total(|it| &it.disk), graph::bytes))
                .stat.overview-stat {
                    p.label { "Nodes" }
                    p.value { (ready) small { " of " (nodes.len()) " ready" } }
                    .detail {
                        .overview-nodes aria-hidden="true" {
                            @for node in nodes.iter().take(MAX_NODES) {
                                span class=(of_status(node).map_or(Tone::Good, |it| it.tone).class()) {}
                            }
                        }
                        .subtitle.truncate {
                            span {
                                a href=(url) {
                                    @if let [only] = &nodes[..] { (format::truncate(&only.name, 60)) } @else { "All nodes" }
                                }
                            }
                            @if let Some(servers) = &self.servers { span { (redundancy(servers)) } }
                        }
                    }
                }
            }
        }
    }
}

fn redundancy(servers: &ClusterHealth) -> String {
    let voters = format::count(servers.voters.len(), "server");
    match servers.failure_tolerance {
        ..=0 => voters,
        tolerance => format!("{voters}, {tolerance} may fail"),
    }
}

fn figure(label: &str, trend: &Trend, text: fn(f64) -> String) -> Markup {
    html! {
        .stat.overview-stat {
            p.label { (label) }
            @if let (Some(ratio), Some(latest), Some(limit)) = (trend.ratio(), trend.latest, trend.limit) {
                .overview-figure {
                    p.value { (format::percent(ratio.min(1.0))) }
                    @if trend.points.iter().flatten().count() > 1 { (graph::sparkline(label, trend)) }
                }
                .detail { (meter(label, ratio)) span { (text(latest)) " of " (text(limit)) } }
            } @else {
                p.value { (format::none()) }
                .detail { "No node has reported" }
            }
        }
    }
}

fn sum<'a>(trends: impl Iterator<Item = &'a Trend>) -> Trend {
    let add =
        |one: Option<f64>, other: Option<f64>| one.into_iter().chain(other).reduce(|a, b| a + b);
    trends.fold(Trend::default(), |mut total, trend| {
        (total.latest, total.limit) =
            (add(total.latest, trend.latest), add(total.limit, trend.limit));
        total.points.resize(total.points.len().max(trend.points.len()), None);
        for (sum, point) in total.points.iter_mut().zip(&trend.points) {
            *sum = add(*sum, *point);
        }
        total
    })
}

/// Returns a node's history, or its current usage if it records none.
#[expect(clippy::cast_precision_loss, reason = "the figures are only displayed")]
async fn usage(
    cx: &Context,
    recent: &Recent,
    position: usize,
    id: &str,
) -> Option<(usize, Trends)> {
    if let Some(trends) = recent.node(id).filter(|trends| trends.memory.latest.is_some()) {
        return Some((position, trends.clone()));
    }
    let api = cx.api.unwatched();
    let stats =
        tokio::time::timeout(STATS_TIMEOUT, api.call(v1::host_stats().given(&[("node_id", id)])))
            .await
            .ok()?
            .ok()?;
    let node = api.call(v1::node(id)).await.ok()?;
    let trend =
        |latest, limit| Trend { latest: Some(latest), limit: Some(limit), points: Vec::new() };
    let disk = &stats.alloc_dir_stats;
    // As in `df`, the space that is reserved for root does not count.
    let usable = disk.used.saturating_add(disk.available);
    let trends = Trends {
        cpu: trend(stats.cpu_ticks_consumed, node.node_resources.cpu.cpu_shares as f64),
        memory: trend(stats.memory.used as f64, stats.memory.total as f64),
        disk: trend(disk.used as f64, usable as f64),
    };
    Some((position, trends))
}

/// Reads the servers' health. The response for an unhealthy cluster has the status 429.
async fn servers(cx: &Context) -> Option<ClusterHealth> {
    match cx.api.unwatched().call(v1::cluster_health()).await {
        Ok(health) => Some(health),
        Err(error) if error.status == StatusCode::TOO_MANY_REQUESTS => {
            api::decode(stead_sys::json::from_str(&error.message).ok()?).ok()
        }
        Err(_) => None,
    }
}

fn of_servers(health: &ClusterHealth) -> impl Iterator<Item = Finding> {
    health.servers.iter().filter(|server| !server.healthy).map(|server| {
        let cause = match &server.trouble {
            Some(trouble) => format::capitalize(trouble.trim_end_matches('.')),
            None if server.serf_status() == MemberStatus::Alive => {
                "It lags behind the leader".to_owned()
            }
            None => "The leader cannot reach it. Check that its agent runs".to_owned(),
        };
        let is_critical = server.voter && health.failure_tolerance <= 0;
        let risk = if is_critical && health.voters.len() > 1 {
            " If another server fails, the cluster accepts no changes."
        } else {
            ""
        };
        let tone = if is_critical { Tone::Bad } else { Tone::Warning };
        let problem = Problem::new(tone, "Unhealthy", "is unhealthy", format!("{cause}.{risk}"));
        let subject =
            html! { "Server " a href="/ui/servers" { (format::truncate(&server.name, 80)) } };
        let problem = problem.remedy(Remedy::link(Icon::SERVERS, "Servers", "/ui/servers"));
        (format!("problem-{}", server.id), subject, problem)
    })
}

fn of_status(node: &NodeStub) -> Option<Problem> {
    let (tone, label, predicate, text) = match node.status() {
        NodeStatus::Down => (
            Tone::Bad,
            "Down",
            "is down",
            "It stopped sending heartbeats. Check the host and `systemctl status stead`, or remove the node.",
        ),
        NodeStatus::Disconnected => (
            Tone::Warning,
            "Disconnected",
            "is disconnected",
            "Its apps may still run. Check the host's network and its agent.",
        ),
        _ if node.drain => {
            (Tone::Warning, "Draining", "is draining", "Its apps are moving to other nodes.")
        }
        _ if node.scheduling_eligibility() == Eligibility::Ineligible => (
            Tone::Warning,
            "Ineligible",
            "accepts no new apps",
            "It is ineligible, as it is after a drain. Make it eligible when its maintenance is over.",
        ),
        _ => return None,
    };
    Some(Problem::new(tone, label, predicate, text))
}

#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "they are byte counts")]
fn is_full(disk: &Trend) -> bool {
    let [used, size] = [disk.latest, disk.limit].map(|bytes| bytes.unwrap_or_default() as u64);
    fault::is_disk_full(used, size.saturating_sub(used), fault::FULL_PERCENT)
}

fn of_usage(usage: &Trends) -> Vec<Problem> {
    let pressure = |trend: &Trend, [warning, error]: [f64; 2]| {
        let ratio = trend.ratio().filter(|ratio| *ratio >= warning)?;
        let free = graph::bytes((trend.limit? - trend.latest?).max(0.0));
        let text = format!("{} is in use, and {free} is free.", format::percent(ratio));
        Some((if ratio >= error { Tone::Bad } else { Tone::Warning }, text))
    };
    let disk = pressure(&usage.disk, [0.0, DISK_ERROR]).filter(|_| is_full(&usage.disk));
    let disk = disk.map(|(tone, text)| {
        let text = format!("{text} Remove unused images or volumes, or enlarge the disk.");
        Problem::new(tone, "Disk", "is running out of disk space", text).remedy(Remedy::link(
            Icon::IMAGES,
            "Images",
            "/ui/images",
        ))
    });
    let memory = pressure(&usage.memory, MEMORY_THRESHOLDS).map(|(tone, text)| {
        let text = format!(
            "{text} When none is left, the kernel kills a service. Stop an app or add memory."
        );
        Problem::new(tone, "Memory", "is running out of memory", text)
    });
    disk.into_iter().chain(memory).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn verdicts(cluster: &Cluster) -> Vec<(Tone, &'static str)> {
        cluster.problems().iter().map(|(.., problem)| (problem.tone, problem.label)).collect()
    }

    #[test]
    fn nodes_are_reported_by_status_and_pressure() {
        let nodes = json!([
            { "Status": "ready" },
            { "Status": "ready" },
            { "Status": "down", "Drain": true },
            { "Status": "ready", "Drain": true, "SchedulingEligibility": "ineligible" },
        ]);
        let used =
            |share: f64| Trend { latest: Some(share * 1e9), limit: Some(1e9), points: Vec::new() };
        let usage =
            |memory, disk| Trends { cpu: used(1.0), memory: used(memory), disk: used(disk) };
        let usage = vec![(0, usage(0.89, 0.89)), (1, usage(0.91, 0.96))];
        let cluster = Cluster { nodes: api::decode(nodes).unwrap(), usage, ..Cluster::default() };
        let (bad, warning) = (Tone::Bad, Tone::Warning);
        let expected = [(bad, "Disk"), (warning, "Memory"), (bad, "Down"), (warning, "Draining")];
        assert_eq!(verdicts(&cluster), expected);
    }

    #[test]
    fn a_lost_voter_is_an_error_if_no_other_may_fail() {
        let with_tolerance = |tolerance: u8| {
            let servers = json!([{ "Healthy": true, "Voter": true }, { "Voter": true }]);
            let health = json!({ "Servers": servers, "FailureTolerance": tolerance });
            verdicts(&Cluster { servers: api::decode(health).unwrap(), ..Cluster::default() })
        };
        assert_eq!(with_tolerance(0), [(Tone::Bad, "Unhealthy")]);
        assert_eq!(with_tolerance(1), [(Tone::Warning, "Unhealthy")]);
    }
}
