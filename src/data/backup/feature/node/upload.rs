//! The node's part of a backup. A failure of one item does not stop the others, unless it is the
//! repository's.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::time::Duration;

use stead_client::volume::local_data::LocalData;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_sys::tasks::blocking;

use super::journal::{self, Entry, Operation};
use super::survey::{self, Survey};
use super::{BACKUP_ID, Local, Repository, allocations, capture, dump, failed, swap};
use crate::local::inventory::{self, Volume};
use crate::local::uses::Use;
use crate::manifest::{self, Item, JobRef, Kind, Status};
use crate::worker::capture::{self as worker, Captured, Method};
use crate::{Label, Options, Saved, Session, Source};

/// Path of a node's configuration and identity in its snapshot.
const NODE_PATH: &str = "/stead/node";

/// Writes to the repository, and returns warnings.
pub(super) async fn probe(
    local: &Local<'_>,
    repository: &Repository,
) -> NodeApiResult<Vec<String>> {
    let mut session = Session::open(&repository.options(local.cx)).await?;
    session.probe().await?;
    Ok(Vec::from_iter(shared_disk(local.cx, &repository.target, &local.client.node().name)))
}

/// Returns a warning if the target is a directory on the disk of this agent's data.
pub(crate) fn shared_disk(
    cx: &crate::feature::Backups,
    target: &crate::target::Target,
    node: &str,
) -> Option<String> {
    let device = |path: &std::path::Path| path.metadata().map(|meta| meta.dev()).ok();
    let warning = format!(
        "{target} is on the same file system as the data of node {node}, so a disk failure \
         destroys both"
    );
    (device(target.directory()?) == device(&cx.config.data_dir)).then_some(warning)
}

struct Run<'a> {
    local: &'a Local<'a>,
    survey: &'a Survey,
    backup_id: &'a str,
    options: Options,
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
    let options = repository.options(local.cx);
    let session = Session::open(&options).await?;
    let awake = Box::pin(dump::wake_jobs(local)).await;
    let mut survey = survey::survey(local, uses).await?;
    survey.exclude_target(repository.target.directory());
    survey.volumes.extend(allocations::volumes(local, LocalData::is_saved));
    let (operation, survey) = (Operation::new(BACKUP_ID), &survey);
    let mut run = Run { local, survey, backup_id, options, session, operation, items: Vec::new() };
    // A row of a dump must not refer to a file that is newer than the copy of its volume.
    run.dumps_and_host().await?;
    drop(awake);
    let (saved, left_out): (Vec<&Volume>, Vec<&Volume>) =
        survey.volumes.iter().partition(|volume| volume.item.status == Status::Saved);
    let (live, copied): (Vec<&Volume>, Vec<&Volume>) = saved.into_iter().partition(|it| it.is_live);
    for part in inventory::partition(copied.len(), &links(survey, &copied)) {
        let volumes: Vec<&Volume> = part.into_iter().map(|index| copied[index]).collect();
        run.capture(&volumes).await?;
    }
    for volume in live {
        let item = Item { method: "live".to_owned(), ..volume.item.clone() };
        let source = source(volume, volume.real.clone().unwrap_or_default());
        run.save(item, Ok(source)).await?;
    }

    run.items.extend(left_out.into_iter().map(|volume| volume.item.clone()));
    Ok(run.items.into_iter().map(|item| survey::on_node(local, item)).collect())
}

/// Returns the indexes of the volumes that each job writes.
fn links(survey: &Survey, volumes: &[&Volume]) -> Vec<Vec<usize>> {
    let of_job = |job: &JobRef| {
        let own =
            survey.volumes.iter().filter(|it| it.uses.iter().any(|it| it.writes && it.job == *job));
        let written: Vec<_> = own
            .map(Volume::location)
            .filter(|it| it.is_absolute() && !inventory::is_system(it))
            .collect();
        // The writer of a volume within another also writes the outer one.
        let is_written = |index: &usize| {
            let path = volumes[*index].location();
            written.iter().any(|it| it.starts_with(path) || path.starts_with(it))
        };
        (0..volumes.len()).filter(is_written).collect()
    };
    let jobs: BTreeSet<&JobRef> = survey.volumes.iter().flat_map(|it| &it.item.jobs).collect();
    jobs.into_iter().map(of_job).collect()
}

