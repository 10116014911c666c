//! Reads the [`Details`] of a node's part of a backup.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use stead_http::node_api::NodeApiResult;
use stead_model::AllocId;
use stead_sys::error::split_hint;
use stead_sys::file_system::FileSystem;

use super::change::MAX_STRAY_FILES;
use super::survey::{User, users, with_timeout};
use super::{Local, failed};
use crate::details::{Details, Directory, Place, TaskImage};
use crate::local::{links, uses};

/// Time for a task's secrets and templates, on which the name of its image may depend.
const IMAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Describes `host_paths`, the running and sleeping tasks, and those of `defined` that do not run. Omits a path
/// whose file system does not respond.
pub(super) async fn describe(
    local: &Local<'_>,
    host_paths: Vec<String>,
    defined: Vec<TaskImage>,
) -> NodeApiResult<Details> {
    let installation = installation(&local.dir).map_err(failed("read the state directory"))?;
    let mut details = Details::default();
    for host_path in host_paths {
        let (node_id, installation) = (local.client.node().id.to_string(), installation.clone());
        let checked = local.client.check_disks(&[host_path.as_str().into()]).await;
        // The hint is about starting tasks.
        let missing_disk = checked.err().map(|it| split_hint(&it).0.to_owned());
        let other_disk = local.client.other_disk(Path::new(&host_path)).await;
        let writers = local.client.writers();
        let read = move || {
            let path = Path::new(&host_path);
            let mut parents: Vec<_> = path.ancestors().skip(1).filter_map(directory).collect();
            parents.reverse();
            let (file_system, links) = (FileSystem::of(path)?, links::read(path));
            // A task can change a symlink between the two walks.
            let is_end = |real: &PathBuf| !links.is_empty() && links::lead_to(&links, path, real);
            let own = directory(
                &writers.resolve(path).ok().filter(is_end).unwrap_or_else(|| path.into()),
            );
            Ok(Place {
                node_id,
                host_path,
                file_system,
                installation,
                parents,
                links,
                own,
                missing_disk,
                other_disk,
                newly_excluded_bytes: 0,
            })
        };
        details.places.extend(with_timeout(read).await);
    }
    for task in users(local.client).await? {
        let image = image(local, &task).await.filter(|image| !details.images.contains(image));
        details.images.extend(image);
    }
    for task in defined {
        if !details.images.iter().any(|running| running.is_same(&task)) {
            details.images.extend(last_pulled(local, task));
        }
    }
    Ok(details)
}

/// Returns the image with which a stopped task would start on this node.
fn last_pulled(local: &Local<'_>, task: TaskImage) -> Option<TaskImage> {
    let request = stead_image::Request::new(task.image.parse().ok()?);
    let digest = local.client.images()?.last_digest(&request)?.to_string();
    let node = local.client.node();
    let (node_id, node_name) = (node.id.to_string(), node.name.clone());
    Some(TaskImage { node_id, node_name, reference: task.image.clone(), digest, ..task })
}

/// Identifies a directory that no backup holds, and that a rebuilt node therefore creates again.
fn installation(dir: &Path) -> io::Result<String> {
    let meta = dir.metadata()?;
    let created = meta.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Ok(created.map_or_else(|| meta.ino().to_string(), |time| time.as_nanos().to_string()))
}

fn directory(path: &Path) -> Option<Directory> {
    let meta = path.metadata().ok().filter(|meta| meta.is_dir() && path.parent().is_some())?;
    let (uid, gid, mode) = (meta.uid(), meta.gid(), meta.mode() & 0o7777);
    Some(Directory { path: path.to_owned(), uid, gid, mode })
}

async fn image(local: &Local<'_>, running: &User) -> Option<TaskImage> {
    let (job, group) = running.alloc.job.as_deref().zip(running.alloc.group())?;
    let written = uses::image(job, group, group.task(&running.name)?)?;
    let source = local.client.image_source(running.alloc.id.as_str(), &running.name);
    let (wanted, id) = tokio::time::timeout(IMAGE_TIMEOUT, source).await.ok()?.ok()?;
    let (wanted, id, node) = (wanted?, id?, local.client.node());
    Some(TaskImage {
        node_id: node.id.to_string(),
        node_name: node.name.clone(),
        digest: local
            .client
            .registry_digest(&wanted, id)
            .map(|it| it.to_string())
            .unwrap_or_default(),
        reference: wanted.reference,
        id: id.to_string(),
        ..written
    })
}

/// Serves [`super::change::stray_files`].
pub(super) async fn stray_files(
    local: &Local<'_>,
    containers: Vec<(AllocId, String)>,
) -> BTreeMap<String, Vec<String>> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    for (alloc, task) in containers {
        let paths = local.client.stray_files(alloc.as_str(), &task, MAX_STRAY_FILES).await;
        if !paths.is_empty() {
            found.entry(task).or_default().extend(paths);
        }
    }
    found
}
