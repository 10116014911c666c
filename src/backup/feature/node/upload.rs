//! The node's part of a backup. A failure of one item does not stop the others, unless it is the
//! repository's.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use stead_http::node_api::NodeApiResult;
use stead_sys::clock;
use stead_sys::tasks::blocking;

use super::journal::{self, Entry, Operation};
use super::survey::{self, Mounted, Survey};
use super::{BACKUP_ID, Local, Repository, capture, dump, engine_error, failed, swap};
use crate::local::copier::Copied;
use crate::local::inventory::{self, Volume};
use crate::local::uses::Use;
use crate::manifest::{self, Item, Kind, Status};
use crate::options::{BACKUP_META, EXCLUDE_META};
use crate::{Label, Origin, Session, Source};

/// Path of a node's configuration and identity in its snapshot.
const NODE_PATH: &str = "/stead/node";

/// Writes to the repository, and returns warnings.
pub(super) async fn probe(
    local: &Local<'_>,
    repository: &Repository,
) -> NodeApiResult<Vec<String>> {
    let mut session = Session::open(&repository.options(local.cx)).await.map_err(engine_error)?;
    session.probe().await.map_err(engine_error)?;
    let Some(target) = repository.target.directory() else { return Ok(Vec::new()) };
    let device = |path: &std::path::Path| path.metadata().map(|meta| meta.dev()).ok();
    let is_shared = device(target) == device(&local.cx.config.data_dir);
    let warning = format!(
        "{} is on the same file system as the data of node {}, so a disk failure destroys both",
        target.display(),
        local.client.node().name
    );
    Ok(Vec::from_iter(is_shared.then_some(warning)))
}

struct Run<'a> {
    local: &'a Local<'a>,
    survey: &'a Survey,
    backup_id: &'a str,
    session: Session,
    operation: Operation,
    items: Vec<Item>,
}

/// Saves the node's items. The caller removes the operation's copies.
pub(super) async fn backup(
    local: &Local<'_>,
    repository: &Repository,
    backup_id: &str,
    uses: Vec<Use>,
) -> NodeApiResult<Vec<Item>> {
    swap::discard_unfinished(local, BACKUP_ID).await;
    let session = Session::open(&repository.options(local.cx)).await.map_err(engine_error)?;
    let mut survey = survey::survey(local, uses).await?;
    survey.exclude_target(repository.target.directory());
    let (operation, survey) = (Operation::new(BACKUP_ID), &survey);
    let mut run = Run { local, survey, backup_id, session, operation, items: Vec::new() };
    let (saved, left_out): (Vec<&Volume>, Vec<&Volume>) =
        survey.volumes.iter().partition(|volume| volume.item.status == Status::Saved);
    let (live, copied): (Vec<&Volume>, Vec<&Volume>) = saved.into_iter().partition(|it| it.is_live);
    for part in inventory::partition(copied.len(), &links(&survey.running, &copied)) {
        let volumes: Vec<&Volume> = part.into_iter().map(|index| copied[index]).collect();
        run.copy_and_save(&volumes).await?;
    }
    for volume in live {
        let item = Item { method: "live".to_owned(), ..volume.item.clone() };
        let source = source(volume, volume.real.clone().unwrap_or_default(), None);
        run.save(item, Ok(source)).await?;
    }
    run.dumps_and_host().await?;
    run.items.extend(left_out.into_iter().map(|volume| volume.item.clone()));
    Ok(run.items.into_iter().map(|item| survey::on_node(local, item)).collect())
}

/// Returns the indexes of the volumes that each allocation writes.
fn links(running: &[Mounted], volumes: &[&Volume]) -> Vec<Vec<usize>> {
    let of_alloc = |first: &Mounted| {
        let tasks = running.iter().filter(|other| other.task.alloc.id == first.task.alloc.id);
        let written = tasks.flat_map(|task| &task.mounts).filter(|mount| !mount.read_only);
        let index = |path: &PathBuf| volumes.iter().position(|volume| volume.path() == path);
        written.filter_map(|mount| index(&mount.source)).collect()
    };
    running.iter().map(of_alloc).collect()
}

/// Returns the source for the data of `volume` at `path`.
fn source(volume: &Volume, path: PathBuf, origin: Option<Origin>) -> Source {
    if volume.item.is_file {
        return Source::File(path);
    }
    let literal = |path: &String| {
        let escape = |c: char| "\\[]{}*?!# ".contains(c).then_some('\\').into_iter().chain([c]);
        std::iter::once('/').chain(path.chars().flat_map(escape)).collect::<String>()
    };
    let excludes = volume.item.excluded.iter().map(literal).collect();
    Source::Directory { dir: path, excludes, origin }
}

/// Returns the path of an item in its snapshot.
fn snapshot_path(item: &Item) -> String {
    match item.kind {
        Kind::Dump => format!("/stead/dumps/{}/{}.dump", item.namespace, item.name),
        Kind::Volume if item.volume_key.is_empty() => {
            let parts = item.host_path.split('/').filter(|part| !part.is_empty());
            let parts: Vec<&str> =
                parts.map(|part| if part == ".." { "_" } else { part }).collect();
            format!("/stead/binds/{}", parts.join("/"))
        }
        Kind::Volume => format!("/stead/volumes/{}", item.volume_key),
        Kind::Node | Kind::State | Kind::Jobs => NODE_PATH.to_owned(),
    }
}

