//! Provides the image of a task, pulling it if necessary.

use std::sync::Arc;
use std::time::Duration;

use stead_driver::{ImageNeed, ImageRoot};
use stead_image::{Auth, Image, ImageError, Progress, PullPolicy, Reference, Request, Store};
use stead_sys::error::{self, Kind};
use tokio::sync::Notify;

use super::prepare::PrepareError;

/// Default for `image_pull_timeout`.
const PULL_TIMEOUT: Duration = Duration::from_mins(5);

/// Time the registry has to report a newer `latest` before the local copy is used.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Ensures that the required image is in the store. The returned `Image` protects it from garbage
/// collection. Calls `on_pull` if the registry is contacted.
pub(super) async fn ensure(
    store: &Store,
    need: &ImageNeed,
    began: impl FnOnce(),
) -> Result<Image, PrepareError> {
    let wrong = |source| PrepareError::Reference { image: need.reference.clone(), source };
    let reference: Reference = need.reference.parse().map_err(wrong)?;
    let is_latest = reference.is_latest();
    let platform = need
        .platform
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(|source| PrepareError::Platform { image: need.reference.clone(), source })?;
    let request = Request::new(reference.clone()).for_platform(platform);
    let present = store.find(&request);
    let policy = if let (Some(_), false) = (&present, need.force_pull || is_latest) {
        PullPolicy::IfNotPresent
    } else {
        began();
        PullPolicy::Always
    };
    let auth = match &need.auth {
        Some(auth) => {
            Auth::Basic { username: auth.username.clone(), password: auth.password.clone() }
        }
        None => Auth::Configured,
    };
    let patience = need.pull_timeout.map_or(PULL_TIMEOUT, Duration::from_secs);
    let fallback = present.filter(|_| !need.force_pull);
    let only_asks = fallback.is_some() && is_latest;
    let moves = Arc::new(Notify::new());
    let progress = {
        let moves = Arc::clone(&moves);
        Progress::new(move |_| moves.notify_one())
    };
    let late = async {
        // Once a download has started, the full pull timeout applies.
        if only_asks && tokio::time::timeout(ASK_TIMEOUT, moves.notified()).await.is_err() {
            return;
        }
        tokio::time::sleep(patience).await;
    };
    let request = request.auth(auth).policy(policy);
    let pulled = tokio::select! {
        // Cancel safe: completed layers stay in the store.
        pulled = pull(store, request, need.auth_soft_fail, &progress) => Some(pulled),
        () = late => None,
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
            image: need.reference.clone(),
            seconds: patience.as_secs(),
        }),
    }
}

/// Pulls an image. With `auth_soft_fail`, retries anonymously if the registry rejects the
/// credentials.
async fn pull(
    store: &Store,
    request: Request,
    soft: bool,
    progress: &Progress,
) -> Result<Image, ImageError> {
    match store.ensure(&request, progress).await {
        Err(error) if soft && error.kind() == Kind::Denied => {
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
