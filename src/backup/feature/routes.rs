//! `/v1/backup/…` and `/v1/client/backup/…`.

use std::sync::Arc;

use stead_feature::{Route, decode, decode_or_default, fail, respond, routes};
use stead_http::feature_api::FeatureResponse;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::Level::{Read, Write};
use stead_sys::error::ErrorKind;
use stead_view::{BackupCheckRequest, BackupKey, BackupPrune, BackupPruneRequest, RestoreRequest};

use super::leader::queue::Work;
use super::leader::records::Settings;
use super::leader::{configure, project_files, restore, review, status, trash, upkeep};
use super::{Backups, node};
use crate::settings;

pub(super) const ALL: &[Route<Backups>] = routes! { |cx: Backups, r|
    Get "backup/status", Operator(Read), Leader => respond(&status::status(cx, &cx.store()?)?);
    Get "backup/list", Operator(Read), Leader
        => respond(&status::list(cx, &Settings::require(&cx.store()?)?).await?);
    Get "backup/operation", Operator(Read), Leader
        => respond(&status::operation(cx, &cx.store()?, r.param("id"))?);
    Get "backup/config", Management, Leader => respond(&Settings::require(&cx.store()?)?.config);
    Put "backup/config", Management, Leader
        => respond(&configure::apply(cx, &cx.store()?, decode(r.body)?).await?);
    Delete "backup/config", Management, Leader => {
        configure::turn_off(cx, &cx.store()?).await?;
        respond(&serde_json::Map::new())
    };
    Put "backup/accept", Management, Leader
        => respond(&review::accept(cx, &cx.store()?, decode(r.body)?).await?);
    Put "backup/project-files", Management, Leader => {
        project_files::put(&cx.store()?, decode(r.body)?).await?;
        respond(&serde_json::Map::new())
    };
    Get "backup/key", Management, Leader
        => respond(&BackupKey { key: Settings::require(&cx.store()?)?.key.expose().to_owned() });
    Put "backup/run", Operator(Write), Leader
        => respond(&cx.queue.push(&cx.store()?, Work::Backup, false)?);
    Put "backup/check", Operator(Write), Leader => check(cx, &decode_or_default(r.body)?);
    Put "backup/prune", Management, Leader => prune(cx, &decode_or_default(r.body)?).await;
    Put "backup/cancel", Operator(Write), Leader => respond(&cx.queue.cancel(r.param("id"))?);
    Put "backup/restore", Management, Leader => start_restore(cx, &decode(r.body)?).await;
    Put "client/backup/*", Management, Node => node::serve(cx, r);
    Get "trash", Operator(Read), Leader => respond(&trash::list(cx, &cx.store()?).await);
    Delete "trash", Management, Leader => {
        let ids = (r.param("all") != "true").then(|| r.param("id"));
        respond(&trash::empty(cx, &cx.store()?, ids).await?)
    };
    Put "node-call/trash/evicted", Management, Leader => {
        trash::evicted(cx, &cx.store()?, &stead_feature::catalog::caller(&r), decode(r.body)?).await;
        respond(&())
    };
};

fn check(cx: &Backups, request: &BackupCheckRequest) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    let percent = request.percent.unwrap_or(Settings::require(store)?.config.check_percent);
    let percent = settings::check_percent(percent).map_err(|it| fail(ErrorKind::Invalid, it))?;
    respond(&cx.queue.push(store, Work::Check(percent), false)?)
}

async fn prune(cx: &Backups, request: &BackupPruneRequest) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    if request.dry_run {
        return respond(&upkeep::plan_prune(cx, store).await?);
    }
    let operation = Some(cx.queue.push(store, Work::Prune, false)?);
    respond(&BackupPrune { operation, ..BackupPrune::default() })
}

async fn start_restore(cx: &Backups, wanted: &RestoreRequest) -> NodeApiResult<FeatureResponse> {
    let store = &cx.store()?;
    let (mut view, plan) = restore::plan(cx, store, wanted).await?;
    if !wanted.dry_run {
        let operation = cx.queue.push(store, Work::Restore(Arc::new(plan)), false)?;
        for volume in &mut view.volumes {
            volume.new_name = volume.new_name.replace(restore::UNKNOWN_ID, &operation.id);
        }
        view.operation = Some(operation);
    }
    respond(&view)
}
