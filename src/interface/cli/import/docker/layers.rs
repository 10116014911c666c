//! Copies the writable layers of containers, in which some programs keep their data.
//!
//! The files come from Docker's API, because each of its storage drivers has another layout.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use bytes::Bytes;
use stead_client::volume::local_data::HAS_DATA_FILE;
use stead_driver::layer;
use stead_image::Changes;
use stead_model::container::Hold;
use stead_sys::tasks::blocking;
use tokio::sync::mpsc;

use super::container::Container;
use super::files::Source;
use super::survey::{Level, Plan};
use super::{Context, Result, drift, journal};
use crate::exit::Failure;
use crate::output;

/// Number of the files of a layer that are named.
const MAX_NAMED_FILES: usize = 5;
/// The `Kind` of a deleted path in `docker diff`.
const DELETED: u64 = 2;
const DISCARD_HINT: &str = "-discard-changes imports the project without these files";

/// Whether the container's layer is copied if it has data. A layer fits only its own image.
fn is_kept(cx: &Context<'_>, source: &Source, container: &Container) -> bool {
    let service = source.loaded.project.service(container.service());
    !cx.args.discard_changes && service.is_some_and(|it| drift::has_image(it, container))
}

/// Whether `usermod` writes a file, as the entrypoints of linuxserver's images do at each start.
fn is_account_file(path: &str) -> bool {
    let name = path.strip_prefix("/etc/").map(|it| it.trim_end_matches('-'));
    matches!(
        name,
        Some("passwd" | "group" | "shadow" | "gshadow" | "subuid" | "subgid" | ".pwd.lock")
    )
}

/// Adds the container's layer to the plan.
pub(super) async fn check(
    cx: &Context<'_>,
    source: &Source,
    container: &Container,
    plan: &mut Plan,
) -> Result<()> {
    let changes = cx.docker.changes(&container.id).await?;
    let (name, mut files) = (container.name(), drift::written_files(container, &changes));
    if files.is_empty() {
        return Ok(());
    }
    let (result, hint) = if is_kept(cx, source, container) {
        let path = format!("/containers/{}/json?size=1", container.id);
        plan.layer_bytes +=
            u64::try_from(cx.docker.get::<Container>(&path).await?.size_rw).unwrap_or(0);
        ("are copied", "move any data to a volume, because an update discards these files")
    } else {
        ("stay in Docker", "`docker diff` lists them; `docker cp` and `stead compose cp` copy them")
    };
    files.retain(|it| !is_account_file(it));
    if files.is_empty() {
        return Ok(());
    }
    let count = files.len();
    files.truncate(MAX_NAMED_FILES);
    let problem = format!(
        "{name} has changed files outside its volumes, which {result} ({count}): {}",
        files.join(", ").escape_debug()
    );
    plan.add(Level::Warning, problem, hint);
    Ok(())
}

/// Creates the project's containers with their layers, if one has data. Docker's have stopped.
pub(super) async fn copy(cx: &Context<'_>, plan: &Plan, source: &Source) -> Result<()> {
    let mut layers = Vec::new();
    for container in source.containers.iter().filter(|it| is_kept(cx, source, it)) {
        // A program may save its data only when it stops.
        let listed = cx.docker.changes(&container.id).await?;
        if !drift::written_files(container, &listed).is_empty() {
            let mut changes = Changes::default();
            for it in listed.iter().filter(|it| !drift::is_mounted(container, &it.path)) {
                changes.add(&it.path, it.kind == DELETED);
            }
            layers.push((container, changes));
        }
    }
    if layers.is_empty() {
        return Ok(());
    }
    let mut services: BTreeSet<String> = source.started();
    services.extend(layers.iter().map(|(it, _)| it.service().to_owned()));
    cx.submit(source.name(), &journal::up(cx, plan, source, &services, "--no-start")).await?;
    let created = cx.containers(source.name()).await?;
    for (container, changes) in layers {
        cx.check_interrupt()?;
        let (name, service) = (container.name(), container.service());
        output::line(format!("Copying the changed files of {name}"));
        let replicas = source.containers.iter().filter(|it| it.service() == service);
        let (_, target) = replicas
            .zip(created.iter().filter(|it| it.service == service && !it.is_leaving))
            .find(|(old, new)| old.id == container.id && new.hold == Some(Hold::Created))
            .ok_or_else(|| Failure::new(format!("stead has not created {name}")))?;
        let state = cx.places.tasks_dir.join(&target.alloc_id).join(service);
        let (sender, chunks) = mpsc::channel(16);
        let archive = Download { chunks, current: Bytes::new() };
        let (sent, installed) = tokio::join!(
            cx.interrupt.run_until_cancelled(cx.docker.export(&container.id, sender)),
            blocking(move || install(&changes, archive, &state)),
        );
        cx.check_interrupt()?;
        sent.transpose().map_err(|failure| failure.hint(DISCARD_HINT))?;
        installed.map_err(|error| {
            Failure::with_context(&format!("failed to copy the files of {name}"), &error)
                .hint(DISCARD_HINT)
        })?;
    }
    Ok(())
}

/// Writes the layer of the task with the state directory `state`. Fails if the task has run.
fn install(changes: &Changes, archive: Download, state: &Path) -> io::Result<()> {
    layer::keep(state)?;
    let dir = layer::dir(state);
    let (new, scratch) = (dir.join("imported"), dir.join("scratch"));
    fs::create_dir(&new)?;
    fs::create_dir(&scratch)?;
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
    changes.unpack(archive, &new, &scratch)?;
    fs::write(dir.join(HAS_DATA_FILE), "")?;
    fs::rename(new, dir.join("upper"))?;
    stead_sys::remove_tree::remove(&scratch)?;
    Ok(nix::unistd::syncfs(File::open(dir)?)?)
}

/// A blocking reader of a download.
struct Download {
    chunks: mpsc::Receiver<Bytes>,
    current: Bytes,
}

impl Read for Download {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            // A complete archive has an end marker, after which it is not read.
            self.current = self.chunks.blocking_recv().ok_or(io::ErrorKind::UnexpectedEof)?;
        }
        let length = buffer.len().min(self.current.len());
        buffer[..length].copy_from_slice(&self.current.split_to(length));
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use super::is_account_file;

    #[test]
    fn only_the_account_files_of_the_system_need_no_warning() {
        assert!(["/etc/passwd", "/etc/group-", "/etc/.pwd.lock"].into_iter().all(is_account_file));
        assert!(!["/etc/mosquitto/passwd", "/passwd"].into_iter().any(is_account_file));
    }
}
