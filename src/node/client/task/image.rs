//! Provides the image of a task, pulling it if necessary.

use std::path::Path;
use std::time::Duration;

use stead_driver::{DriverError, ImageRequirement, ImageRoot, Plan, StoredHandle, TaskConfig};
use stead_image::{
    Auth, Image, ImageError, Notice, Progress, PullPolicy, Reference, Request, Store,
};
use stead_model::{Task, host_image, image_pin, job_meta, project};
use stead_sys::error::{self, ErrorKind};
use tokio::sync::watch;

use super::event::TaskEventKind;
use super::prepare::{PrepareError, TaskRef};
use crate::ClientEndpoint;
use crate::context::ClientContext;
use crate::journal::TaskRow;

/// Without `image_pull_timeout`, a pull fails once the node's pulls have read less than
/// [`MIN_PROGRESS_BYTES`] in this time.
const STALL_TIMEOUT: Duration = Duration::from_mins(5);
const MIN_PROGRESS_BYTES: u64 = 1 << 20;

/// Time the registry has for each response of the check for a newer `latest`, before the stored
/// image is used.
const UPDATE_CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// The keys of a task's `config` that affect a pull.
const PULL_KEYS: [&str; 9] = [
    "image",
    "auth",
    "auth_soft_fail",
    "force_pull",
    "image_pull_timeout",
    "platform",
    "os",
    "arch",
    "variant",
];
const REPEATED_PULL: &str = "Downloading the image that last ran; `stead image pull` or `stead \
                             compose up -pull always` gets the newest";

/// State of the check for a newer image. Every successful response updates it.
#[derive(Debug, Default)]
struct UpdateCheck {
    /// Whether the check is over, and a download follows.
    is_outdated: bool,
    /// The reason for the latest retry.
    failure: Option<String>,
}

/// Provides the image of `plan`, if it has one. An archive is read from `task_dir`.
pub(super) async fn of_plan(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    plan: &Plan,
    task_dir: &Path,
    emit: impl Fn(TaskEventKind),
) -> Result<Option<Image>, PrepareError> {
    let Some(requirement) = &plan.image else { return Ok(None) };
    let Some(archive) = plan.image_archive() else {
        return ensure(client, task_ref, requirement, emit).await.map(Some);
    };
    let image = || requirement.reference.clone();
    let store = client.images.as_ref().ok_or_else(|| PrepareError::NoStore(image()))?;
    let platform = (requirement.platform.as_deref().map(str::parse).transpose())
        .map_err(|source| PrepareError::Platform { image: image(), source })?;
    emit(TaskEventKind::Driver("Loading image".to_owned()));
    let loaded = store.load_beneath(task_dir, archive, &requirement.reference, platform).await;
    loaded.map(Some).map_err(PrepareError::Image)
}

impl ClientEndpoint {
    /// Pulls the missing image of a task that has no allocation yet. Skips an image in a file, and one
    /// whose name or credentials only an allocation can expand.
    #[doc(hidden)]
    pub async fn pull_for(&self, task: &Task) -> Result<(), PrepareError> {
        let mut config = task.config.clone().unwrap_or_default();
        config.retain(|key, _| PULL_KEYS.contains(&key.as_str()));
        let reference = image_pin::image_of(task).and_then(|it| it.parse::<Reference>().ok());
        let has_variable = config.values().any(|it| it.to_string().contains("${"));
        let Some(reference) =
            reference.filter(|it| it.host_path().is_none() && !has_variable && !task.is_built_in())
        else {
            return Ok(());
        };
        let plan =
            self.client.drivers.get(&task.driver)?.plan_unrestricted(&TaskConfig { config })?;
        let Some(mut wanted) = plan.image else { return Ok(()) };
        wanted.force_pull &= self.images().is_some_and(|store| store.get(&reference).is_none());
        Box::pin(ensure_for(&self.client, task, true, &wanted, drop)).await.map(drop)
    }
}

/// Provides the images that `plan` mounts. They stay in the store for as long as `own`.
pub(super) async fn provide_mounted(
    client: &ClientContext,
    task_ref: TaskRef<'_>,
    plan: &mut Plan,
    own: Option<&mut Image>,
    emit: impl Fn(TaskEventKind),
) -> Result<(), PrepareError> {
    let Some((own, base)) = own.zip(plan.image.clone()) else { return Ok(()) };
    for mount in plan.image_mounts() {
        let reference = mount.reference.clone();
        // The task's credentials may be for another registry.
        let wanted = ImageRequirement { reference, auth: None, force_pull: false, ..base.clone() };
        let image = Box::pin(ensure(client, task_ref, &wanted, &emit)).await?;
        (mount.id, mount.layers) = (image.id.to_string(), image.layers.clone());
        own.hold(image);
    }
    Ok(())
}

