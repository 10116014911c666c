//! Runs the requests of a node, one at a time.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::net::Ipv4Addr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use stead_driver::Driver;
use stead_image::{Image, Platform, Progress, Reference, Store};
use stead_sys::error::chain;
use stead_sys::tasks::{TaskSet, blocking};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;

use crate::buildctl::{self, Arguments, Goal, Process};
use crate::daemon::{self, Daemon};
use crate::error::failed_to;
use crate::network::{self, Namespace, OpenNetwork};
use crate::registry::{self, Registry};
use crate::{BuildError, Event, Request, Secret, Switch, Target, registries, upload};

const IMAGE_META: &str = "stead_build_image";
const DEFAULT_IMAGE: &str = "moby/buildkit:v0.35.2";
const CACHE_META: &str = "stead_build_cache_mb";
const DEFAULT_CACHE_MB: u32 = 5000;
/// Maximum number of requests that run or wait.
const MAX_REQUESTS: usize = 16;
/// Length after which an error gets no more lines.
const MAX_CAUSE_BYTES: usize = 4096;
const START_TIMEOUT: Duration = Duration::from_mins(2);
const START_POLL_INTERVAL: Duration = Duration::from_millis(50);
const PRUNE_TIMEOUT: Duration = Duration::from_mins(5);
/// A silent response gets an empty line this often, which detects a caller that is gone.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(2);

type Result<T> = std::result::Result<T, BuildError>;
/// The ID of each target's image.
type Built = BTreeMap<String, String>;

/// The node's settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Holds the cache, and the files of the running request.
    pub dir: PathBuf,
    /// The parent cgroup of tasks.
    pub cgroup_parent: String,
    /// `client.meta` of the configuration. Dynamic metadata would let a token choose the image.
    pub meta: BTreeMap<String, String>,
}

/// The builder of a node. It has no process or timer between requests.
#[derive(Debug)]
pub struct Builder {
    pub(crate) settings: Settings,
    pub(crate) store: Store,
    pub(crate) driver: Driver,
    pub(crate) network: Box<dyn OpenNetwork>,
    tasks: TaskSet,
    requests: Arc<Semaphore>,
    /// Held while the work directory and the cache are in use.
    turn: Mutex<()>,
}

impl Builder {
    /// Creates the builder, and removes the leftovers of an interrupted build.
    pub fn new(
        settings: Settings,
        store: Store,
        driver: Driver,
        network: Box<dyn OpenNetwork>,
        tasks: &TaskSet,
    ) -> Arc<Self> {
        let (requests, turn) = (Arc::new(Semaphore::new(MAX_REQUESTS)), Mutex::new(()));
        let builder = Arc::new(Self {
            settings,
            store,
            driver,
            network,
            tasks: tasks.clone(),
            requests,
            turn,
        });
        if builder.work_dir().exists() {
            let builder = Arc::clone(&builder);
            tasks.spawn("build cleanup", async move {
                let _turn = builder.turn.lock().await;
                log_failure(builder.clean_up().await);
            });
        }
        builder
    }

    pub(crate) fn work_dir(&self) -> PathBuf {
        self.settings.dir.join("work")
    }

    fn create_dir(&self) -> Result<()> {
        let created = DirBuilder::new().mode(0o700).recursive(true).create(&self.settings.dir);
        created.map_err(failed_to("create the build directory"))
    }

