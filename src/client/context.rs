//! ◇ What every runner of the node shares.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use stead_driver::Drivers;
use stead_image::Store;
use stead_model::node::NodeEvent;
use stead_model::{AllocId, Index, Nanos, Node, Steady, Timestamp};
use stead_sys::error::Kind;
use stead_sys::{clock, ids};
use tokio::sync::{Notify, mpsc, watch};

use super::alloc::dir::AllocDir;
use super::heartbeat_stop::Contact;
use super::journal::Journal;
use super::networks::Networks;
use super::node;
use super::resolver::Resolver;
use super::template::alloc_refs::Mentions;
use super::upstream::{Question, Told, Upstream, UpstreamError, retry_after};
use super::workload::socket::TaskSocket;
use crate::artifact::Artifacts;
use crate::checks::Trust;

/// For how long something that happened to the node is the same when it happens again.
const SAME: Nanos = Nanos::from_secs(600);

/// Where things are, and what the node's owner decided.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Directories of allocations.
    pub alloc_dir: PathBuf,
    /// The node's own files: identity, journal, task records.
    pub state_dir: PathBuf,
    /// The node's region.
    pub region: String,
    /// No task may take longer than this to stop.
    pub max_kill_timeout: Nanos,
    /// The cgroup above all tasks.
    pub cgroup_parent: String,
    /// The agent's own environment, for tasks that share the host's root.
    pub host_env: BTreeMap<String, String>,
    /// Whether services are found whatever their checks say.
    pub lists_unhealthy: bool,
    /// Functions that templates may not call.
    pub denied_functions: Vec<String>,
}

/// What every runner of the node shares.
#[derive(Debug)]
pub struct Site {
    /// Directories and decisions.
    pub settings: Settings,
    /// Starts, finds and stops tasks.
    pub drivers: Drivers,
    /// Images; none on a node that runs no containers.
    pub images: Option<Store>,
    /// Fetches what tasks find when they start.
    pub artifacts: Artifacts,
    /// Bridge and ports.
    pub networks: Networks,
    /// Answers the tasks' questions about names; none on a node without DNS of its own.
    pub(crate) resolver: Option<Resolver>,
    /// Whose certificates checks believe.
    pub trust: Trust,
    /// Whom the files of this node's tasks name.
    pub mentions: Mentions,
    /// What survives the agent.
    pub journal: Journal,
    /// The servers.
    pub upstream: Arc<dyn Upstream>,
    /// The node as it was last registered.
    pub node: watch::Receiver<Arc<Node>>,
    /// Takes changes of it.
    pub(crate) node_out: watch::Sender<Arc<Node>>,
    /// When they last answered.
    pub contact: Arc<Contact>,
    /// Whether there are other nodes, as the servers said last.
    pub has_neighbours: AtomicBool,
    /// Whether the machine goes down: tasks end with the agent, to run again with the next.
    pub halts: Arc<AtomicBool>,
    /// Told when a task has started, and when an allocation has ended.
    pub crowd_changed: Notify,
    /// Takes sockets on which tasks ask for the API.
    pub sockets: mpsc::Sender<TaskSocket>,
}

impl Site {
    /// Where the driver keeps what it knows of a task.
    pub fn task_state_dir(&self, alloc: &str, task: &str) -> PathBuf {
        self.settings.state_dir.join("tasks").join(alloc).join(task)
    }

    /// For what the agent keeps of the secrets of an allocation's tasks. Not below the allocation's own directory, where a
    /// task could put something else in its place.
    pub fn private_dir(&self, alloc: &AllocId) -> AllocDir {
        AllocDir::new(&self.settings.state_dir.join("private"), alloc)
    }

    /// Has the servers show with the node what happened to it. What they were told a moment ago is no news.
    pub(crate) fn tell(&self, message: &str) {
        self.node_out.send_if_modified(|node| {
            let is_known =
                |event: &NodeEvent| event.message == message && now().since(event.timestamp) < SAME;
            let is_news = !node.events.iter().any(is_known);
            if is_news {
                tracing::warn!("{message}");
                *node = Arc::new(node::with_event(node, message, now()));
            }
            is_news
        });
    }

    /// Asks the servers, again and again while they are away. What they refuse is an answer.
    pub async fn learn(
        &self,
        question: Question,
        after: Index,
    ) -> Result<(Index, Told), UpstreamError> {
        let node = self.node.borrow().id.clone();
        let mut failures = 0;
        loop {
            match self.upstream.learn(&node, question.clone(), after).await {
                Err(error) if matches!(error.kind, Kind::Unavailable | Kind::Busy) => {
                    failures += 1;
                    tokio::time::sleep(retry_after(failures)).await;
                }
                answered => return answered,
            }
        }
    }
}

/// The [`steady`] time, with a random number.
pub fn moment() -> super::task::lifecycle::Moment {
    super::task::lifecycle::Moment { time: steady(), random: ids::random_u64() }
}

/// The time.
pub fn now() -> Timestamp {
    Timestamp(clock::unix_nanos())
}

/// The time for waits: they last as long as was asked, also when the clock is set meanwhile.
pub fn steady() -> Steady {
    Steady(clock::steady_nanos())
}

/// Has `wake` be no later than `time`.
pub fn sooner<T: Copy + Ord>(wake: &mut Option<T>, time: T) {
    *wake = Some(wake.map_or(time, |earlier| earlier.min(time)));
}

/// Completes at `time`; never when there is none.
pub async fn until(time: Option<Timestamp>) {
    until_steady(time.map(to_steady)).await;
}

/// The [`steady`] time at which the clock shows `time`, unless it is set.
fn to_steady(time: Timestamp) -> Steady {
    let wait = time.since(now());
    steady().plus(wait)
}

/// The [`steady`] time of something that an earlier agent wrote down, unless it never happened. It is past, also when the clock was
/// set back since.
pub fn recalled(time: Timestamp) -> Option<Steady> {
    (!time.is_never()).then(|| to_steady(time).min(steady()))
}

/// Completes at a [`steady`] time; never when there is none.
pub async fn until_steady(time: Option<Steady>) {
    match time {
        Some(time) => tokio::time::sleep(time.since(steady()).to_std()).await,
        None => std::future::pending().await,
    }
}