/// Protects the images of a task from garbage collection after an agent restart.
pub(super) fn recover(client: &ClientContext, row: &TaskRow) -> Option<Image> {
    let store = client.images.as_ref()?;
    let find = |id: &str| store.get(&id.parse().ok()?);
    let mut own = find(row.image.as_ref()?)?;
    store.note_task(&own);
    for image in row.handle.iter().flat_map(StoredHandle::mounted_images).filter_map(|id| find(&id))
    {
        own.hold(image);
    }
    Some(own)
}

/// Returns the stored image that Podman finds for a name without a registry. It names the images
/// that it builds `localhost/<name>`.
fn built_by_podman(store: &Store, name: &str) -> Option<Image> {
    let registry = name.split_once('/').map_or("", |(first, _)| first);
    let is_short = !registry.contains(['.', ':']) && registry != "localhost";
    store.get(&format!("localhost/{name}").parse().ok().filter(|_| is_short)?)
}

/// Ensures that the image that `task` requires is in the store. The returned `Image` protects it
/// from garbage collection. Reports a pull, and the use of a stale image, through `emit`.
async fn ensure(
    client: &ClientContext,
    TaskRef { job, group, task, .. }: TaskRef<'_>,
    requirement: &ImageRequirement,
    emit: impl Fn(TaskEventKind),
) -> Result<Image, PrepareError> {
    // With automatic updates, a restart must not bypass the snapshot and the rollback.
    let keeps_image =
        project::is_project(job) || stead_model::update_policy::is_automatic(job, group, task);
    ensure_for(client, task, keeps_image, requirement, emit).await
}

/// Like [`ensure`]. With `keeps_image`, a tag has the image that it last had on this node.
async fn ensure_for(
    client: &ClientContext,
    task: &Task,
    keeps_image: bool,
    requirement: &ImageRequirement,
    emit: impl Fn(TaskEventKind),
) -> Result<Image, PrepareError> {
    let image = || requirement.reference.clone();
    let store = client.images.as_ref().ok_or_else(|| PrepareError::NoStore(image()))?;
    let reference: Reference = (requirement.reference.parse())
        .map_err(|source| PrepareError::Reference { image: image(), source })?;
    if reference.host_path().is_some() {
        check_host_path(client, task, &requirement.reference, &emit)?;
    }
    let platform = (requirement.platform.as_deref().map(str::parse).transpose())
        .map_err(|source| PrepareError::Platform { image: image(), source })?;
    // Podman and Compose pull only an image that is missing, whatever its tag.
    let is_podman = task.driver == "podman";
    if is_podman && let Some(image) = built_by_podman(store, &requirement.reference) {
        return Ok(image);
    }
    let is_latest = reference.is_latest() && !is_podman && !keeps_image;
    let request = Request::new(reference).for_platform(platform);
    let stored = store.find_pinned(&request).await.map_err(PrepareError::Image)?;
    let pull_policy = own_pull_policy(task, &requirement.reference);
    // No registry has the name that a rollback or a restore has given to an image.
    if pull_policy == Some("never")
        || (stored.is_some() && requirement.reference.contains(":restored-"))
    {
        return stored
            .ok_or_else(|| PrepareError::Image(ImageError::NotPresent { image: image() }));
    }
    // A registry may have an unrelated image under the name of a built one.
    let is_built = stored.as_ref().is_some_and(|image| store.is_built(&image.id));
    if pull_policy == Some("build") || (is_built && (keeps_image || !requirement.force_pull)) {
        return stored.ok_or_else(|| {
            let reason = format!(
                "this node has not built the image `{}`; hint: run `stead compose up -build` in \
                 the project's directory",
                image()
            );
            DriverError::Start { task: task.name.clone(), reason }.into()
        });
    }
    let stored = stored.filter(|_| !requirement.force_pull);
    let is_repeated = keeps_image
        && stored.is_none()
        && !requirement.force_pull
        && store.last_digest(&request).is_some();
    let policy = if stored.is_some() && !is_latest {
        PullPolicy::IfNotPresent
    } else {
        let text = if is_repeated { REPEATED_PULL } else { "Downloading image" };
        emit(TaskEventKind::Driver(text.to_owned()));
        PullPolicy::Always
    };
    let auth = requirement.auth.as_ref().map_or(Auth::Configured, |auth| Auth::Basic {
        username: auth.username.clone(),
        password: auth.password.clone(),
    });
    let (progress, check) = watch_update_check();
    let request = request.auth(auth).policy(policy);
    let reason = tokio::select! {
        biased;
        // Cancel safe: completed layers stay in the store.
        pulled = pull(store, request, requirement, &progress, is_repeated) => match pulled {
            Err(error) if stored.is_some() => error::chain(&error),
            pulled => return pulled,
        },
        reason = update_check_timeout(check), if stored.is_some() && is_latest => reason,
    };
    tracing::warn!(image = %image(), error = %reason, "image update failed; using the stored image");
    emit(TaskEventKind::Driver(format!("Using the stored image, which may be stale: {reason}")));
    let newest = stored
        .as_ref()
        .filter(|_| requirement.platform.is_none())
        .and_then(|it| store.newest_of_tag(&it.reference));
    newest.or(stored).ok_or_else(|| PrepareError::Image(ImageError::NotPresent { image: image() }))
}

