//! Provides the image of a task, pulling it if necessary.

use std::sync::Arc;
use std::time::Duration;

use stead_driver::{ImageRequirement, ImageRoot};
use stead_image::{Auth, Image, ImageError, Progress, PullPolicy, Reference, Request, Store};
use stead_sys::error::{self, ErrorKind};
use tokio::sync::Notify;

use super::prepare::PrepareError;

/// Default for `image_pull_timeout`.
const DEFAULT_PULL_TIMEOUT: Duration = Duration::from_mins(5);

/// Time the registry has to report a newer `latest` before the local copy is used.
const UPDATE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Ensures that the required image is in the store. The returned `Image` protects it from garbage
/// collection. Calls `on_pull` if the registry is contacted.
pub(super) async fn ensure(
    store: &Store,
    requirement: &ImageRequirement,
    on_pull: impl FnOnce(),
) -> Result<Image, PrepareError> {
    let invalid_reference =
        |source| PrepareError::Reference { image: requirement.reference.clone(), source };
    let reference: Reference = requirement.reference.parse().map_err(invalid_reference)?;
    let is_latest = reference.is_latest();
    let platform =
        requirement.platform.as_deref().map(str::parse).transpose().map_err(|source| {
            PrepareError::Platform { image: requirement.reference.clone(), source }
        })?;
    let request = Request::new(reference.clone()).for_platform(platform);
    let present = store.find(&request);
    let policy = if let (Some(_), false) = (&present, requirement.force_pull || is_latest) {
        PullPolicy::IfNotPresent
    } else {
        on_pull();
        PullPolicy::Always
    };
    let auth = match &requirement.auth {
        Some(auth) => {
            Auth::Basic { username: auth.username.clone(), password: auth.password.clone() }
        }
        None => Auth::Configured,
    };
    let timeout = requirement.pull_timeout.map_or(DEFAULT_PULL_TIMEOUT, Duration::from_secs);
    let fallback = present.filter(|_| !requirement.force_pull);
    let is_update_check = fallback.is_some() && is_latest;
    let progressed = Arc::new(Notify::new());
    let progress = {
        let progressed = Arc::clone(&progressed);
        Progress::new(move |_| progressed.notify_one())
    };
    let timed_out = async {
        // Once a download has started, the full pull timeout applies.
        if is_update_check
            && tokio::time::timeout(UPDATE_CHECK_TIMEOUT, progressed.notified()).await.is_err()
        {
            return;
        }
        tokio::time::sleep(timeout).await;
    };
    let request = request.auth(auth).policy(policy);
    let pulled = tokio::select! {
        // Cancel safe: completed layers stay in the store.
        pulled = pull(store, request, requirement.auth_soft_fail, &progress) => Some(pulled),
        () = timed_out => None,
    };
    match pulled {
        Some(Ok(image)) => Ok(image),
        // If the registry is unreachable, use the local image, unless `force_pull` is set.
        Some(Err(error)) => match fallback {
            Some(image) => {
                tracing::warn!(image = %reference, error = error::chain(&error), "image pull failed; using the local copy");
                Ok(image)
            }
            None => Err(PrepareError::Image(error)),
        },
        None => fallback.ok_or_else(|| PrepareError::PullTimeout {
            image: requirement.reference.clone(),
            seconds: timeout.as_secs(),
        }),
    }
}

/// Pulls an image. With `auth_soft_fail`, retries anonymously if the registry rejects the
/// credentials.
async fn pull(
    store: &Store,
    request: Request,
    auth_soft_fail: bool,
    progress: &Progress,
) -> Result<Image, ImageError> {
    match store.ensure(&request, progress).await {
        Err(error) if auth_soft_fail && error.kind() == ErrorKind::Denied => {
            tracing::warn!(image = %request.reference, "registry rejected the credentials; retrying anonymously");
            store.ensure(&request.auth(Auth::Anonymous), progress).await
        }
        pulled => pulled,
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