    /// Starts the request in an [`upload`], and streams its events as lines of JSON.
    pub async fn serve(
        self: &Arc<Self>,
        body: upload::Chunks,
    ) -> Result<BoxStream<'static, Bytes>> {
        self.create_dir()?;
        let (request, files) = upload::receive(body, &self.settings.dir).await?;
        let lines = stream::unfold(self.start(request, files)?, |mut events| async {
            let line = match timeout(HEARTBEAT_INTERVAL, events.recv()).await {
                Ok(event) => serde_json::to_string(&event?).ok()?,
                Err(_) => String::new(),
            };
            Some((Bytes::from(line + "\n"), events))
        });
        Ok(lines.boxed())
    }

    /// Starts a request, whose paths are on this node or in the tar archive `files`. Dropping the
    /// receiver cancels it.
    pub fn start(
        self: &Arc<Self>,
        request: Request,
        files: Option<File>,
    ) -> Result<Receiver<Event>> {
        request.validate()?;
        self.create_dir()?;
        let cache_mb =
            self.settings.meta.get(CACHE_META).map_or(Ok(DEFAULT_CACHE_MB), |it| it.parse());
        let cache_mb = cache_mb.map_err(|_| {
            BuildError::Invalid(format!("invalid `client.meta.{CACHE_META}`: expected a number"))
        })?;
        let permit =
            Arc::clone(&self.requests).try_acquire_owned().map_err(|_| BuildError::Busy)?;
        let (events, receiver) = mpsc::channel(64);
        let root = if files.is_some() { self.work_dir().join("files") } else { "/".into() };
        let run = Run { builder: Arc::clone(self), request, root, cache_mb, events };
        self.tasks.spawn("build", async move {
            let result = Box::pin(run.in_turn(files)).await;
            drop(permit);
            run.emit(result.map_or_else(|error| Event::Error(chain(&error)), Event::Done)).await;
        });
        Ok(receiver)
    }
}

fn log_failure(result: Result<()>) {
    if let Err(error) = result {
        tracing::warn!(error = %chain(&error), "failed to clean up after a build");
    }
}

/// One request.
struct Run {
    builder: Arc<Builder>,
    request: Request,
    /// The directory that the request's paths start from.
    root: PathBuf,
    cache_mb: u32,
    events: Sender<Event>,
}

impl Run {
    async fn emit(&self, event: Event) {
        // `cancellable` detects a closed channel.
        drop(self.events.send(event).await);
    }

    async fn cancellable<T>(&self, work: impl Future<Output = T>) -> Result<T> {
        let stop = self.builder.tasks.stop_token();
        tokio::select! {
            biased;
            () = self.events.closed() => Err(BuildError::Cancelled),
            () = stop.cancelled() => Err(BuildError::Cancelled),
            result = work => Ok(result),
        }
    }

    async fn in_turn(&self, files: Option<File>) -> Result<Built> {
        let builder = &self.builder;
        if builder.turn.try_lock().is_err() {
            self.emit(Event::Output("Waiting for another build on this node".into())).await;
        }
        let _turn = self.cancellable(builder.turn.lock()).await?;
        builder.clean_up().await?;
        let mut steps = None;
        let result = Box::pin(self.with_daemon(files, &mut steps)).await;
        log_failure(builder.clean_up().await);
        if let Some(steps) = steps {
            log_failure(steps.remove().await.map_err(failed_to("remove the build's network")));
        }
        log_failure(builder.store.remove_replaced_builds().await.map_err(BuildError::from));
        result
    }

