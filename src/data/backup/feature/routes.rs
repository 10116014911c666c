//! `/v1/backup/…` and `/v1/client/backup/…`.

use std::sync::Arc;

use serde::Deserialize;
use stead_alert::{Alert, Event};
use stead_feature::{Route, decode, decode_or_default, fail, respond, routes};
use stead_http::feature_api::FeatureResponse;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Capability::{ReadFs, ReadJob, SubmitJob};
use stead_model::acl::Level::{Read, Write};
use stead_sys::error::ErrorKind;
use stead_view::{BackupCheckRequest, BackupKey, BackupOperation, BackupPrune};

use super::leader::queue::Work;
use super::leader::records::Settings;
use super::leader::upkeep::{Task, Upkeep};
use super::leader::{
    configure, data, project_files, restore, review, setup, status, test_restore, trash, upkeep,
};
use super::{Backups, node};
use crate::request::Request;
use crate::settings;

pub(super) const ALL: &[Route<Backups>] = routes! { |cx: Backups, r|
    Get "backup/status", Operator(Read), Leader
        => respond(&status::overview(cx, &cx.store()?, r.param("target"))?);
    Get "backup/list", Operator(Read), Leader
        => respond(&status::list(cx, &target(cx, r.param("target"))?).await?);
    Get "backup/operation", Operator(Read), Leader
        => respond(&status::operation(cx, &cx.store()?, r.param("id"))?);
    Get "backup/config", Management, Leader => respond(&target(cx, r.param("target"))?.config);
    Put "backup/config", Management, Leader
        => respond(&configure::apply(cx, &cx.store()?, r.param("target"), decode(r.body)?).await?);
    Delete "backup/config", Management, Leader => {
        configure::turn_off(cx, &cx.store()?, r.param("target")).await?;
        respond(&serde_json::Map::new())
    };
    Put "backup/accept", Management, Leader
        => respond(&review::accept(cx, &cx.store()?, decode(r.body)?).await?);
    Put "backup/project-files", Management, Leader => {
        project_files::put(&cx.store()?, decode(r.body)?).await?;
        respond(&serde_json::Map::new())
    };
    Get "backup/key", Management, Leader
        => respond(&BackupKey { key: target(cx, r.param("target"))?.key.expose().to_owned() });
    Put "backup/run", Operator(Write), Leader
        => respond(&cx.queue.push(&cx.store()?, Work::Backup, false)?);
    Put "backup/check", Operator(Write), Leader
        => check(cx, r.param("target"), &decode_or_default(r.body)?);
    Put "backup/prune", Management, Leader
        => prune(cx, r.param("target"), decode_or_default(r.body)?).await;
    Put "backup/repair", Management, Leader => {
        let RepairRequest { target } = decode_or_default(r.body)?;
        respond(&start(cx, Task::Repair, r.param("target"), target)?)
    };
    Put "backup/files", Management, Leader
        => respond(&restore::files::list(cx, &cx.store()?, &decode(r.body)?).await?);
    Put "backup/cancel", Operator(Write), Leader => respond(&cx.queue.cancel(r.param("id"))?);
    Put "backup/restore", Management, Leader
        => {
        let (wanted, no_trash): (Request, _) = (decode(r.body)?, r.param("no_trash") == "true");
        if wanted.subject.dry_run {
            return start_restore(cx, &wanted, no_trash).await;
        }
        detach(cx, move |cx| async move { start_restore(&cx, &wanted, no_trash).await }).await
    };
    Get "backup/setup", Management, Leader => respond(&setup::read(&cx.store()?, r.param("target"))?);
    Put "backup/setup", Management, Leader =>
        respond(&setup::save(cx, &cx.store()?, r.param("target"), decode(r.body)?).await?);
    Put "backup/setup/test", Management, Leader =>
        respond(&setup::test(cx, &cx.store()?, r.param("target"), decode(r.body)?).await?);
    Put "backup/test-restore", Operator(Write), Leader =>
        respond(&test_restore::start(cx, &cx.store()?)?);
    Get "checklist", Management, Leader => respond(&test_restore::checklist(cx, &cx.store()?)?);
    Delete "checklist", Management, Leader => {
        cx.store()?.put(test_restore::DISMISSED, &true).await?;
        respond(&serde_json::Map::new())
    };
    Get "data/volumes", Namespace(&[ReadJob]), Leader => respond(&data::volumes(cx, &r).await?);
    Get "data/backups", Namespace(&[ReadFs]), Leader => respond(&data::copies(cx, &r).await?);
    Get "data/files", Namespace(&[ReadFs]), Leader => respond(&data::list(cx, &r).await?);
    Get "data/download", Namespace(&[ReadFs]), Leader => data::download(cx, &r).await;
    Put "data/upload", Namespace(&[SubmitJob]), Leader => respond(&data::upload(cx, &r).await?);
    Put "client/backup/*", Management, Node => match r.id() {
        node::files::ROUTE => node::files::serve(cx, r.body).await,
        node::receive::ROUTE => respond(&node::receive::serve(cx, r.body).await?),
        _ => node::serve(cx, r),
    };
    Get "trash", Operator(Read), Leader => respond(&trash::overview(cx, &cx.store()?).await);
    Delete "trash", Management, Leader => {
        let ids = (r.param("all") != "true").then(|| r.param("id"));
        respond(&trash::empty(cx, &cx.store()?, ids).await?)
    };
    Get "trash/plan", Management, Leader => {
        let store = &cx.store()?;
        let (node, entries) = trash::find(cx, store, r.param("id")).await?;
        let failed = restore::failed_writes(store, &entries)?;
        respond(&[failed, restore::Source::Trash(node, entries).shared(cx, store).await?].concat())
    };
    Put "trash/restore", Management, Leader => {
        let ids = r.param("id").to_owned();
        detach(cx, |cx| async move { restore_trash(&cx, &ids).await }).await
    };
    Put "node-call/trash/evicted", Management, Leader => {
        trash::evicted(cx, &cx.store()?, &stead_feature::feed::caller(&r), decode(r.body)?).await;
        respond(&())
    };
};

