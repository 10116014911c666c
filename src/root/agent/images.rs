//! Implements the image API (`/v1/client/images`) on the local client's image store.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Write as _;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use stead_builder::{Builder, OpenNetwork, Settings};
use stead_client::endpoint::ImageUser as User;
use stead_client::{ClientConfig, ClientEndpoint as Node};
use stead_http::image_api::{
    Archive, ImageApi, ImageDetails, ImageEvent, ImageEvents, ImageInfo, ImageUser, LayerProgress,
    LayerStage, PullRequest, RemovedImages,
};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_image::{
    Auth, Details, Digest, Event, Image, ImageConfig, ImageError, Platform, Progress, PullPolicy,
    Reference, Removed, Request, Store, Summary,
};
use stead_model::Timestamp;
use stead_network::{Network, NetworkConfig};
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::TaskSet;
use tokio::sync::Notify;

/// Minimum interval between progress events: smooth enough for a progress bar, at negligible cost.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of a registry query, for which a plan waits.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum length of an image ID prefix.
const MIN_ID_PREFIX_LEN: usize = 6;

/// Image API of the local client.
#[derive(Debug, Clone)]
pub(crate) struct LocalImageApi {
    pub(crate) node: Node,
    pub(crate) store: Store,
}

/// Creates the node's builder, if the node runs containers.
pub(super) fn builder(node: &Node, config: &ClientConfig, tasks: &TaskSet) -> Option<Arc<Builder>> {
    let settings = Settings {
        dir: config.state_dir.join("build"),
        cgroup_parent: config.cgroup_parent.clone(),
        meta: config.meta.clone(),
    };
    let (store, driver) = (node.images()?.clone(), node.drivers().get("docker").ok()?);
    Some(Builder::new(settings, store, driver, Box::new(NodeNetwork(node.clone())), tasks))
}

#[derive(Debug)]
struct NodeNetwork(Node);

impl OpenNetwork for NodeNetwork {
    fn open_network(&self) -> BoxFuture<'_, std::io::Result<(Network, NetworkConfig)>> {
        self.0.open_network().boxed()
    }
}

fn failed(error: &ImageError) -> NodeApiError {
    NodeApiError { kind: error.kind(), text: error::chain(error) }
}

