//! A node's part of a deployment: the files in the project's volumes, and its images.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};
use stead_feature::{decode, fail, respond};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::NodeApiResult;
use stead_image::{Progress, Reference, Request, Store};
use stead_sys::error::{ErrorKind, chain};
use stead_sys::fs::free_bytes;
use stead_sys::tasks::blocking;
use stead_sys::tree::Entry;

use super::{Git, file_error, invalid};
use crate::fetch;
use crate::files::{self, merge};

/// Disk space that the files of a commit must leave free.
const RESERVED_DISK_BYTES: u64 = 256 << 20;

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Volume {
        namespace: String,
        name: String,
        action: Action,
    },
    /// Pulls an image that the node lacks.
    Pull {
        image: String,
        platform: Option<String>,
    },
    /// Removes the images whose names have the prefix, and do not occur in `used`.
    PruneImages {
        prefix: String,
        used: String,
    },
}

/// A function of [`files`] or [`merge`].
#[derive(Serialize, Deserialize)]
pub(super) enum Action {
    HasTree(String),
    /// Takes the tree from the upload of this repository.
    StoreTree {
        digest: String,
        repository: String,
    },
    Prune(String),
    Written(BTreeSet<PathBuf>),
    /// Without a tree, undoes the deployment's merge.
    Merge {
        id: String,
        tree: Option<String>,
        is_dry_run: bool,
    },
}

pub(super) async fn serve(git: &Git, body: &[u8]) -> NodeApiResult<FeatureResponse> {
    let call: Call = decode(body)?;
    match call {
        Call::Volume { namespace, name, action } => {
            let path = volume_path(git, &namespace, &name).await?;
            let scratch = fetch::scratch(git).map_err(|it| file_error(&it))?;
            let turn = Arc::clone(&git.writing).lock_owned().await;
            let done = blocking(move || {
                let _turn = turn;
                perform(&Entry::root(&path.canonicalize()?)?, action, scratch.path())
            });
            respond(&done.await.map_err(|it| file_error(&it))?)
        }
        Call::Pull { image, platform } => {
            // The task checks the permission for any other source.
            let Ok(reference @ Reference::Registry(_)) = image.parse::<Reference>() else {
                return respond(&());
            };
            let request =
                Request::new(reference).for_platform(platform.and_then(|it| it.parse().ok()));
            let store = images(git)?;
            if store.find(&request).is_none() {
                let pulled = Box::pin(store.ensure(&request, &Progress::none())).await;
                pulled.map_err(|it| invalid(format!("failed to pull {image}: {}", chain(&it))))?;
            }
            respond(&())
        }
        Call::PruneImages { prefix, used } => {
            let store = images(git)?;
            let mut names: Vec<String> =
                store.list().into_iter().flat_map(|it| it.references).collect();
            names.retain(|name| name.starts_with(&prefix) && !used.contains(name.as_str()));
            for name in names {
                let Ok(reference) = name.parse::<Reference>() else { continue };
                // An image that is in use stays until the next deployment.
                drop(store.remove_for(&Request::new(reference)).await);
            }
            respond(&())
        }
    }
}

fn images(git: &Git) -> NodeApiResult<&Store> {
    git.node()?.images().ok_or_else(|| invalid("the node does not run containers"))
}

async fn volume_path(git: &Git, namespace: &str, name: &str) -> NodeApiResult<PathBuf> {
    let mut all = git.node()?.dynamic_volumes().await.0.into_iter();
    let found = all.find(|it| {
        it.volume.is_named() && it.volume.namespace == namespace && it.volume.name == name
    });
    let unavailable =
        |cause: &str| fail(ErrorKind::Unavailable, format!("volume `{name}`: {cause}"));
    let found = found.ok_or_else(|| unavailable("the node does not have it"))?;
    if let Some(cause) = &found.unavailable {
        return Err(unavailable(cause));
    }
    if found.bound.is_some() || found.file_system.is_some() {
        return Err(invalid(format!(
            "invalid volume `{name}`: expected one without mount options"
        )));
    }
    Ok(found.volume.host_path.into())
}

fn perform(volume: &Entry, action: Action, scratch: &Path) -> io::Result<Value> {
    Ok(match action {
        Action::HasTree(digest) => files::has_tree(volume, &digest)?.into(),
        Action::StoreTree { digest, repository } => {
            if !files::is_digest(&digest) {
                return Err(io::ErrorKind::InvalidInput.into());
            }
            let (archive, unpacked) = (scratch.join("archive"), scratch.join("files"));
            fs::rename(upload_path(scratch, &repository), &archive)?;
            crate::unpack::unpack(&File::open(archive)?, &unpacked)?;
            if files::Tree::read(&unpacked, &[PathBuf::new()].into())?.digest != digest {
                return Err(io::Error::other("the upload is incomplete"));
            }
            files::store_tree(volume, &digest, &unpacked).map(|()| Value::Null)?
        }
        Action::Prune(used) => files::prune(volume, &used).map(|()| Value::Null)?,
        Action::Written(paths) => to_value(merge::written(volume, paths)?)?,
        Action::Merge { id, tree, is_dry_run } => to_value(match (tree, is_dry_run) {
            (Some(tree), true) => merge::plan(volume, &id, &tree)?,
            (Some(tree), false) => merge::apply(volume, &id, &tree)?,
            (None, true) => merge::plan_undo(volume, &id)?,
            (None, false) => merge::undo(volume, &id)?,
        })?,
    })
}

/// Each repository has one upload, beside the temporary directories.
fn upload_path(scratch: &Path, repository: &str) -> PathBuf {
    scratch.with_file_name(format!("upload-{}", crate::layout::alphanumeric(repository)))
}

/// Stores one part of an archive. The part at offset zero starts a new one.
pub(super) async fn receive(git: &Git, request: FeatureRequest<'_>) -> NodeApiResult<()> {
    let offset: u64 = request.param("offset").parse().map_err(|_| invalid("invalid offset"))?;
    let scratch = fetch::scratch(git).map_err(|it| file_error(&it))?;
    let (path, bytes) =
        (upload_path(scratch.path(), request.param("repository")), request.body.clone());
    let written = blocking(move || {
        let file = File::options().write(true).create(true).truncate(offset == 0).open(&path)?;
        // The archive is unpacked, and then copied.
        if free_bytes(&path)
            .is_some_and(|free| free.saturating_sub(RESERVED_DISK_BYTES) / 2 <= offset)
        {
            fs::remove_file(path)?;
            return Err(io::ErrorKind::StorageFull.into());
        }
        file.write_all_at(&bytes, offset)
    });
    written.await.map_err(|it| file_error(&it))
}
