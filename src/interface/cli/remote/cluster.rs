//! `setup -cluster`: upgrades the hosts of a cluster one at a time, by the rules of
//! [`stead_remote::rollout`]. It stores no progress: each run reads the state from the hosts.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{Call, v1};
use stead_remote::Destination;
use stead_remote::host::{operator, query};
use stead_remote::payload::Payload;
use stead_remote::rollout::{self, Role};
use stead_sys::clock;
use stead_sys::sort::Order as _;
use stead_view::status::NodeStatus;
use stead_view::{ClusterHealth, NodeStub};

use super::install::{FORCE_VARIABLE, Target, payloads};
use super::{Login, confirm, failed, prompts};
use crate::connection::variable;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::request::decode;
use crate::setup::Command;

const MAX_HOSTS: usize = 256;
const HEALTH_TIMEOUT: Duration = Duration::from_mins(3);
/// Covers an election or a late heartbeat before the first change.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which an upgraded agent must stay healthy. The leader's last contact with the previous
/// process is then too old to count.
const STABLE_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Exit code if nodes that were not named run another version.
const INCOMPLETE_EXIT_CODE: u8 = 2;

/// The agent on one of the named hosts.
struct Agent {
    target: Target,
    server_id: Option<String>,
    node_id: Option<String>,
    previous_version: String,
    is_current: bool,
    /// The warnings of its plan, such as the domains that the upgrade closes.
    warnings: Vec<String>,
}

/// A member of the cluster whose host was not named.
struct LeftOut {
    name: String,
    version: String,
    is_server: bool,
}

struct Cluster {
    /// Not empty. The first is a server, and receives the queries about the cluster.
    agents: Vec<Agent>,
    /// The new version.
    version: String,
}

fn get<T: DeserializeOwned>(target: &mut Target, call: Call<T>) -> Result<T, Failure> {
    let path = call.json().target();
    decode(query(&mut target.staged.shell, &["api", &path]).map_err(failed(&target.host))?)
}

pub(super) fn text(value: Option<&Value>) -> Option<String> {
    value.and_then(Value::as_str).map(str::to_owned)
}

