//! The record of an import in progress. Each step is written before it is performed.
//!
//! The agent reads the names of its projects, and `compose up` refuses them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_client::volume::host::imported::Moved;
use stead_compose::project::{Condition, Service};

use super::compare::Observed;
use super::container::Container;
use super::files::Source;
use super::inspect::RestartPolicy;
use super::survey::Plan;
use super::{Context, Result};
use crate::exit::Failure;

/// Keeps the containers that were created with their layers, and so also their ports.
const NO_RECREATE: &str = "--no-recreate";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Phase {
    /// Only Docker's side and the staging directory may have changed.
    #[default]
    Copying,
    /// The volumes may exist in stead.
    Installing,
    /// The jobs may exist, with containers that lack their layers.
    Creating,
    /// The jobs may exist, and may have written to the volumes.
    Starting,
    /// The import has failed, and its jobs were removed.
    Failed,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Journal {
    pub phase: Phase,
    pub namespace: String,
    pub projects: Vec<Project>,
    /// In start order.
    pub containers: Vec<Original>,
    /// Names of the new volumes.
    pub volumes: BTreeSet<String>,
    /// IDs of the volumes that they replace.
    pub replaced: Vec<String>,
    /// IDs of the trash entries of the replaced volumes.
    pub trash: Vec<String>,
    /// Docker's networks to remove, by name.
    pub networks: BTreeMap<String, Value>,
    /// The networks that the import has defined in stead.
    #[serde(default)]
    pub defined_networks: Vec<String>,
    #[serde(default)]
    pub moved: Moved,
    /// The new file in the agent's configuration.
    pub ingress_file: Option<PathBuf>,
    #[serde(default)]
    pub baseline: Vec<Observed>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Project {
    pub name: String,
    /// See [`Source::stage`].
    #[serde(default)]
    pub stage: usize,
    /// Arguments of `stead compose`.
    pub up: Vec<String>,
    /// Replaces `up` if the containers exist.
    pub start: Vec<String>,
    pub create: Option<Vec<String>>,
    /// The services to start.
    pub started: BTreeSet<String>,
    /// The services that must keep running.
    pub running: BTreeSet<String>,
}

/// A container as it was before the import.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Original {
    pub id: String,
    pub name: String,
    pub was_running: bool,
    /// Whether another service waits for its health.
    pub is_awaited: bool,
    /// Its restart policy, if that would start it again with the daemon.
    pub policy: Option<RestartPolicy>,
    pub endpoints: BTreeMap<String, Value>,
    /// Docker's `StartedAt` when its stop was requested. Another value shows a later start.
    pub stopped_run: Option<String>,
}

impl Original {
    fn of(services: &[Service], container: &Container) -> Self {
        let mut needed = services.iter().flat_map(|it| &it.depends_on);
        let policy = &container.host.restart_policy;
        let endpoint = |name: &String| {
            let json = &container.json["NetworkSettings"]["Networks"][name];
            let fields = ["Aliases", "IPAMConfig", "Links"].map(|it| (it, json[it].clone()));
            (name.clone(), Value::from_iter(fields))
        };
        Self {
            id: container.id.clone(),
            name: container.name().to_owned(),
            was_running: container.is_running(),
            is_awaited: needed
                .any(|it| it.service == container.service() && it.condition == Condition::Healthy),
            policy: (!matches!(&*policy.name, "" | "no")).then(|| policy.clone()),
            endpoints: container.networks().map(|(name, _)| endpoint(name)).collect(),
            stopped_run: None,
        }
    }
}

/// Returns the arguments of `stead compose` for an `up` of `services`, with one more flag.
pub(super) fn up(
    cx: &Context<'_>,
    plan: &Plan,
    source: &Source,
    services: &BTreeSet<String>,
    flag: &str,
) -> Vec<String> {
    let mut all = source.flags();
    all.extend(["up", flag, "--ignore-docker-data", "--node", &cx.places.node].map(str::to_owned));
    all.extend((!source.containers.is_empty()).then(|| "--no-build".to_owned()));
    let declared = services.iter().filter_map(|name| source.loaded.project.service(name));
    if declared.flat_map(|it| &it.depends_on).any(|it| !services.contains(&it.service)) {
        all.push("--no-deps".to_owned());
    }
    if flag != NO_RECREATE {
        all.extend(plan.public.get(source.name()).into_iter().flatten().cloned());
    }
    all.extend(cx.args.take_ingress_ports.then(|| "--take-ingress-ports".to_owned()));
    all.extend(source.scale_flags(services));
    all.extend(services.iter().cloned());
    all
}

impl Project {
    fn of(cx: &Context<'_>, plan: &Plan, source: &Source) -> Self {
        let started = source.started();
        let stopped = &source.services(|_| true) - &started;
        let [start, mut create] =
            [&started, &stopped].map(|it| up(cx, plan, source, it, NO_RECREATE));
        create.push("--no-start".to_owned());
        Self {
            name: source.name().to_owned(),
            stage: source.stage,
            up: up(cx, plan, source, &started, "--detach"),
            start,
            create: (!stopped.is_empty()).then_some(create),
            started,
            running: source.services(Container::is_running),
        }
    }
}

fn path(cx: &Context<'_>) -> PathBuf {
    cx.places.journal_dir.join("journal.json")
}

fn failure(cx: &Context<'_>, verb: &str, error: &io::Error) -> Failure {
    Failure::with_context(&format!("failed to {verb} {}", path(cx).display()), error)
}

impl Journal {
    pub(super) fn of(cx: &Context<'_>, plan: &Plan) -> Self {
        let mut journal = Self {
            namespace: cx.namespace.clone(),
            volumes: plan.volumes.iter().map(|copy| copy.to.clone()).collect(),
            replaced: plan.replaced.values().cloned().collect(),
            networks: plan.networks.clone(),
            moved: plan.moved.clone(),
            containers: plan.replaced_proxy.iter().map(|it| Original::of(&[], it)).collect(),
            ..Self::default()
        };
        for source in &plan.sources {
            journal.projects.push(Project::of(cx, plan, source));
            journal.containers.extend(
                source
                    .in_start_order()
                    .iter()
                    .map(|it| Original::of(&source.loaded.project.services, it)),
            );
        }
        journal
    }

    pub(super) fn names(&self) -> String {
        let names: BTreeSet<&str> = self.projects.iter().map(|it| it.name.as_str()).collect();
        Vec::from_iter(names).join(", ")
    }

    pub(super) fn load(cx: &Context<'_>) -> Result<Option<Self>> {
        match fs::read(path(cx)).and_then(|bytes| Ok(stead_sys::json::from_slice(&bytes)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            loaded => loaded.map_err(|error| failure(cx, "read", &error)),
        }
    }

    pub(super) fn save(&self, cx: &Context<'_>) -> Result<()> {
        stead_sys::fs::write_atomic(&path(cx), json!(self).to_string().as_bytes(), 0o600)
            .map_err(|error| failure(cx, "write", &error))
    }

    pub(super) fn enter(&mut self, cx: &Context<'_>, phase: Phase) -> Result<()> {
        self.phase = phase;
        self.save(cx)
    }

    pub(super) fn remove(cx: &Context<'_>) -> Result<()> {
        let removed = fs::remove_file(path(cx));
        let synced = removed.and_then(|()| fs::File::open(&cx.places.journal_dir)?.sync_all());
        synced.map_err(|error| failure(cx, "remove", &error))
    }
}