fn describe(item: &mut Item, copied: &Copied, pause: Option<Duration>) {
    let kind = if copied.may_reflink { "reflink copy" } else { "copy" };
    item.method = pause.map_or_else(
        || kind.to_owned(),
        |pause| format!("{kind}, paused for {} ms", pause.as_millis()),
    );
    if !copied.mounts.is_empty() {
        item.reason = format!("mounts within it are left out: {}", copied.mounts.join(", "));
    }
}

impl Run<'_> {
    async fn copy_and_save(&mut self, volumes: &[&Volume]) -> NodeApiResult<()> {
        let mut entries = Vec::new();
        for volume in volumes {
            let (path, keep) =
                (volume.real.clone().unwrap_or_default(), volume.item.excluded.clone());
            let entry = Entry { path, keep, ..Entry::default() };
            entries.push(self.operation.add(self.local, self.survey, entry).await?);
        }
        let names: Vec<&str> = volumes.iter().map(|volume| volume.item.name.as_str()).collect();
        let copied_at = clock::unix_nanos();
        let (results, pause) =
            match capture::capture(self.local, self.survey, &entries, &names.join(", ")).await {
                Ok(captured) => (captured.results, captured.pause),
                Err(error) => (vec![Err(error.text); entries.len()], None),
            };
        for ((volume, entry), result) in volumes.iter().zip(&entries).zip(results) {
            let mut item = volume.item.clone();
            let source = result.map(|copied| {
                describe(&mut item, &copied, pause);
                let origin = Origin { dir: entry.path.clone(), copied_at };
                source(volume, entry.staged(), copied.has_reliable_times.then_some(origin))
            });
            self.save(item, source.map_err(with_hint)).await?;
            journal::remove_dir(&entry.work_dir).await?;
        }
        self.operation.entries.clear();
        Ok(())
    }

    async fn dumps_and_host(&mut self) -> NodeApiResult<()> {
        let (local, survey) = (self.local, self.survey);
        let entry = Entry { path: local.dir.clone(), ..Entry::default() };
        let path = self.operation.add(local, survey, entry).await?.staged();
        for (item, task, command) in &survey.dumps {
            let on_progress = local.phase(format!("dumping {}", item.name));
            let dumped = dump::run(task, command, &path, on_progress).await;
            let source = dumped.map(|()| Source::File(path.clone())).map_err(|it| it.to_string());
            self.save(Item { method: "dump".to_owned(), ..item.clone() }, source).await?;
            journal::remove_dir(&path).await?;
        }
        let (recovery, dir) = (std::sync::Arc::clone(&local.cx.recovery), path.clone());
        let staged = blocking(move || {
            crate::local::paths::create_private(&dir)?;
            recovery.stage_host(&dir)
        });
        let staged = staged.await.map_err(failed("copy the node's configuration"));
        let source =
            staged.map_err(|error| error.text).map(|()| source(&Volume::default(), path, None));
        self.save(Item { kind: Kind::Node, ..Item::default() }, source).await
    }

    /// Uploads an item, or records why it has no source.
    async fn save(&mut self, mut item: Item, source: Result<Source, String>) -> NodeApiResult<()> {
        let (host, path) = (self.local.client.node().name.clone(), snapshot_path(&item));
        let tags = manifest::tags(self.backup_id, item.kind.as_str());
        let label = Label { host, path: path.clone(), tags };
        let saved = match source {
            Ok(source) => {
                let report =
                    self.local.phase(format!("uploading {} {}", item.kind.as_str(), item.name));
                let saved =
                    self.session.save(&label, &source, |it| report(it.done, it.total)).await;
                match saved.map_err(engine_error) {
                    Ok(saved) => Ok(saved),
                    // The remaining items would be paused and copied in vain.
                    Err(error) if self.session.probe().await.is_err() => return Err(error),
                    Err(error) => Err(error.text),
                }
            }
            Err(reason) => Err(reason),
        };
        match saved {
            Ok(saved) => {
                (item.status, item.snapshot, item.path) = (Status::Saved, saved.snapshot, path);
                (item.size_bytes, item.added_bytes) = (saved.bytes, saved.added_bytes);
                if let Some(warning) = saved.warnings.first().filter(|_| item.reason.is_empty()) {
                    item.reason.clone_from(warning);
                }
            }
            Err(reason) => (item.status, item.reason) = (Status::Failed, reason),
        }
        self.items.push(item);
        Ok(())
    }
}

fn with_hint(reason: String) -> String {
    if !crate::local::copier::is_out_of_space(&reason) {
        return reason;
    }
    format!(
        "{reason}; hint: free some space, or set the job's meta `{EXCLUDE_META}`, or \
         `{BACKUP_META} = \"live\"` to upload without a copy"
    )
}
