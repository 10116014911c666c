//! A node's part of updates: queries registries and pulls images, with the node's mirrors and the
//! task's credentials. Also the leader's calls of these routes.

use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use stead_feature::calls::within;
use stead_feature::{Context, decode, fail};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_image::{Auth, Digest, ImageError, Name, Progress, Reference, Request, Store};
use stead_model::bind_mount::items;
use stead_model::{AllocId, Node, Task};
use stead_sys::error::{self, ErrorKind};

use super::Updates;
use super::finder::{Finder, LIST_TIMEOUT};
use crate::range::RangeState;
use crate::spec::{self, ImageName};
use crate::version::Follow;

const CHECK_TIMEOUT: Duration = Duration::from_secs(45);
const PULL_TIMEOUT: Duration = Duration::from_hours(1);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// The task whose image a request is about.
#[derive(Serialize, Deserialize)]
pub(super) struct Source {
    /// An allocation of the task on the node, or empty.
    pub alloc: AllocId,
    pub task: String,
    /// The task's `image`.
    pub image: String,
    /// The task's `auth` and `platform`, for a node without an allocation.
    pub config: Map<String, Value>,
}

/// The occasion of a check, which decides whether tags are listed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Urgency {
    /// An operator waits for the result, or the leader needs the tags above an idle range.
    #[default]
    Requested,
    /// The interval has passed. A long tag list may come from the cache.
    Scheduled,
    /// An update of the job is about to start.
    BeforeUpdate,
}

/// The request of `PUT /v1/client/updates/check`. 0.2.0 has only the source.
#[derive(Serialize, Deserialize)]
pub(super) struct Query {
    #[serde(flatten)]
    pub source: Source,
    #[serde(default)]
    pub urgency: Urgency,
    /// The tags and digests of the earlier results that may still be deployed.
    #[serde(default)]
    pub known: Vec<(String, String)>,
    /// Whether an installation waits, for which a part of a long tag list is enough.
    #[serde(default)]
    pub is_initial: bool,
}

/// The response of `PUT /v1/client/updates/check`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Found {
    /// Digest of the image that the task runs, or empty.
    pub running: String,
    /// The highest tag that the task follows, and its digest.
    pub tag: String,
    pub digest: String,
    /// The highest tag of the same form, if it is above `tag`.
    pub newest_tag: String,
    /// The highest tag of the same major version, if it is between `tag` and `newest_tag`.
    pub minor_tag: String,
    /// ID of the image that `digest` has for the task's platform, or empty.
    pub image_id: String,
    /// Whether `digest` has no other image for that platform than the running one.
    pub is_current: bool,
    /// The digests of [`Query::known`] that the registry has deleted.
    pub withdrawn: Vec<String>,
    /// `None` if a request for it has failed, and from a node that runs 0.3.0 or earlier.
    pub range: Option<RangeState>,
}

/// Returns the newest image that a task follows.
pub(super) async fn check(
    cx: &Context,
    node: &Arc<Node>,
    query: Query,
    follow: &Follow,
) -> NodeApiResult<Found> {
    let listing = if *follow == Follow::Digest { Duration::ZERO } else { LIST_TIMEOUT };
    call(cx, node, "check", &(query, follow.to_string()), CHECK_TIMEOUT + listing).await
}

/// Pulls `images` for a task, and keeps them on the node until [`release`].
pub(super) async fn hold(
    cx: &Updates,
    node: &Arc<Node>,
    source: Source,
    images: Vec<String>,
) -> NodeApiResult<()> {
    call(cx, node, "hold", &(source, images), PULL_TIMEOUT).await
}

/// Lets the node remove the images of [`hold`] that no task uses.
pub(super) async fn release(cx: &Updates, node: &Arc<Node>) -> NodeApiResult<()> {
    call(cx, node, "release", &(), RELEASE_TIMEOUT).await
}

/// Pulls the image of a task that is about to run on `node`, and keeps it until [`release_images`].
/// Skips an image that is not in a registry, or whose name or credentials only a task can expand.
pub async fn pull_image(cx: &Updates, node: &Arc<Node>, task: &Task) -> NodeApiResult<()> {
    let auth = task.config.iter().flatten().filter(|(key, _)| *key == "auth" || *key == "platform");
    let config: Map<String, Value> =
        auth.map(|(key, value)| (key.clone(), value.clone())).collect();
    let has_variable = config.values().any(|value| value.to_string().contains("${"));
    let image = spec::image_of(task).filter(|it| !has_variable && registry_name(it).is_ok());
    let Some(image) = image.map(str::to_owned) else { return Ok(()) };
    let source =
        Source { alloc: AllocId::default(), task: task.name.clone(), image: image.clone(), config };
    hold(cx, node, source, vec![image.clone()]).await.map_err(|error| {
        let hint = "hint: make the image available there, for example with `stead image pull`";
        fail(ErrorKind::Conflict, format!("failed to pull {image}: {}; {hint}", error.text))
    })
}

/// Like [`release`]. After a failure, the node keeps the images until its next update.
pub async fn release_images(cx: &Updates, node: &Arc<Node>) {
    release(cx, node).await.unwrap_or_default();
}