fn invalid(error: &(dyn std::error::Error + 'static)) -> NodeApiError {
    NodeApiError { kind: ErrorKind::Invalid, text: error::chain(error) }
}

fn platform(text: &str) -> NodeApiResult<Option<Platform>> {
    if text.is_empty() {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|error| invalid(&error))
}

fn parse_reference(text: Option<&str>) -> NodeApiResult<Option<Reference>> {
    text.map(|text| text.parse().map_err(|error| invalid(&error))).transpose()
}

fn info(summary: Summary, users: &[User]) -> ImageInfo {
    let users = users.iter().filter(|user| user.image == summary.id).map(|user| ImageUser {
        alloc: user.alloc.to_string(),
        job: user.job.clone(),
        task: user.task.clone(),
    });
    ImageInfo {
        id: summary.id.to_string(),
        references: summary.references,
        size: summary.size,
        layers: summary.layers,
        in_use: summary.in_use,
        users: users.collect(),
    }
}

fn describe((config, details): (Arc<ImageConfig>, Arc<Details>)) -> ImageDetails {
    ImageDetails {
        created: details.created.clone(),
        platform: format!("{}/{}", config.os, config.architecture),
        exposed_ports: config.exposed_ports.iter().cloned().collect(),
        volumes: config.volumes.iter().cloned().collect(),
        has_healthcheck: !details.health_command.is_empty(),
    }
}

async fn query<T>(work: BoxFuture<'_, Result<T, ImageError>>) -> NodeApiResult<T> {
    let result = tokio::time::timeout(QUERY_TIMEOUT, work).await.map_err(|_| NodeApiError {
        kind: ErrorKind::Unavailable,
        text: "the registry did not respond in time".to_owned(),
    });
    result?.map_err(|error| failed(&error))
}

fn removed(removed: &Removed) -> RemovedImages {
    let images = removed.images.iter().map(Digest::to_string).collect();
    RemovedImages { images, layers: removed.layers, bytes: removed.bytes }
}

impl LocalImageApi {
    fn infos(&self, wanted: impl Fn(&Digest) -> bool) -> Vec<ImageInfo> {
        let users = self.node.image_users();
        let found = self.store.list().into_iter().filter(|summary| wanted(&summary.id));
        found.map(|summary| info(summary, &users)).collect()
    }

    /// Resolves `text` as an image name, ID or ID prefix. An existing name takes precedence over a
    /// prefix.
    fn find(&self, text: &str, platform: Option<Platform>) -> NodeApiResult<Request> {
        let prefix = text.strip_prefix("sha256:").unwrap_or(text);
        let is_id =
            prefix.len() >= MIN_ID_PREFIX_LEN && prefix.bytes().all(|b| b.is_ascii_hexdigit());
        let listed = self.store.list();
        let exists = |request: &Request| match &request.reference {
            Reference::Id(id) => listed.iter().any(|image| image.id == *id),
            _ => self.store.find(request).is_some(),
        };
        let parsed = text.parse().map(|name| Request::new(name).for_platform(platform));
        match parsed {
            Ok(request) if !is_id || exists(&request) => return Ok(request),
            Err(error) if !is_id => return Err(invalid(&error)),
            Ok(_) | Err(_) => {}
        }
        let has_prefix =
            |image: &&Summary| image.id.hex().starts_with(&prefix.to_ascii_lowercase());
        let mut found = listed.iter().filter(has_prefix);
        match (found.next(), found.next()) {
            (Some(one), None) => Ok(Request::new(Reference::Id(one.id))),
            (Some(_), Some(_)) => {
                let text = format!("image ID prefix `{prefix}` matches multiple images");
                Err(NodeApiError { kind: ErrorKind::Conflict, text })
            }
            (None, _) => {
                let text = format!("image `{text}` is not in the store");
                Err(NodeApiError { kind: ErrorKind::NotFound, text })
            }
        }
    }

    /// Builds the error that names the users of an image that cannot be removed.
    fn in_use(&self, request: &Request) -> NodeApiError {
        let image = self.store.find(request);
        let mut text = format!("image `{}` is in use by ", request.reference);
        let users = self.node.image_users();
        let mut users =
            users.iter().filter(|user| Some(user.image) == image.as_ref().map(|i| i.id));
        let Some(first) = users.next() else {
            text.push_str("a pull or a starting task; hint: retry shortly");
            return NodeApiError { kind: ErrorKind::Conflict, text };
        };
        // Writing to a String cannot fail.
        write!(
            text,
            "allocation {} (job `{}`, task `{}`)",
            first.alloc.short(),
            first.job,
            first.task
        )
        .unwrap_or_default();
        match users.count() {
            0 => {}
            more => write!(text, " and {more} more").unwrap_or_default(),
        }
        NodeApiError { kind: ErrorKind::Conflict, text }
    }

    /// Runs `work` and streams its progress. A failure before the first event is returned as an
    /// error instead of a stream item.
    async fn events<F, W>(&self, work: W) -> NodeApiResult<ImageEvents>
    where
        W: FnOnce(Store, Progress) -> F,
        F: Future<Output = Result<Vec<Image>, ImageError>> + Send + 'static,
    {
        let tracker = Arc::new(PullProgress::default());
        let sink = Arc::clone(&tracker);
        let progress = Progress::new(move |event| sink.record(event));
        let work = work(self.store.clone(), progress).boxed();
        let api = self.clone();
        let state = PullStream { api, work: Some(work), tracker, queue: VecDeque::new() };
        let mut events = futures::stream::unfold(state, PullStream::next).boxed();
        match events.next().await {
            Some(Ok(first)) => Ok(futures::stream::iter([Ok(first)]).chain(events).boxed()),
            Some(Err(error)) => Err(error),
            None => Ok(events),
        }
    }
}

/// Progress of a pull, updated by many threads and sampled periodically.
#[derive(Debug, Default)]
struct PullProgress {
    /// Leaf lock: held briefly, and no other lock is taken under it.
    state: Mutex<PullProgressState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct PullProgressState {
    layers: Option<usize>,
    progress: BTreeMap<Digest, LayerProgress>,
    changed: BTreeSet<Digest>,
}

impl PullProgressState {
    /// Returns the layer's entry and marks it as changed.
    fn layer(&mut self, id: Digest) -> &mut LayerProgress {
        self.changed.insert(id);
        self.progress.entry(id).or_insert_with(|| LayerProgress {
            id: id.to_string(),
            stage: LayerStage::Pulling,
            bytes: 0,
            total: None,
        })
    }
}

impl PullProgress {
    fn state(&self) -> MutexGuard<'_, PullProgressState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self, event: Event) {
        {
            let mut state = self.state();
            match event {
                Event::Layers(count) => state.layers = Some(count),
                Event::Present(id) => state.layer(id).stage = LayerStage::Present,
                Event::Started { layer, bytes } => {
                    let layer = state.layer(layer);
                    (layer.stage, layer.bytes, layer.total) = (LayerStage::Pulling, 0, bytes);
                }
                Event::Read { layer, bytes } => {
                    let layer = state.layer(layer);
                    layer.bytes = layer.bytes.saturating_add(bytes);
                }
                Event::Done(id) => state.layer(id).stage = LayerStage::Done,
            }
        }
        self.changed.notify_one();
    }

    /// Returns the changes since the previous call.
    fn take(&self) -> Vec<ImageEvent> {
        let mut state = self.state();
        let mut events: Vec<ImageEvent> =
            state.layers.take().map(ImageEvent::Layers).into_iter().collect();
        let changed = std::mem::take(&mut state.changed);
        let layers = changed.iter().filter_map(|id| state.progress.get(id).cloned());
        events.extend(layers.map(ImageEvent::Layer));
        events
    }
}

/// State of an event stream. Dropping it cancels the work.
struct PullStream {
    api: LocalImageApi,
    work: Option<BoxFuture<'static, Result<Vec<Image>, ImageError>>>,
    tracker: Arc<PullProgress>,
    queue: VecDeque<NodeApiResult<ImageEvent>>,
}

impl PullStream {
    async fn next(mut self) -> Option<(NodeApiResult<ImageEvent>, Self)> {
        loop {
            if let Some(event) = self.queue.pop_front() {
                return Some((event, self));
            }
            let work = self.work.as_mut()?;
            let tracker = Arc::clone(&self.tracker);
            let paced = async {
                tracker.changed.notified().await;
                tokio::time::sleep(PROGRESS_INTERVAL).await;
            };
            let done = tokio::select! {
                biased;
                done = work => Some(done),
                // Cancelling this branch loses nothing: the changes stay in `PullProgress`.
                () = paced => None,
            };
            self.queue.extend(self.tracker.take().into_iter().map(Ok));
            if let Some(done) = done {
                self.work = None;
                let end = done.map(|images| {
                    let ids: BTreeSet<Digest> = images.iter().map(|image| image.id).collect();
                    // Release the pins first, so that the response does not show the images as in
                    // use.
                    drop(images);
                    ImageEvent::Images(self.api.infos(|id| ids.contains(id)))
                });
                self.queue.push_back(end.map_err(|error| failed(&error)));
            }
        }
    }
}

fn pull_request(request: PullRequest) -> NodeApiResult<Request> {
    let reference: Reference = request.reference.parse().map_err(|error| invalid(&error))?;
    let auth = match request.auth {
        Some(auth) if !auth.token.is_empty() => Auth::Bearer(auth.token),
        Some(auth) => Auth::Basic { username: auth.username, password: auth.password },
        None => Auth::Configured,
    };
    let wanted = Request::new(reference).policy(PullPolicy::Always).auth(auth);
    Ok(wanted.for_platform(platform(&request.platform)?))
}

impl ImageApi for LocalImageApi {
    fn list(&self) -> Vec<ImageInfo> {
        self.infos(|_| true)
    }

    fn details(&self, id: &str) -> Option<ImageDetails> {
        self.store.stored_config(&id.parse().ok()?).map(describe)
    }

    fn inspect<'a>(
        &'a self,
        image: &'a str,
        wanted: &'a str,
    ) -> BoxFuture<'a, NodeApiResult<ImageDetails>> {
        Box::pin(async move {
            let reference = image.parse::<Reference>().map_err(|error| invalid(&error))?;
            let request = Request::new(reference).for_platform(platform(wanted)?);
            query(self.store.inspect(&request.auth(Auth::Configured)).boxed()).await.map(describe)
        })
    }

    fn resolve<'a>(&'a self, image: &'a str) -> BoxFuture<'a, NodeApiResult<String>> {
        Box::pin(async move {
            let Some(Reference::Registry(name)) = parse_reference(Some(image))? else {
                let text = format!("image `{image}` is not in a registry");
                return Err(NodeApiError { kind: ErrorKind::Invalid, text });
            };
            Ok(query(self.store.remote_digest(&name, &Auth::Configured).boxed()).await?.to_string())
        })
    }

    fn stored_at(&self, id: &str) -> Option<Timestamp> {
        let time = self.store.stored_at(&id.parse().ok()?)?;
        Some(Timestamp(time.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok()?))
    }

    fn pull(&self, request: PullRequest) -> BoxFuture<'_, NodeApiResult<ImageEvents>> {
        async move {
            let wanted = pull_request(request)?;
            self.events(|store, progress| async move {
                store.note_request(vec![store.ensure(&wanted, &progress).await?])
            })
            .await
        }
        .boxed()
    }

    fn pull_unchanged(&self, request: PullRequest) -> BoxFuture<'_, NodeApiResult<ImageEvents>> {
        async move {
            let wanted = pull_request(request)?;
            self.events(|store, progress| async move {
                let is_known = store.last_digest(&wanted).is_some();
                match store.ensure_unchanged(&wanted, &progress).await {
                    // The job may have a digest of its own. If not, its task reports this error.
                    Err(error) if is_known && error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
                    pulled => pulled.map(|image| vec![image]),
                }
            })
            .await
        }
        .boxed()
    }

    fn load<'a>(
        &'a self,
        path: &'a str,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, NodeApiResult<ImageEvents>> {
        async move {
            let (path, name) = (Path::new(path).to_owned(), parse_reference(name)?);
            if !path.is_absolute() {
                let text = format!("path `{}` must be absolute", path.display());
                return Err(NodeApiError { kind: ErrorKind::Invalid, text });
            }
            self.events(|store, progress| async move {
                store.note_request(store.load(&path, name.as_ref(), &progress).await?)
            })
            .await
        }
        .boxed()
    }

    fn receive<'a>(
        &'a self,
        mut archive: Archive,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, NodeApiResult<ImageEvents>> {
        async move {
            let name = parse_reference(name)?;
            let mut upload = self.store.upload().map_err(|error| failed(&error))?;
            while let Some(chunk) = archive.next().await {
                let chunk = chunk.map_err(|error| NodeApiError {
                    kind: ErrorKind::Invalid,
                    text: format!("failed to receive the complete archive: {error}"),
                })?;
                upload.write(&chunk).await.map_err(|error| failed(&error))?;
            }
            drop(archive);
            self.events(|store, progress| async move {
                store.note_request(store.load_upload(upload, name.as_ref(), &progress).await?)
            })
            .await
        }
        .boxed()
    }

    fn remove<'a>(
        &'a self,
        image: &'a str,
        platform_name: Option<&'a str>,
    ) -> BoxFuture<'a, NodeApiResult<RemovedImages>> {
        async move {
            let request = self.find(image, platform(platform_name.unwrap_or_default())?)?;
            match self.store.remove_for(&request).await {
                Ok(outcome) => Ok(removed(&outcome)),
                Err(ImageError::InUse { .. }) => Err(self.in_use(&request)),
                Err(error) => Err(failed(&error)),
            }
        }
        .boxed()
    }

    fn gc(&self) -> BoxFuture<'_, NodeApiResult<RemovedImages>> {
        async move {
            // Images in use are pinned, including those of tasks that are still being prepared.
            let outcome = self.store.gc(&self.store.irreplaceable(), Duration::ZERO).await;
            outcome.map(|outcome| removed(&outcome)).map_err(|error| failed(&error))
        }
        .boxed()
    }
}