    async fn with_daemon(
        &self,
        files: Option<File>,
        steps: &mut Option<Namespace>,
    ) -> Result<Built> {
        let (builder, root) = (Arc::clone(&self.builder), self.root.clone());
        let caller = self.request.credentials.clone();
        let cluster = builder.store.cluster_docker_config().await;
        let prepared = blocking(move || {
            registries::copy_certificates(&builder.store, &builder.certificates())?;
            files.map_or(Ok(()), |files| upload::unpack(files, &root))?;
            let file =
                buildctl::in_memory(&registries::credentials(&builder.store, &cluster, &caller)?)?;
            let link = builder.work_dir().join("config.json");
            std::os::unix::fs::symlink(buildctl::shared_path(&file), link).map(|()| file)
        });
        let _credentials =
            prepared.await.map_err(failed_to("prepare the files and credentials"))?;
        let daemon = if let Some(daemon) = daemon::on_host(&self.request).await? {
            daemon
        } else {
            let image = self.cancellable(Box::pin(self.daemon_image())).await??;
            let created = self.builder.create_namespace(&self.request).await;
            *steps = created.map_err(|error| BuildError::Network(chain(&error)))?;
            Box::pin(self.builder.start_daemon(image, steps.as_ref())).await?
        };
        let result = self.cancellable(Box::pin(self.build_all(&daemon))).await;
        if let Some(container) = &daemon.container {
            let words =
                ["prune".into(), "--all".into(), format!("--keep-storage={}", self.cache_mb)];
            let stop = self.builder.tasks.stop_token();
            let prune = async { self.spawn(&daemon, &words)?.succeeds().await };
            let pruned = stop.run_until_cancelled(timeout(PRUNE_TIMEOUT, prune)).await;
            if !matches!(pruned, None | Some(Ok(Ok(true)))) {
                tracing::warn!("failed to limit the size of the build cache");
            }
            log_failure(container.handle.destroy().await.map_err(BuildError::from));
        }
        result?
    }

    async fn daemon_image(&self) -> Result<Image> {
        let Builder { settings, store, .. } = &*self.builder;
        let name = settings.meta.get(IMAGE_META).map_or(DEFAULT_IMAGE, String::as_str);
        let reference = name.parse::<Reference>().map_err(|error| {
            BuildError::Invalid(format!("invalid `client.meta.{IMAGE_META}`: {error}"))
        })?;
        if store.get(&reference).is_none() {
            self.emit(Event::Output(format!("Pulling {name}"))).await;
        }
        let pulled = store.ensure(&stead_image::Request::new(reference), &Progress::none()).await;
        pulled.map_err(|error| BuildError::Unavailable(chain(&error)))
    }

    fn spawn(&self, daemon: &Daemon, words: &[String]) -> std::io::Result<Process> {
        let (builder, mut command) = (&self.builder, stead_sys::command::command(&daemon.buildctl));
        command.args(["--addr", &daemon.address]).args(words).current_dir(builder.work_dir());
        command.envs(registries::environment(&builder.store, &builder.certificates()));
        // Credential helpers have their settings in the home directory.
        command.envs(std::env::var_os("HOME").map(|home| ("HOME", home)));
        command.env("DOCKER_CONFIG", builder.work_dir());
        Process::spawn(command)
    }

    async fn wait_until_ready(&self, daemon: &Daemon) -> Result<()> {
        let Some(container) = &daemon.container else { return Ok(()) };
        let ready = async {
            let words = ["debug".to_owned(), "workers".to_owned()];
            while !self.spawn(daemon, &words)?.succeeds().await? {
                tokio::time::sleep(START_POLL_INTERVAL).await;
            }
            Ok::<_, std::io::Error>(())
        };
        tokio::select! {
            biased;
            _ = timeout(START_TIMEOUT, container.handle.wait()) => Err(self.builder.daemon_failure()),
            ready = ready => ready.map_err(failed_to("run the image's /usr/bin/buildctl")),
        }
    }

    async fn build_all(&self, daemon: &Daemon) -> Result<Built> {
        self.wait_until_ready(daemon).await?;
        let (store, archive) = (&self.builder.store, buildctl::archive(&self.builder.work_dir()));
        let (mut names, mut built, mut pushes) = (Vec::new(), Built::new(), Vec::new());
        for target in &self.request.targets {
            self.emit(Event::Building(target.tags[0].clone())).await;
            let bases = self.bases(target, &names);
            if self.request.is_check {
                self.solve(daemon, target, Goal::Check, bases).await?;
                continue;
            }
            if target.switches.contains(&Switch::Push) {
                pushes.push((target, bases.clone()));
            }
            self.solve(daemon, target, Goal::Archive, bases).await?;
            let image = Box::pin(store.load(&archive, None, &Progress::none())).await?.pop();
            let image = image.ok_or_else(|| {
                BuildError::Failed(target.name.clone(), "the result has no image".into())
            })?;
            built.insert(target.name.clone(), image.id.to_string());
            names.extend(target.names()?.into_iter().map(|name| (name, image.clone())));
        }
        for (target, bases) in pushes {
            self.solve(daemon, target, Goal::Push, bases).await?;
        }
        store.set_names(&names).await?;
        Ok(built)
    }