/// Repeats `check` until it has succeeded without interruption for `stable`.
#[expect(clippy::disallowed_methods, reason = "a remote host can only be polled")]
pub(super) fn wait<T>(
    timeout: Duration,
    stable: Duration,
    mut check: impl FnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let (started, mut since) = (clock::monotonic(), None::<std::time::Instant>);
    loop {
        match check() {
            Ok(value) if since.get_or_insert_with(clock::monotonic).elapsed() >= stable => {
                return Ok(value);
            }
            Ok(_) => {}
            Err(failure) if started.elapsed() > timeout => return Err(failure),
            Err(_) => since = None,
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

impl Agent {
    /// Sends the new binary, and checks that it could be installed.
    fn inspect(
        host: &Destination,
        payloads: &[Payload],
        command: &Command,
    ) -> Result<Self, Failure> {
        let mut target = Target::stage(Login::open(host)?, payloads)?;
        target.check_upgradable()?;
        let own = get(&mut target, v1::agent()).map_err(|failure| {
            failure.hint("start that agent, or repair its host alone with `stead setup -host`")
        })?;
        let mut lines = Vec::new();
        if target.setup(command, "-check", &mut |line| lines.push(line.to_owned()))? != 0 {
            return Err(Failure::new(format!("{host}: {}", lines.join("\n"))));
        }
        let warnings = target.check(command)?;
        let version = text(own.stats.get("stead").and_then(|it| it.get("version")));
        Ok(Self {
            server_id: text(own.member.tags.get("id")),
            node_id: own.node_id().map(str::to_owned),
            previous_version: version.unwrap_or_default(),
            is_current: target.staged.is_current().map_err(failed(host))?,
            warnings,
            target,
        })
    }

    fn role(&self, health: &ClusterHealth) -> Role {
        Role::of(health, self.server_id.as_deref())
    }

    fn failure(&self, problem: &str) -> Failure {
        Failure::new(format!("{}: {problem}", self.target.host))
    }

    fn check_quorum(&self, health: &ClusterHealth) -> Result<(), Failure> {
        rollout::check_quorum(health, self.server_id.as_deref()).map_err(|problem| {
            self.failure(&problem)
                .hint("repair the servers first; see `stead operator autopilot health`")
        })
    }
}

impl Cluster {
    /// Inspects every host, and reports the problems of all of them.
    fn inspect(command: &Command) -> Result<Self, Failure> {
        let payloads = payloads(command)?;
        let (mut agents, mut problems) = (Vec::<Agent>::new(), Vec::new());
        for host in &command.host {
            match Agent::inspect(host, &payloads, command) {
                Ok(agent) => agents.push(agent),
                Err(Failure { text, hint, .. }) => {
                    problems.push(text);
                    problems.extend(hint.map(|hint| format!("hint: {hint}")));
                }
            }
        }
        if !problems.is_empty() {
            return Err(Failure::new(problems.join("\n")));
        }
        agents.order_by_key(|agent| agent.server_id.is_none());
        let Some(first) = agents.first().filter(|agent| agent.server_id.is_some()) else {
            return Err(Failure::new("none of the hosts is a server")
                .hint("name the servers too; those that are up to date are not restarted"));
        };
        let version = first.target.staged.version.clone();
        Ok(Self { agents, version })
    }

    fn get<T: DeserializeOwned>(&mut self, call: Call<T>) -> Result<T, Failure> {
        get(&mut self.agents[0].target, call)
    }

    fn health(&mut self) -> Result<ClusterHealth, Failure> {
        let Target { host, staged, .. } = &mut self.agents[0].target;
        query(&mut staged.shell, &["autopilot", "health", "-json"]).map_err(failed(host))
    }

    fn pending(&self) -> impl Iterator<Item = &Agent> {
        self.agents.iter().filter(|agent| !agent.is_current)
    }

    /// Fails unless the hosts are distinct members of one cluster, and get the same version.
    fn check_members(&self, health: &ClusterHealth, nodes: &[NodeStub]) -> Result<(), Failure> {
        for (index, agent) in self.agents.iter().enumerate() {
            let is_same =
                |it: &&Agent| it.server_id == agent.server_id && it.node_id == agent.node_id;
            if let Some(same) = self.agents[..index].iter().find(is_same) {
                return Err(
                    agent.failure(&format!("this is the same host as {}", same.target.host))
                );
            }
            let first = &self.agents[0].target.host;
            let is_member = match agent.server_id.as_deref() {
                None => nodes.iter().any(|node| Some(&node.id) == agent.node_id.as_ref()),
                id => rollout::server(health, id).is_some(),
            };
            if !is_member {
                return Err(agent.failure(&format!("not a member of the cluster of {first}")));
            }
            if agent.target.staged.version != self.version {
                return Err(
                    agent.failure(&format!("its -binary has another version than that of {first}"))
                );
            }
        }
        Ok(())
    }

    fn left_out(
        &mut self,
        nodes: Vec<NodeStub>,
        health: &ClusterHealth,
    ) -> Result<Vec<LeftOut>, Failure> {
        let members = self.get(v1::members())?;
        let mut found = Vec::new();
        for member in members.members {
            let id = text(member.tags.get("id"));
            // The members include the servers of other regions.
            if rollout::server(health, id.as_deref()).is_some()
                && self.agents.iter().all(|agent| agent.server_id != id)
            {
                let name = member.name.rsplit_once('.').map_or("", |it| it.0).to_owned();
                let version = text(member.tags.get("revision")).unwrap_or_default();
                found.push(LeftOut { name, version, is_server: true });
            }
        }
        for node in nodes {
            if self.agents.iter().all(|agent| agent.node_id.as_ref() != Some(&node.id))
                && !found.iter().any(|it| it.is_server && it.name == node.name)
            {
                let mut attributes = self.get(v1::node(&node.id))?.attributes;
                let version = attributes.remove("stead.version").unwrap_or_default();
                found.push(LeftOut { name: node.name, version, is_server: false });
            }
        }
        Ok(found)
    }

    /// Checks that the upgrade can complete, prints its plan, and returns the members left out.
    fn plan(&mut self) -> Result<Vec<LeftOut>, Failure> {
        let health = wait(CHECK_TIMEOUT, Duration::ZERO, || self.health())?;
        let nodes = self.get(v1::nodes())?;
        self.check_members(&health, &nodes)?;
        for index in 0..self.agents.len() {
            wait(CHECK_TIMEOUT, Duration::ZERO, || {
                let health = self.check_health(index)?;
                self.pending().try_for_each(|agent| agent.check_quorum(&health))
            })?;
        }
        let left_out = self.left_out(nodes, &health)?;
        if let Some(server) = left_out.iter().find(|it| it.is_server && it.version != self.version)
            && let Some(agent) = self.pending().find(|it| it.role(&health) >= Role::Leader)
        {
            let problem = format!("the server {} must be upgraded before this host", server.name);
            return Err(agent.failure(&problem).hint("add that server to -host"));
        }
        let mut agents: Vec<&Agent> = self.agents.iter().collect();
        agents.order_by_key(|agent| agent.role(&health));
        let upgrade = format!("upgrade to {}", self.version);
        let mut rows = vec![row(["Host", "Role", "Version", "Action"])];
        for agent in agents {
            let action = if agent.is_current { "up to date" } else { upgrade.as_str() };
            let (host, role) = (agent.target.host.to_string(), agent.role(&health));
            rows.push(row([host.as_str(), role.as_str(), agent.previous_version.as_str(), action]));
        }
        for member in &left_out {
            let role = if member.is_server { "server" } else { "client" };
            rows.push(row([member.name.as_str(), role, member.version.as_str(), "left out"]));
        }
        output::line(table(&rows));
        for warning in self.pending().flat_map(|it| &it.warnings).collect::<BTreeSet<_>>() {
            output::line(warning);
        }
        Ok(left_out)
    }

    /// Fails unless the agent replicates the state and its node responds, as far as it has these
    /// roles.
    fn check_health(&mut self, index: usize) -> Result<ClusterHealth, Failure> {
        let health = self.health()?;
        let agent = &mut self.agents[index];
        get(&mut agent.target, v1::agent_health())?;
        let id = agent.server_id.as_deref();
        if id.is_some() && !rollout::server(&health, id).is_some_and(|it| it.healthy) {
            return Err(agent.failure("the leader reports this server as unhealthy"));
        }
        let (server_id, node_id) = (agent.server_id.clone(), agent.node_id.clone());
        if agent.is_current && server_id.is_some() {
            let members = self.get(v1::members())?;
            let own = members.members.iter().find(|it| text(it.tags.get("id")) == server_id);
            if own.and_then(|it| text(it.tags.get("revision"))).as_ref() != Some(&self.version) {
                return Err(self.agents[index].failure("the cluster has not recorded its version"));
            }
        }
        if let Some(id) = node_id {
            let nodes = self.get(v1::nodes())?;
            // A node stays ready for a while without its agent, so a request must reach it too.
            if !nodes.iter().any(|node| node.id == id && node.status() == NodeStatus::Ready)
                || self.get(v1::host_stats().with("node_id", &id).json()).is_err()
            {
                return Err(self.agents[index].failure("its node is not ready"));
            }
        }
        Ok(health)
    }

    /// Returns the next agent, once it can restart. The leader may have changed since the plan.
    fn choose(&mut self) -> Result<Option<(usize, ClusterHealth)>, Failure> {
        wait(HEALTH_TIMEOUT, Duration::ZERO, || {
            let health = self.health()?;
            let pending = self.agents.iter().enumerate().filter(|(_, agent)| !agent.is_current);
            let Some((index, agent)) = pending.min_by_key(|(_, agent)| agent.role(&health)) else {
                return Ok(None);
            };
            agent.check_quorum(&health)?;
            self.check_idle().map(|()| Some((index, health)))
        })
    }

    /// Transfers the leadership, so that writes need not wait for an election timeout.
    fn step_down(&mut self, index: usize, health: &ClusterHealth) -> Result<(), Failure> {
        let agent = &mut self.agents[index];
        let successors = rollout::successors(health, agent.server_id.as_deref());
        let Some(successor) = successors.first() else {
            output::line("This is the only voter, so the API pauses while it restarts.");
            return Ok(());
        };
        output::line(format!("Transferring the leadership to {}", successor.name));
        let path = v1::transfer_leadership().with("id", &successor.id).target();
        operator(&mut agent.target.staged.shell, &["api", "-X", "PUT", path.as_str()])
            .map_err(failed(&agent.target.host))?;
        wait(HEALTH_TIMEOUT, Duration::ZERO, || {
            let health = self.health()?;
            self.agents[index].check_quorum(&health)
        })
    }

    /// Fails during an operation on data, unless that is stuck. The host's `setup` checks this too,
    /// but only on a server, and only after the leader has stepped down.
    fn check_idle(&mut self) -> Result<(), Failure> {
        if variable(FORCE_VARIABLE).as_deref() == Some("1") {
            return Ok(());
        }
        let backup = self.get(v1::backup_operation()).unwrap_or_default();
        let is_busy = if let Ok(all) = self.get(v1::operations()) {
            all.iter().any(|it| !it.stuck)
                || (backup.status == "running" && all.iter().all(|it| it.id != backup.id))
        } else {
            // Version 0.2.0 has no common list, and 0.1.0 has no operations.
            let moves = self.get(v1::moves()).unwrap_or_default().into_iter().map(|it| it.status);
            let updates = self.get(v1::updates().namespace("*")).unwrap_or_default().history;
            let updates = updates.into_iter().map(|it| it.status);
            moves.chain(updates).chain([backup.status]).any(|status| status == "running")
        };
        if is_busy {
            return Err(Failure::new("a backup, restore, move or image update is still running")
                .hint(format!("run the command again later, or with {FORCE_VARIABLE}=1")));
        }
        Ok(())
    }

    fn upgrade(&mut self, command: &Command) -> Result<(), Failure> {
        while let Some((index, health)) = self.choose()? {
            let role = self.agents[index].role(&health);
            let host = self.agents[index].target.host.clone();
            output::line(format!("==> Upgrading {host} ({})", role.as_str()));
            if role == Role::Leader {
                self.step_down(index, &health)?;
            }
            self.agents[index].target.install(command, &mut |line| output::line(line))?;
            self.agents[index].is_current = true;
            output::line(format!("==> Waiting until {host} is healthy"));
            wait(HEALTH_TIMEOUT, STABLE_TIME, || self.check_health(index))?;
        }
        Ok(())
    }
}

pub(crate) fn run(command: &Command) -> Outcome {
    if command.host.len() > MAX_HOSTS {
        return Err(Failure::new(format!("-host takes at most {MAX_HOSTS} hosts")));
    }
    let unchanged =
        |it: Failure| Failure { text: format!("{}\nNo host was changed", it.text), ..it };
    let mut cluster = Cluster::inspect(command).map_err(unchanged)?;
    let mut left_out = cluster.plan().map_err(unchanged)?;
    if command.args.dry_run {
        return Ok(0);
    }
    if cluster.pending().next().is_some() && prompts(command.args.yes) {
        confirm()?;
    }
    if let Err(failure) = cluster.upgrade(command) {
        let hosts: Vec<String> = cluster.pending().map(|it| it.target.host.to_string()).collect();
        let hosts = if hosts.is_empty() { "none".to_owned() } else { hosts.join(", ") };
        let text = format!("{}\nThe upgrade has stopped. Not upgraded: {hosts}", failure.text);
        let hint = failure.hint.as_deref().unwrap_or("fix the cause, and run the command again");
        return Err(Failure::new(text).hint(hint).code(failure.code));
    }
    output::line(format!("==> The named hosts run stead {}", cluster.version));
    if left_out.is_empty() {
        return Ok(0);
    }
    left_out.order_by(|one, other| one.name.cmp(&other.name));
    let names: Vec<String> =
        left_out.iter().map(|it| format!("{} ({})", it.name, it.version)).collect();
    output::note(format!(
        "warning: left out, because -host does not name them: {}",
        names.join(", ")
    ));
    let is_complete = left_out.iter().all(|it| it.version == cluster.version);
    Ok(if is_complete { 0 } else { INCOMPLETE_EXIT_CODE })
}