async fn call<T: DeserializeOwned>(
    cx: &Context,
    node: &Arc<Node>,
    action: &str,
    body: &(impl Serialize + Sync),
    timeout: Duration,
) -> NodeApiResult<T> {
    let (name, seconds) = (&node.name, timeout.as_secs());
    let late = format!("node {name} or its registry did not respond within {seconds} s");
    within(timeout, late, cx.put_node(node, &format!("client/updates/{action}"), body)).await?
}

/// Serves [`check`].
pub(super) async fn serve_check(cx: &Updates, body: &[u8]) -> NodeApiResult<Found> {
    let (query, follow): (Query, String) = decode(body)?;
    let follow: Follow = follow.parse().map_err(|cause| invalid(&cause))?;
    let mut access = Access::of(cx, &query.source).await?;
    let found = access.find(cx, &query, &follow).await;
    if access.falls_back(found.as_ref().err()) {
        return access.find(cx, &query, &follow).await;
    }
    found
}

/// Serves [`hold`].
pub(super) async fn serve_hold(cx: &Updates, body: &[u8]) -> NodeApiResult<()> {
    let store = image_store(cx)?;
    let (source, images): (Source, Vec<String>) = decode(body)?;
    let mut access = Access::of(cx, &source).await?;
    for (index, image) in images.iter().enumerate() {
        let mut held = access.hold(cx, store, image).await;
        if access.falls_back(held.as_ref().err()) {
            held = access.hold(cx, store, image).await;
        }
        // The others are for a rollback. A registry may have deleted them.
        if index + 1 == images.len() {
            held?;
        }
    }
    Ok(())
}

pub(super) fn image_store(cx: &Updates) -> NodeApiResult<&Store> {
    cx.node()?.images().ok_or_else(|| fail(ErrorKind::Unavailable, "the node has no image store"))
}

fn invalid(cause: &(dyn std::error::Error + 'static)) -> NodeApiError {
    fail(ErrorKind::Invalid, error::chain(cause))
}

pub(super) fn failed(cause: &ImageError) -> NodeApiError {
    fail(cause.kind(), error::chain(cause))
}

pub(super) fn registry_name(image: &str) -> NodeApiResult<Name> {
    match image.parse::<Reference>().map_err(|cause| invalid(&cause))? {
        Reference::Registry(name) => Ok(name),
        _ => Err(fail(ErrorKind::Invalid, format!("image `{image}` is not in a registry"))),
    }
}

/// The way in which a task pulls its image.
struct Access {
    request: Request,
    /// Whether rejected credentials are dropped, as with `auth_soft_fail`.
    is_auth_optional: bool,
    /// ID of the image that the task runs.
    running: Option<Digest>,
}

impl Access {
    async fn of(cx: &Updates, source: &Source) -> NodeApiResult<Self> {
        let mut request = Request::new(Reference::Registry(registry_name(&source.image)?));
        let node = cx.node()?;
        if node.alloc(source.alloc.as_str()).is_err() {
            let auth = items(&source.config, "auth").first();
            let field = |key: &str| auth?[key].as_str().filter(|it| !it.contains("${"));
            if let Some((username, password)) = field("username").zip(field("password")) {
                request.auth = Auth::Basic { username: username.into(), password: password.into() };
            }
            request.platform =
                source.config.get("platform").and_then(|it| it.as_str()?.parse().ok());
            return Ok(Self { request, is_auth_optional: true, running: None });
        }
        let found = node.image_source(source.alloc.as_str(), &source.task).await;
        let (wanted, running) = found.map_err(|cause| invalid(&cause))?;
        let wanted = wanted.ok_or_else(|| fail(ErrorKind::Invalid, "the task has no image"))?;
        let platform = wanted.platform.as_deref().map(str::parse::<stead_image::Platform>);
        request.platform = platform.transpose().map_err(|cause| invalid(&cause))?;
        if let Some(auth) = wanted.auth {
            request.auth = Auth::Basic { username: auth.username, password: auth.password };
        }
        Ok(Self { request, is_auth_optional: wanted.auth_soft_fail, running })
    }

    /// Returns whether to retry anonymously after `error`, and drops the credentials if so.
    fn falls_back(&mut self, error: Option<&NodeApiError>) -> bool {
        let retries = self.is_auth_optional && error.is_some_and(|it| it.kind == ErrorKind::Denied);
        if retries {
            self.request.auth = Auth::Anonymous;
        }
        retries
    }

    async fn find(&self, cx: &Updates, query: &Query, follow: &Follow) -> NodeApiResult<Found> {
        let name = ImageName::parse(&query.source.image);
        let finder = Finder {
            store: image_store(cx)?,
            cache: &cx.cache,
            request: &self.request,
            name: name.ok_or_else(|| fail(ErrorKind::Invalid, "the image has no tag"))?,
            running: self.running,
        };
        Box::pin(finder.find(follow, query)).await
    }

    async fn hold(&self, cx: &Updates, store: &Store, image: &str) -> NodeApiResult<()> {
        let reference = Reference::Registry(registry_name(image)?);
        let request = Request { reference, ..self.request.clone() };
        store.pin(&self.request, &request).await.map_err(|cause| failed(&cause))?;
        let pulled = store.ensure(&request, &Progress::none()).await;
        let pulled = pulled.map_err(|cause| failed(&cause))?;
        // Makes it eligible for removal, in case no task ever runs it.
        store.note_task(&pulled);
        let mut held = cx.held();
        held.retain(|known| known.id != pulled.id);
        held.push(pulled);
        Ok(())
    }
}
