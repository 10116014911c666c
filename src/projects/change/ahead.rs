//! The snapshot before `compose run` starts new code, as for a migration by hand.
//!
//! It stops nothing and is never rolled back. Its point belongs to the running version. The change that
//! installs the same code takes the point over, so that its undo returns to before the run.

use serde_json::Value;
use stead_backup::feature::node::{self as volumes, change as remote};
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::{JobKey, Nanos, Task, image_pin};
use stead_plan::api::{RunRequest, Started, Status};
use stead_plan::point::{Image, Point};
use stead_plan::risk::{Consent, Origin};
use stead_plan::version::Version;
use stead_project::draft::{self, Session};
use stead_project::{Record, points};
use stead_sys::{clock, ids};

use crate::code::{self, NODE_TIMEOUT};
use crate::journal::Scope;
use crate::{Changes, Part, Proposal, copies, data, node};

/// The time in which a change of any code adopts a run, as when the owner corrects the tag after it.
pub(crate) const SAME_UPDATE: Nanos = Nanos::from_secs(86_400);

/// `PUT changes/snapshot`. The result has no ID if no snapshot is needed.
pub(crate) async fn start(
    cx: &Changes,
    session: &Session,
    request: &RunRequest,
) -> NodeApiResult<Started> {
    let (store, key, mut idle) = (&session.store, &session.key, Started::default());
    idle.progress.status = Status::Applied;
    let (_guard, record) = session.open_for(&stead_compose::record::Edit::default()).await?;
    let Some(before) = draft::installed(&record)? else { return Ok(idle) };
    let Some(image) = new_code(cx, store, &before, request).await else { return Ok(idle) };
    let nodes = data::nodes(store, &before.job);
    if find(cx, store, key, nodes.iter(), &[&image], Nanos::ZERO).await?.is_some() {
        return Ok(idle);
    }
    let index = store.0.state().job(key).map_or(0, |it| it.job_modify_index);
    let before = Version { variables: [].into(), ..before };
    let after = Version { definition: None, ..before.clone() };
    let proposal = Proposal {
        id: ids::uuid(),
        origin: Origin::Up,
        consent: Consent::All,
        parts: vec![Part { before: Some(before), after, index, ..Part::default() }],
        ahead: Some(image),
        ..Proposal::default()
    };
    Box::pin(cx.propose(store, None::<&mut Record>, proposal)).await
}

/// Returns the image of the run, if that is another version of a service's code.
async fn new_code(
    cx: &Changes,
    store: &Store,
    before: &Version,
    RunRequest { service, config }: &RunRequest,
) -> Option<Image> {
    let task = Task { config: Some(config.clone()), ..Task::default() };
    let reference = config.get("image")?.as_str()?.to_owned();
    let mut image = Image { task: service.clone(), reference, ..Image::default() };
    // A service that runs only on request, such as `migrate`, has the image of another.
    let own = before.images.iter().find(|it| it.task == *service);
    let related = before.images.iter().filter(|it| match own {
        Some(own) => own == *it,
        None => image_pin::is_same_repository(&it.reference, &image.reference),
    });
    let related: Vec<&Image> = related.collect();
    related.first()?;
    if let Some(node) = data::nodes(store, &before.job).first().and_then(|id| node(store, id).ok())
    {
        let ids = remote::image_ids(&cx.backups, &node, std::slice::from_ref(&task));
        let ids = tokio::time::timeout(NODE_TIMEOUT, ids).await;
        image.id = ids.ok().and_then(|it| it.ok()?.pop()).unwrap_or_default();
    }
    let old = own.and_then(|it| code::task_of(before, it)?.config.as_ref());
    let differs = |key: &str| {
        old.zip(config.get(key))
            .is_some_and(|(old, new)| old.get(key).unwrap_or(&Value::Null) != new)
    };
    (differs("entrypoint") || differs("args") || !related.iter().any(|it| it.is_same(&image)))
        .then_some(image)
}

/// Returns the point from before a run of one of the `images`, while the trash has its data. Falls
/// back to a run of other code for the same service, if that was `within` this time.
pub(crate) async fn find<'a>(
    cx: &Changes,
    store: &Store,
    key: &JobKey,
    nodes: impl Iterator<Item = &'a stead_model::NodeId> + Send,
    images: &[&Image],
    within: Nanos,
) -> NodeApiResult<Option<Point>> {
    let is_of = |point: &Point| {
        point.ahead.as_ref().is_some_and(|ran| {
            images
                .iter()
                .any(|it| it.is_same(ran) || (it.id.is_empty() && it.written == ran.reference))
        })
    };
    let mut all = points::of(store, key)?;
    let is_recent = |point: &Point| {
        clock::unix_nanos() - point.time < within.0
            && point.ahead.as_ref().is_some_and(|ran| images.iter().any(|it| it.task == ran.task))
    };
    all.retain(|it| is_of(it) || is_recent(it));
    all.sort_by_key(|it| (!is_of(it), it.time));
    let mut trash = Vec::new();
    for id in nodes.filter(|_| !all.is_empty()) {
        trash.extend(volumes::trash(&cx.backups, &node(store, id)?).await?);
    }
    Ok(all.into_iter().find(|point| {
        point.volumes.values().flatten().all(|name| copies::entry_of(&trash, point, name).is_some())
    }))
}

/// Adopts or deletes the points of runs, once a change has replaced the app's code or its data. Can be
/// repeated.
pub(crate) async fn conclude(store: &Store, scope: &Scope) -> NodeApiResult<()> {
    let key = scope.key();
    let (all, version) = (points::of(store, &key)?, scope.point.version);
    if let Some(adopted) = all.iter().find(|it| it.operation == scope.ahead) {
        // These have the run's writes, so no earlier version may get them in place of the adopted point.
        let is_later = |it: &&Point| it.time > adopted.time && it.version < version;
        for point in all.iter().filter(|it| it.ahead.is_none() && !it.has_failed).filter(is_later) {
            points::put(store, &key, &Point { version, ..point.clone() }).await?;
        }
    }
    for point in all.into_iter().filter(|it| it.ahead.is_some()) {
        if scope.ahead == point.operation {
            points::put(store, &key, &Point { version, ahead: None, ..point }).await?;
        } else {
            points::delete(store, &key, &point).await?;
        }
    }
    Ok(())
}
