//! The leader's requests to the node of a project: files, builds and pulls.

use std::collections::BTreeSet;
use std::io::{Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use stead_api_client::{Ignored, v1};
use stead_builder::{Event, Request, upload};
use stead_feature::calls::{json_body, read_json};
use stead_feature::fail;
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_model::bind_mount::items;
use stead_model::host_volume::{NAMED_PLUGIN, named_key};
use stead_model::project::GIT_DATA_SUFFIX;
use stead_model::{Node, TaskGroup};
use stead_operation::feature::jobs::{self, Groups};
use stead_sys::error::ErrorKind;
use stead_sys::fs::anonymous_file;
use stead_sys::tasks::cpu_bound;
use tokio::time::timeout;

use super::run::Run;
use crate::feature::node::{Action, Call};
use crate::feature::{file_error, invalid};
use crate::files::merge::Journal;
use crate::files::{Tree, WORKING_COPY};

const CALL_TIMEOUT: Duration = Duration::from_mins(30);
const BUILD_TIMEOUT: Duration = Duration::from_hours(2);
const CHUNK_BYTES: u64 = 2 << 20;

type NodeCall = stead_api_client::Call<Ignored>;

/// The node of a project.
pub(super) struct Target(pub Arc<Node>);

pub(super) fn has_volume(run: &Run<'_>, node: &Node, suffix: &str) -> bool {
    let name = format!("{}{suffix}", run.record.name);
    node.host_volumes.contains_key(&named_key(&run.record.namespace, &name))
}

impl Target {
    pub(super) fn find(run: &Run<'_>, id: &str) -> NodeApiResult<Self> {
        let found = run.store.0.state().nodes().find(|node| node.id.as_str() == id).cloned();
        found.map(Self).ok_or_else(|| invalid(format!("the project's node {id:.8} does not exist")))
    }

    /// Returns the node to which the working copy has moved, or else this one.
    pub(super) fn after_move(self, run: &Run<'_>) -> Self {
        let state = run.store.0.state();
        let holder = state.nodes().find(|it| has_volume(run, it, GIT_DATA_SUFFIX)).cloned();
        holder.filter(|_| !has_volume(run, &self.0, GIT_DATA_SUFFIX)).map_or(self, Self)
    }

    async fn send(&self, run: &Run<'_>, call: NodeCall, body: Body) -> NodeApiResult<Body> {
        let target = call.target();
        let sent = run.git.call_node(&self.0, call.method, v1::without_version(&target), body);
        let sent = timeout(CALL_TIMEOUT, Box::pin(sent));
        sent.await.map_err(|_| invalid(format!("node {} did not respond in time", self.0.name)))?
    }

    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        run: &Run<'_>,
        call: Call,
    ) -> NodeApiResult<T> {
        read_json(self.send(run, v1::git_node_call(), json_body(&call)).await?).await
    }

    pub(super) async fn in_volume<T: DeserializeOwned>(
        &self,
        run: &Run<'_>,
        suffix: &str,
        action: Action,
    ) -> NodeApiResult<T> {
        let (namespace, name) =
            (run.record.namespace.clone(), format!("{}{suffix}", run.record.name));
        self.call(run, Call::Volume { namespace, name, action }).await
    }

    /// Stores trees in a volume, which is created if it is missing.
    pub(super) async fn store(
        &self,
        run: &Run<'_>,
        suffix: &str,
        root: &Path,
        trees: Vec<&Tree>,
    ) -> NodeApiResult<()> {
        if !trees.is_empty() && !has_volume(run, &self.0, suffix) {
            let (name, state) = (format!("{}{suffix}", run.record.name), run.store.0.state());
            let other = state.nodes().find(|it| it.id != self.0.id && has_volume(run, it, suffix));
            if let Some(other) = other.filter(|_| suffix == GIT_DATA_SUFFIX) {
                let (from, to) = (&other.name, &self.0.name);
                return Err(invalid(format!(
                    "the volume `{name}` is on node {from}; hint: move it to {to}"
                )));
            }
            let volume = json!({
                "Name": name, "Namespace": run.record.namespace, "PluginID": NAMED_PLUGIN, "NodeID": self.0.id,
            });
            run.api()?.send(v1::create_host_volume().body(&json!({ "Volume": volume }))).await?;
        }
        for tree in trees {
            let (digest, repository) = (tree.digest.clone(), run.record.id.clone());
            if !self.in_volume::<bool>(run, suffix, Action::HasTree(digest.clone())).await? {
                self.upload(run, root, tree).await?;
                self.in_volume::<()>(run, suffix, Action::StoreTree { digest, repository }).await?;
            }
        }
        Ok(())
    }

    async fn upload(&self, run: &Run<'_>, root: &Path, tree: &Tree) -> NodeApiResult<()> {
        let (mut file, mut offset) = (anonymous_file(root).map_err(|it| file_error(&it))?, 0);
        cpu_bound(|| tree.pack(root, &file).and_then(|()| file.rewind()))
            .map_err(|it| file_error(&it))?;
        loop {
            let mut chunk = Vec::new();
            let length =
                (&file).take(CHUNK_BYTES).read_to_end(&mut chunk).map_err(|it| file_error(&it))?;
            if length == 0 {
                return Ok(());
            }
            let call = v1::git_node_upload().with("repository", &run.record.id);
            let call = call.with("offset", &offset.to_string());
            read_json::<()>(self.send(run, call, Body::from(chunk)).await?).await?;
            offset += length;
        }
    }

    /// Builds images. The caller has checked the grantor's permission.
    pub(super) async fn build(&self, run: &mut Run<'_>, request: Request) -> NodeApiResult<()> {
        let body = Body::from_stream(upload::with_files(request));
        let mut events = self.send(run, v1::build_images(), body).await?.into_data_stream();
        let follow = async {
            let mut pending = Vec::new();
            while let Some(Ok(chunk)) = events.next().await {
                pending.extend_from_slice(&chunk);
                while let Some(end) = pending.iter().position(|byte| *byte == b'\n') {
                    let event = serde_json::from_slice(pending.drain(..=end).as_slice());
                    match event {
                        Ok(Event::Building(name)) => run.log(&format!("Building {name}")).await,
                        Ok(Event::Output(line)) => run.output(&line).await,
                        Ok(Event::Done(_)) => return Ok(()),
                        Ok(Event::Error(text)) => return Err(invalid(text)),
                        // An empty line is a heartbeat.
                        Ok(_) | Err(_) => {}
                    }
                }
            }
            Err(fail(ErrorKind::Unavailable, "the node closed the connection during the build"))
        };
        timeout(BUILD_TIMEOUT, follow)
            .await
            .map_err(|_| invalid("the build timed out after 2 hours"))?
    }

    /// Updates the working copy to `tree`, or undoes that. First stops the services that mount a
    /// changed path, because they could write it meanwhile. The next save of the project starts them.
    pub(super) async fn merge(&self, run: &mut Run<'_>, tree: Option<&Tree>) -> NodeApiResult<()> {
        let id =
            format!("{}/{}/{}", run.record.id, run.deployment.number, run.deployment.start_time);
        let action = |is_dry_run| Action::Merge {
            id: id.clone(),
            tree: tree.map(|it| it.digest.clone()),
            is_dry_run,
        };
        let plan: Journal = self.in_volume(run, GIT_DATA_SUFFIX, action(true)).await?;
        let (job, volume) =
            (run.record.project_key(), format!("{}{GIT_DATA_SUFFIX}", run.record.name));
        let names: BTreeSet<String> = {
            let state = run.store.0.state();
            let live = state.allocs_by_job_non_terminal(&job).filter_map(|it| it.group());
            let all = state.job(&job).into_iter().flat_map(|it| it.task_groups.iter()).chain(live);
            all.filter(|it| mounts_any(it, &volume, &plan.paths))
                .map(|it| it.name.clone())
                .collect()
        };
        if !names.is_empty() {
            let listed = Vec::from_iter(names.clone()).join(", ");
            run.log(&format!("Stopping {listed} to change files in a writable mount")).await;
            if tree.is_some() {
                run.output("hint: a service whose mounts all end in `:ro` keeps running").await;
            }
            let groups = Groups { job, names };
            if let Some(job) = run.store.0.state().job(&groups.job) {
                let running =
                    job.task_groups.iter().filter(|it| it.count > 0 && groups.contains(&it.name));
                run.journal.suspended.extend(running.map(|it| (it.name.clone(), it.count)));
            }
            run.save().await?;
            jobs::edit(run.store, &groups.job, None, |job, _| {
                for group in job.task_groups.iter_mut().filter(|it| groups.contains(&it.name)) {
                    group.count = 0;
                }
            })
            .await?;
            groups.await_exit(run.store).await?;
        }
        let done: Journal = self.in_volume(run, GIT_DATA_SUFFIX, action(false)).await?;
        if tree.is_some() && !done.conflicts.is_empty() {
            let paths: Vec<_> = done.conflicts.iter().map(|it| it.to_string_lossy()).collect();
            let text = "these files keep the changes of a service, and lack those of the commit";
            run.warn(&format!("{text}: {}", paths.join(", "))).await;
        }
        Ok(())
    }
}

fn mounts_any(group: &TaskGroup, volume: &str, paths: &BTreeSet<PathBuf>) -> bool {
    let configs = group.tasks.iter().filter_map(|task| task.config.as_ref());
    let mounts =
        configs.flat_map(|config| items(config, "mount")).filter(|it| it["source"] == volume);
    let options = mounts.filter_map(Value::as_object).flat_map(|it| items(it, "volume_options"));
    options
        .filter_map(|it| Path::new(it["subpath"].as_str()?).strip_prefix(WORKING_COPY).ok())
        .any(|mounted| paths.iter().any(|path| path.starts_with(mounted)))
}
