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
use stead_change::{Step, Steps};
use stead_feature::calls::{json_body, read_json};
use stead_feature::fail;
use stead_http::Body;
use stead_http::node_api::NodeApiResult;
use stead_model::bind_mount::items;
use stead_model::host_volume::{NAMED_PLUGIN, named_key};
use stead_model::project::GIT_DATA_SUFFIX;
use stead_model::{Node, TaskGroup};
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
                    let event = stead_sys::json::from_slice(pending.drain(..=end).as_slice());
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

    /// Adds the steps that update the working copy to `tree` and back. Returns the groups that mount a
    /// changed path, which must stop for that, because they could write it meanwhile.
    pub(super) async fn plan_merge(
        &self,
        run: &mut Run<'_>,
        tree: &Tree,
        steps: &mut Steps,
    ) -> NodeApiResult<BTreeSet<String>> {
        let (job, volume) =
            (run.record.project_key(), format!("{}{GIT_DATA_SUFFIX}", run.record.name));
        let call = |tree: Option<&Tree>, is_dry_run| Call::Volume {
            namespace: run.record.namespace.clone(),
            name: volume.clone(),
            action: Action::Merge {
                id: run.current.change.clone(),
                tree: tree.map(|it| it.digest.clone()),
                is_dry_run,
            },
        };
        let plan: Journal = self.call(run, call(Some(tree), true)).await?;
        let path = v1::without_version(&v1::git_node_call().path).to_owned();
        let step = |tree| Step {
            node: self.0.id.clone(),
            path: path.clone(),
            body: json!(call(tree, false)),
        };
        steps.switch.push(step(Some(tree)));
        steps.revert.push(step(None));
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
            run.log(&format!("Files in a writable mount change, which stops {listed}")).await;
            run.output("hint: a service whose mounts all end in `:ro` keeps running").await;
        }
        if !plan.conflicts.is_empty() {
            let paths: Vec<_> = plan.conflicts.iter().map(|it| it.to_string_lossy()).collect();
            let text = "these files keep the changes of a service, and lack those of the commit";
            run.warn(&format!("{text}: {}", paths.join(", "))).await;
        }
        Ok(names)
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
