//! Supervises one plugin task: fingerprints each run, probes it, and restarts a run that does not
//! become healthy within `health_timeout`.

use std::sync::Arc;
use std::time::Duration;

use stead_csi::{Client, Fingerprint};
use stead_model::allocation::TaskPhase;
use stead_model::csi::PluginConfig;
use stead_model::{Timestamp, duration};
use stead_sys::backoff::Backoff;
use stead_sys::tasks::TaskSet;
use tokio::sync::oneshot;

use super::registry::{self, Instance, TaskKey};
use super::users::TaskLink;
use super::{detach, plugin_task};
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::handle::{TaskCommand, TaskSnapshot};
use crate::task::prepare::TaskRef;
use crate::task::restart::ExitReason;

/// Nomad's event types.
const HEALTHY: &str = "Plugin became healthy";
const UNHEALTHY: &str = "Plugin became unhealthy";

/// Delays between attempts to reach a plugin that is starting.
const START_BACKOFF: Backoff =
    Backoff::new(Duration::from_millis(10), Duration::from_secs(1)).with_factor_percent(150);
/// Interval of the probes of a healthy plugin, as in Nomad, and of the retries of failed cleanups.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of the probes of an unhealthy plugin.
const UNHEALTHY_PROBE_INTERVAL: Duration = Duration::from_secs(5);

struct Supervisor {
    client: Arc<ClientContext>,
    key: TaskKey,
    instance: Instance,
    link: TaskLink,
}

/// Starts the supervisor. When the agent stops, the instance stays in the registry, so that a host
/// shutdown can unmount its volumes.
pub(super) fn spawn(
    client: &Arc<ClientContext>,
    task_ref: TaskRef<'_>,
    config: PluginConfig,
    link: TaskLink,
    tasks: &TaskSet,
) {
    let instance = Instance {
        alloc: task_ref.alloc.id.clone(),
        create_index: task_ref.alloc.create_index,
        client: Client::new(&config.id, plugin_task::socket(client, task_ref)),
        base_dir: plugin_task::base_dir(client, task_ref, &config),
        config,
        fingerprint: None,
        problem: None,
        update_time: Timestamp::NEVER,
    };
    let key = (task_ref.alloc.id.clone(), task_ref.task.name.clone());
    let supervisor = Supervisor { client: Arc::clone(client), key, instance, link };
    let stop = tasks.stop_token();
    tasks.spawn("csi plugin", async move {
        stop.run_until_cancelled(Box::pin(supervisor.run())).await;
    });
}

impl Supervisor {
    async fn run(mut self) {
        let mut snapshot = self.link.snapshot.clone();
        let run_of = |snapshot: &TaskSnapshot| (snapshot.state.state, snapshot.started);
        loop {
            let run = run_of(&snapshot.borrow_and_update());
            let changed = async { snapshot.wait_for(|now| run_of(now) != run).await.is_ok() };
            let has_runner = tokio::select! {
                biased;
                has_runner = changed => has_runner,
                () = self.follow(run.0) => false,
            };
            if !has_runner {
                registry::set(&self.client, &self.key, None);
                return;
            }
        }
    }

    /// Follows the plugin while its task is in `phase`. Never returns.
    async fn follow(&mut self, phase: TaskPhase) {
        match phase {
            TaskPhase::Dead => registry::set(&self.client, &self.key, None),
            TaskPhase::Pending => self.set_problem(Some("the task is not running".to_owned())),
            TaskPhase::Running => {
                self.set_problem(Some("the plugin is starting".to_owned()));
                match self.first_fingerprint().await {
                    Ok(fingerprint) => self.monitor(fingerprint).await,
                    Err(cause) => self.restart(&cause),
                }
            }
        }
        std::future::pending::<()>().await;
    }

    /// Returns the last error if `health_timeout` passes.
    async fn first_fingerprint(&self) -> Result<Fingerprint, String> {
        let (client, config) = (&self.instance.client, &self.instance.config);
        let mut cause = "no response".to_owned();
        let attempts = async {
            let mut delays = START_BACKOFF.start();
            loop {
                match client.fingerprint(config.kind).await {
                    Ok(fingerprint) => return fingerprint,
                    Err(error) => cause = format!("{} failed: {}", error.call, error.cause),
                }
                delays.sleep().await;
            }
        };
        let result = tokio::time::timeout(config.health_timeout.to_std(), attempts).await;
        result.map_err(|_| cause)
    }

    /// Probes the plugin, and retries the cleanups that it has missed.
    async fn monitor(&mut self, fingerprint: Fingerprint) {
        self.instance.fingerprint = Some(fingerprint);
        self.set_health(None);
        let (client, config) = (Arc::clone(&self.client), self.instance.config.clone());
        let cleanups = async {
            while config.kind.is_node() && !client.csi.tasks.stop_token().is_cancelled() {
                detach::retry_cleanups(&client, &config.id).await;
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        };
        let probes = async {
            while !client.csi.tasks.stop_token().is_cancelled() {
                let is_healthy = self.instance.problem.is_none();
                let interval = if is_healthy { PROBE_INTERVAL } else { UNHEALTHY_PROBE_INTERVAL };
                tokio::time::sleep(interval).await;
                let error = self.instance.client.probe().await.err();
                if error.is_none() != is_healthy {
                    self.set_health(error.map(|error| error.to_string()));
                }
            }
        };
        tokio::join!(cleanups, probes);
    }

    fn restart(&mut self, cause: &str) {
        let reason = format!(
            "CSI plugin `{}` did not become healthy within {}: {cause}; hint: it must listen on \
             `$CSI_ENDPOINT`, or needs a longer `health_timeout`",
            self.instance.config.id,
            duration::format(self.instance.config.health_timeout)
        );
        self.set_health(Some(reason.clone()));
        // A task that has just exited needs no restart.
        let (reply, _) = oneshot::channel();
        self.link.send(TaskCommand::Restart { reason, counted_as: ExitReason::Unhealthy, reply });
    }

    /// Reports a change of health to the servers and in a task event.
    fn set_health(&mut self, problem: Option<String>) {
        let plugin = &self.instance.config.id;
        let (source, message) = match &problem {
            None => (HEALTHY, format!("plugin: {plugin}")),
            Some(cause) => {
                tracing::warn!(plugin, cause, "CSI plugin is unhealthy");
                (UNHEALTHY, cause.clone())
            }
        };
        if !self.is_reported(source) {
            self.link.send(TaskCommand::Emit(TaskEventKind::Source { source, message }));
        }
        self.set_problem(problem);
    }

    /// Returns whether the previous agent has recorded this health for the current run.
    fn is_reported(&self, source: &str) -> bool {
        let snapshot = self.link.snapshot.borrow();
        let mut kinds = snapshot.state.events.iter().rev().map(|event| event.kind.as_str());
        kinds.find(|kind| ["Started", HEALTHY, UNHEALTHY].contains(kind)) == Some(source)
    }

    fn set_problem(&mut self, problem: Option<String>) {
        self.instance.problem = problem;
        registry::set(&self.client, &self.key, Some(&self.instance));
    }
}