/// Returns the source for the data of `volume` at `path`.
fn source(volume: &Volume, path: PathBuf) -> Source {
    if volume.item.is_file {
        return Source::File(path);
    }
    let literal = |path: &String| {
        let escape = |c: char| "\\[]{}*?!# ".contains(c).then_some('\\').into_iter().chain([c]);
        std::iter::once('/').chain(path.chars().flat_map(escape)).collect::<String>()
    };
    let excludes = volume.item.excluded.iter().map(literal).collect();
    Source::Directory { dir: path, excludes, origin: None }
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

fn describe(item: &mut Item, captured: &Captured, pause: Option<Duration>) {
    let kind = match captured.method {
        Method::Snapshot => "file system snapshot".to_owned(),
        Method::Reflinks => "reflink copy".to_owned(),
        Method::Copy if captured.staged_bytes == 0 => "direct upload".to_owned(),
        Method::Copy => format!("{} KiB copy", captured.staged_bytes.div_ceil(1024)),
    };
    let pause = pause.map(|pause| format!(", paused for {} ms", pause.as_millis()));
    item.method = kind + &pause.unwrap_or_default();
    if let Some(defect) = captured.defect() {
        (item.status, item.reason) = (Status::Failed, defect);
    }
}

impl Run<'_> {
    /// Saves volumes as they are at one instant.
    async fn capture(&mut self, volumes: &[&Volume]) -> NodeApiResult<()> {
        let mut wanted = Vec::new();
        for volume in volumes {
            let entry = Entry { path: volume.real.clone().unwrap_or_default(), ..Entry::default() };
            let entry = self.operation.add(self.local, self.survey, entry).await?;
            wanted.push(worker::Volume {
                label: self.label(&volume.item),
                path: entry.path,
                is_file: volume.item.is_file,
                is_read_only: volume.is_read_only_bind(),
                excluded: volume.item.excluded.clone(),
                work_dir: entry.work_dir,
                max_pause: capture::MAX_PAUSE,
            });
        }
        let names: Vec<&str> = volumes.iter().map(|volume| volume.item.name.as_str()).collect();
        let (results, pause) = match self.upload(wanted, &names.join(", ")).await {
            Ok(uploaded) => uploaded,
            Err(error) => (vec![Err(self.tolerate(error).await?); volumes.len()], None),
        };
        for (volume, result) in volumes.iter().zip(results) {
            let mut item = volume.item.clone();
            let result = result.inspect(|captured| describe(&mut item, captured, pause));
            self.record(item, result.map(|captured| captured.saved));
        }
        self.remove_work_dirs().await
    }

    async fn remove_work_dirs(&mut self) -> NodeApiResult<()> {
        for entry in std::mem::take(&mut self.operation.entries) {
            capture::remove_snapshot(&entry.work_dir).await;
            journal::remove_dir(&entry.work_dir).await?;
        }
        Ok(())
    }

    /// Runs the steps of a capture, and returns the result of each volume with the pause.
    async fn upload(
        &mut self,
        volumes: Vec<worker::Volume>,
        names: &str,
    ) -> NodeApiResult<(Vec<Result<Captured, String>>, Option<Duration>)> {
        let report = self.local.phase(format!("uploading volume {names}"));
        let begun = self.session.begin_capture(volumes, |it| report(it.done, it.total));
        let is_readable = begun.await? > 0;
        let entries: Vec<&Entry> = self.operation.entries.iter().filter(|_| is_readable).collect();
        let pause = capture::stage(self.local, self.survey, &entries, &mut self.session).await?;
        let results =
            self.session.finish_capture(|it| report(it.done, it.total)).await?.into_iter();
        Ok((results.map(|it| it.map_err(|error| NodeApiError::from(error).text)).collect(), pause))
    }

    async fn dumps_and_host(&mut self) -> NodeApiResult<()> {
        let (local, survey) = (self.local, self.survey);
        let entry = Entry { path: local.dir.clone(), ..Entry::default() };
        let path = self.operation.add(local, survey, entry).await?.staged();
        for (item, task, command) in &survey.dumps {
            let on_progress = local.phase(format!("dumping {}", item.name));
            let dumped = dump::run_when_ready(local, task, command, &path, on_progress).await;
            let source = dumped.map(|()| Source::File(path.clone())).map_err(|it| it.to_string());
            let is_manual = source.is_ok()
                && !super::load::is_possible(local, task, &command.command, &path).await;
            let reason = if is_manual {
                crate::loader::NOT_LOADABLE.to_owned()
            } else {
                item.reason.clone()
            };
            self.save(Item { method: "dump".to_owned(), reason, ..item.clone() }, source).await?;
            journal::remove_dir(&path).await?;
        }
        let (recovery, dir) = (std::sync::Arc::clone(&local.cx.recovery), path.clone());
        let staged = blocking(move || {
            crate::local::paths::create_private(&dir)?;
            recovery.stage_host(&dir)
        });
        let staged = staged.await.map_err(failed("copy the node's configuration"));
        let source = staged.map_err(|error| error.text).map(|()| source(&Volume::default(), path));
        self.save(Item { kind: Kind::Node, status: Status::Saved, ..Item::default() }, source)
            .await?;
        self.remove_work_dirs().await
    }

    /// Uploads an item, or records why it has no source.
    async fn save(&mut self, item: Item, source: Result<Source, String>) -> NodeApiResult<()> {
        let label = self.label(&item);
        let saved = match source {
            Ok(source) => {
                let report =
                    self.local.phase(format!("uploading {} {}", item.kind.as_str(), item.name));
                match self.session.save(&label, &source, |it| report(it.done, it.total)).await {
                    Ok(saved) => Ok(saved),
                    Err(error) => Err(self.tolerate(error.into()).await?),
                }
            }
            Err(reason) => Err(reason),
        };
        self.record(item, saved);
        Ok(())
    }

    fn label(&self, item: &Item) -> Label {
        let tags = manifest::tags(self.backup_id, item.kind.as_str());
        Label { host: self.local.client.node().name.clone(), path: snapshot_path(item), tags }
    }

    /// Returns the text of an item's failure, or fails if the remaining items would fail too.
    async fn tolerate(&mut self, error: NodeApiError) -> NodeApiResult<String> {
        // The end of a pause that was too long, or a lack of memory, kills the worker.
        if self.session.pid().is_none()
            && let Ok(session) = Session::open(&self.options).await
        {
            self.session = session;
        }
        if self.session.probe().await.is_ok() { Ok(error.text) } else { Err(error) }
    }

    fn record(&mut self, mut item: Item, saved: Result<Saved, String>) {
        let path = snapshot_path(&item);
        match saved {
            Ok(saved) => {
                (item.snapshot, item.path) = (saved.snapshot, path);
                (item.size_bytes, item.added_bytes) = (saved.bytes, saved.added_bytes);
                if let Some(warning) = saved.warnings.first().filter(|_| item.reason.is_empty()) {
                    item.reason.clone_from(warning);
                }
            }
            Err(reason) => (item.status, item.reason) = (Status::Failed, reason),
        }
        self.items.push(item);
    }
}