    /// Returns the images that `FROM` takes from the node, including those that were just `built`.
    fn bases(
        &self,
        target: &Target,
        built: &[(stead_image::Request, Image)],
    ) -> BTreeMap<String, Image> {
        let store = &self.builder.store;
        // Only a registry has the other platforms of a pulled image.
        let is_foreign =
            target.platform.as_ref().is_some_and(|it| it.parse().ok() != Some(Platform::host()));
        let is_multiple =
            target.switches.contains(&Switch::Push) && target.push_options.contains_key("platform");
        let prefers_registry = is_foreign || is_multiple || target.switches.contains(&Switch::Pull);
        let mut bases = BTreeMap::new();
        for name in store.list().into_iter().flat_map(|image| image.references) {
            let Ok(reference @ Reference::Registry(_)) = name.parse::<Reference>() else {
                continue;
            };
            let request = stead_image::Request::new(reference);
            if !(name.contains('@') || (prefers_registry && store.last_digest(&request).is_some()))
            {
                bases.extend(store.find(&request).map(|image| (name, image)));
            }
        }
        bases.extend(built.iter().map(|(name, image)| (name.reference.to_string(), image.clone())));
        bases
    }

    async fn solve(
        &self,
        daemon: &Daemon,
        target: &Target,
        goal: Goal,
        bases: BTreeMap<String, Image>,
    ) -> Result<()> {
        let mut cause: Option<String> = None;
        let solved = async {
            // BuildKit would take a file of the same name, size and time from another context.
            let forget = ["prune".to_owned(), "--filter=type==source.local".to_owned()];
            if !self.spawn(daemon, &forget)?.succeeds().await? {
                return Ok(false);
            }
            let registry = Registry::bind(self.builder.store.clone(), bases).await?;
            let aliases = registry.aliases()?;
            self.builder.select_network(target)?;
            let bridged = daemon.container.as_ref().filter(|_| !network::uses_host(target));
            let gateway =
                bridged.and_then(|it| it.gateway).unwrap_or_else(|| Ipv4Addr::LOCALHOST.into());
            let mut arguments =
                Arguments::new(target, goal, &self.root, &self.builder.work_dir(), gateway)?;
            let policy =
                arguments.attach(&Secret(registry::policy(&aliases).to_string().into()))?;
            arguments.flag("source-policy-file", [policy]);
            let mut process = self.spawn(daemon, &arguments.words)?;
            let relay = async {
                while let Some(mut line) = process.line().await? {
                    for (name, alias) in &aliases {
                        if line.contains(alias.as_str()) {
                            line = line.replace(alias.as_str(), name);
                        }
                    }
                    if let Some(cause) = cause.as_mut().filter(|it| it.len() < MAX_CAUSE_BYTES) {
                        cause.extend(["\n", line.as_str()]);
                    } else if let Some(text) = line.strip_prefix("error: ") {
                        cause = Some(text.to_owned());
                    } else {
                        self.emit(Event::Output(line)).await;
                    }
                }
                process.succeeds().await
            };
            tokio::select! {
                is_solved = relay => is_solved,
                Err(error) = registry.serve() => Err(error),
            }
        };
        if solved.await.map_err(failed_to("run buildctl"))? {
            return Ok(());
        }
        Err(BuildError::Failed(
            target.name.clone(),
            cause.unwrap_or_else(|| "buildctl has failed".into()),
        ))
    }
}