/// A service's `pull_policy` does not apply to the images of its hooks and mounts.
fn own_pull_policy<'a>(task: &'a Task, reference: &str) -> Option<&'a str> {
    let is_own = task.config.as_ref()?.get("image")? == reference;
    job_meta::pull_policy(task).text.filter(|_| is_own)
}

/// Fails unless the task may read the image `reference` from a path on this node.
fn check_host_path(
    client: &ClientContext,
    task: &Task,
    reference: &str,
    emit: impl Fn(TaskEventKind),
) -> Result<(), DriverError> {
    // The servers have authorized a path that is written in the job.
    if host_image::written(task) == Some(reference) || host_image::is_open(&client.node.borrow()) {
        return Ok(());
    }
    let what = format!("image `{reference}` from an interpolated host path");
    let error =
        DriverError::NotAllowed { driver: "docker", what, setting: "volumes { enabled = true }" };
    if client.safe_defaults {
        return Err(error);
    }
    emit(TaskEventKind::Driver(format!("With safe_defaults = true this task would fail: {error}")));
    Ok(())
}

fn watch_update_check() -> (Progress, watch::Receiver<UpdateCheck>) {
    let (sender, receiver) = watch::channel(UpdateCheck::default());
    let progress = Progress::none().with_notices(move |notice| {
        sender.send_if_modified(|check| {
            check.is_outdated |= notice == Notice::Outdated;
            let Notice::Retrying(reason) = notice else { return true };
            check.failure = Some(reason.to_owned());
            false
        });
    });
    (progress, receiver)
}

/// Returns the reason once the registry has been silent or failing for too long. Never completes
/// after a newer image was found.
async fn update_check_timeout(mut check: watch::Receiver<UpdateCheck>) -> String {
    // A registry that alternates between challenges and errors must not extend the check forever.
    let deadline = tokio::time::Instant::now() + UPDATE_CHECK_TIMEOUT * 4;
    loop {
        let silence = deadline.min(tokio::time::Instant::now() + UPDATE_CHECK_TIMEOUT);
        let changed = tokio::time::timeout_at(silence, check.changed()).await;
        if check.borrow().is_outdated {
            return std::future::pending().await;
        }
        if !matches!(changed, Ok(Ok(()))) {
            let failure = check.borrow().failure.clone();
            return failure.unwrap_or_else(|| "the registry did not respond in time".to_owned());
        }
    }
}

/// Pulls an image within its timeout. With `auth_soft_fail`, retries anonymously if the registry
/// rejects the credentials. `is_repeated` selects the image that the tag last had on this node.
async fn pull(
    store: &Store,
    request: Request,
    requirement: &ImageRequirement,
    progress: &Progress,
    is_repeated: bool,
) -> Result<Image, PrepareError> {
    let ensure = |request: Request| async move {
        if is_repeated {
            Box::pin(store.ensure_unchanged(&request, progress)).await
        } else {
            store.ensure(&request, progress).await
        }
    };
    let pulled = async {
        match ensure(request.clone()).await {
            Err(error) if requirement.auth_soft_fail && error.kind() == ErrorKind::Denied => {
                tracing::warn!(image = %request.reference, "registry rejected the credentials; retrying anonymously");
                ensure(request.auth(Auth::Anonymous)).await
            }
            pulled => pulled,
        }
    };
    let timeout = requirement.pull_timeout.map(Duration::from_secs);
    tokio::select! {
        biased;
        pulled = pulled => pulled.map_err(PrepareError::Image),
        waited = pull_timeout(timeout, || store.bytes_read()) => {
            let image = requirement.reference.clone();
            Err(PrepareError::PullTimeout { image, seconds: waited.as_secs() })
        }
    }
}

/// Completes after `timeout`, or without one when pulls stall. Returns the time waited. Progress
/// counts for the whole node, because a pull may be queued behind others.
async fn pull_timeout(timeout: Option<Duration>, bytes_read: impl Fn() -> u64) -> Duration {
    let (interval, mut waited) = (timeout.unwrap_or(STALL_TIMEOUT), Duration::ZERO);
    loop {
        let before = bytes_read();
        tokio::time::sleep(interval).await;
        waited += interval;
        if timeout.is_some() || bytes_read() - before < MIN_PROGRESS_BYTES {
            return waited;
        }
    }
}

/// Converts an image to the driver's representation.
pub(super) fn root(image: &Image) -> ImageRoot {
    let config = &image.config;
    ImageRoot {
        layers: image.layers.clone(),
        env: config.env.clone(),
        entrypoint: config.entrypoint.clone(),
        cmd: config.cmd.clone(),
        user: config.user.clone(),
        work_dir: config.working_dir.clone(),
        stop_signal: Some(config.stop_signal.clone()).filter(|signal| !signal.is_empty()),
    }
}