/// The body of `PUT /v1/backup/prune`, which extends [`stead_view::BackupPruneRequest`].
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct PruneRequest {
    dry_run: bool,
    now: bool,
    /// See [`Upkeep::access`].
    target: Option<serde_json::Value>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
struct RepairRequest {
    /// See [`Upkeep::access`].
    target: Option<serde_json::Value>,
}

fn target(cx: &Backups, name: &str) -> NodeApiResult<Settings> {
    Settings::of_target(&cx.store()?, name)
}

fn start(
    cx: &Backups,
    task: Task,
    name: &str,
    access: Option<serde_json::Value>,
) -> NodeApiResult<BackupOperation> {
    // The parser's message can quote a credential.
    let access = access.map(stead_sys::json::from_value).transpose();
    let access = access.map_err(|_| fail(ErrorKind::Invalid, "invalid target"))?;
    let (store, upkeep) = (&cx.store()?, Upkeep { task, name: name.to_owned(), access });
    upkeep.targets(store)?;
    cx.queue.push(store, Work::Upkeep(Box::new(upkeep)), false)
}

fn check(cx: &Backups, name: &str, request: &BackupCheckRequest) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    let percent = request.percent.unwrap_or(Settings::require(store)?.config.check_percent);
    let percent = settings::check_percent(percent).map_err(|it| fail(ErrorKind::Invalid, it))?;
    respond(&start(cx, Task::Check(percent), name, None)?)
}

async fn prune(cx: &Backups, name: &str, request: PruneRequest) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    if request.dry_run {
        return respond(&upkeep::plan_prune(cx, store, name).await?);
    }
    let operation = Some(start(cx, Task::Prune { now: request.now }, name, request.target)?);
    respond(&BackupPrune { operation, ..BackupPrune::default() })
}

async fn start_restore(
    cx: &Backups,
    wanted: &Request,
    no_trash: bool,
) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    let _planning = cx.planning.read().await;
    let (mut view, plan) = restore::plan(cx, store, wanted).await?;
    if !wanted.subject.dry_run {
        let source = restore::Source::Backup { plan: Arc::new(plan), no_trash };
        let operation = cx.queue.push(store, Work::Restore(source), false)?;
        for volume in &mut view.plan.volumes {
            volume.new_name = volume.new_name.replace(restore::UNKNOWN_ID, &operation.id);
        }
        view.plan.operation = Some(operation);
    }
    // Shows the CLI that the leader has not ignored them.
    let mut response = serde_json::json!(view);
    response["Options"] = serde_json::json!(wanted.options);
    respond(&response)
}

async fn restore_trash(cx: &Backups, ids: &str) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    let (node, entries) = trash::find(cx, store, ids).await?;
    respond(&cx.queue.push(store, Work::Restore(restore::Source::Trash(node, entries)), false)?)
}

/// Plans and queues a confirmed restore, even if the caller disconnects. An alert then reports a
/// refusal.
async fn detach<F>(
    cx: &Backups,
    start: impl FnOnce(Arc<Backups>) -> F,
) -> NodeApiResult<FeatureResponse>
where
    F: Future<Output = NodeApiResult<FeatureResponse>> + Send + 'static,
{
    let (work, alerts) = (Box::pin(start(cx.features()?.find()?)), Arc::clone(&cx.alerts));
    let (sender, result) = tokio::sync::oneshot::channel();
    cx.spawn("restore request", async move {
        let Err(Err(error)) = sender.send(work.await) else { return };
        let alert =
            Alert::new(Event::BackupFailed, "restore", "A restore failed to start", &error.text);
        alerts.notify(alert, &stead_sys::ids::uuid()).await;
    });
    result.await.map_err(|_| fail(ErrorKind::Unavailable, "the agent is stopping"))?
}
