//! Finds the data that a project's container has written outside its volumes, and moves it to the
//! trash when the container is replaced.
//!
//! Nearly every container writes to its layer, so each file is judged by its path and by the time
//! from a start of the container to its last write. A doubtful file is kept, but is not reported.

use std::collections::VecDeque;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use stead_driver::layer;
use stead_model::Allocation;
use stead_model::container::keeps_containers;
use stead_model::trash::TrashEntry;
use stead_sys::tasks::blocking;
use stead_sys::text::escape_controls;
use stead_sys::tree::{Entry, Found};
use stead_trash::Record;

use super::kept_layer;
use crate::ClientEndpoint;
use crate::context::ClientContext;
use crate::volume::local_data::{HAS_DATA_FILE, TRANSIENT_DIRS};

/// Time after a start in which any file may come from the entrypoint.
const ENTRYPOINT_TIME: Duration = Duration::from_secs(2);
/// Time after a start in which configuration and code count as generated.
const SETUP_TIME: Duration = Duration::from_mins(2);
/// Entries that the search for a plan reads, nearest to the root first.
const MAX_PLAN_ENTRIES: usize = 3000;

/// Names of files and directories that hold no data, without leading dots.
const SCRATCH_NAMES: &str = "__pycache__ ash_history bash_history cache caches dbshell lesshst log \
    logs mysql_history node_modules npm pid pids pm2 psql_history python_history \
    rediscli_history sessions site-packages temp tmp viminfo wget-hsts";
const SCRATCH_EXTENSIONS: &str = "cache lock log pid pyc tmp";
const SYSTEM_DIRS: &str = "bin command defaults etc lib lib64 lsiopy package sbin usr var/lib/apt \
    var/lib/dpkg var/lib/logrotate var/lib/logrotate.status var/lib/nginx var/lib/rpm var/spool";
const SETUP_EXTENSIONS: &str =
    "cfg cnf conf crt css env html ini js key map mjs pem php properties py sh so toml yaml yml";
const DATA_NAMES: &str = "attachments data upload uploads";
const DATABASE_EXTENSIONS: &str = "db sqlite sqlite3";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Scratch,
    Doubtful,
    Data,
}

fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it.eq_ignore_ascii_case(word))
}

fn has_extension(path: &Path, list: &str) -> bool {
    path.extension().is_some_and(|it| lists(list, &it.to_string_lossy()))
}

fn is_scratch(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    TRANSIENT_DIRS.iter().any(|dir| path == Path::new(&dir[1..]))
        || lists(SCRATCH_NAMES, name.trim_start_matches('.'))
        || has_extension(path, SCRATCH_EXTENSIONS)
        || name.contains(".log.")
        || name.starts_with("celerybeat-schedule")
}

/// Judges a file that was written `delay` after a start. `is_shipped` if the image has that path.
fn judge(path: &Path, delay: Duration, is_shipped: bool) -> Verdict {
    let names = || path.iter().map(|it| it.to_string_lossy());
    let is_system =
        SYSTEM_DIRS.split(' ').any(|dir| path.starts_with(dir)) && !path.starts_with("usr/src");
    let is_setup = is_system
        || is_shipped
        || has_extension(path, SETUP_EXTENSIONS)
        || names()
            .any(|it| it.starts_with('.') || it.contains("config") || it.contains("settings"));
    let is_in_data = names().any(|it| lists(DATA_NAMES, &it));
    if has_extension(path, DATABASE_EXTENSIONS) && !is_system {
        return Verdict::Data;
    }
    match (is_setup, delay > SETUP_TIME) {
        (true, false) if !is_in_data => Verdict::Scratch,
        (true, true) if is_in_data => Verdict::Data,
        (false, _) if is_in_data || delay > ENTRYPOINT_TIME => Verdict::Data,
        _ => Verdict::Doubtful,
    }
}

/// The writable layer of a container.
struct Layer {
    upper: PathBuf,
    /// The layers of its image, base layer first.
    lower: Vec<PathBuf>,
}

impl Layer {
    fn of(client: &ClientContext, alloc: &Allocation, task: &str) -> Option<Self> {
        alloc.group()?.task(task).filter(|_| keeps_containers(alloc))?;
        let upper = layer::dir(&client.task_state_dir(alloc.id.as_str(), task))
            .join("upper")
            .canonicalize()
            .ok()?;
        let image = kept_layer::image_of(client, alloc, task);
        Some(Self { upper, lower: image.map(|it| it.layers).unwrap_or_default() })
    }

    /// Returns up to `count` files with at least the verdict `wanted` among the first `limit` entries.
    /// Blocks.
    fn find(&self, wanted: Verdict, count: usize, mut limit: usize) -> io::Result<Vec<PathBuf>> {
        // The first start creates `upper`, and overlayfs creates `work/work` at each mount.
        let starts = ["upper", "work/work"].map(|it| self.upper.with_file_name(it).metadata());
        let starts: Vec<_> = starts
            .iter()
            .flatten()
            .flat_map(|it| it.created().or_else(|_| it.modified()))
            .collect();
        let lower: Vec<_> =
            self.lower.iter().rev().flat_map(|it| Entry::root(&it.canonicalize()?)).collect();
        let (root, mut pending) = (Entry::root(&self.upper)?, VecDeque::from([PathBuf::new()]));
        let mut found = Vec::new();
        while let Some(parent) = pending.pop_front().filter(|_| limit > 0) {
            // A running container may have replaced the directory.
            let Found::Entry(dir) = root.find(Path::new(".").join(&parent))? else { continue };
            let names = if dir.meta.is_dir() { dir.names()? } else { Vec::new() };
            for name in names.into_iter().take(limit) {
                limit -= 1;
                let path = parent.join(&name);
                match dir.find(&name)? {
                    _ if is_scratch(&path) => {}
                    Found::Entry(entry) if entry.meta.is_dir() => pending.push_back(path),
                    Found::Entry(file) if examine(&file, &path, &lower, &starts)? >= wanted => {
                        found.push(path);
                        if found.len() == count {
                            return Ok(found);
                        }
                    }
                    _ => {}
                }
            }
        }
        Ok(found)
    }
}

fn examine(
    file: &Entry,
    path: &Path,
    lower: &[Entry],
    starts: &[SystemTime],
) -> io::Result<Verdict> {
    let (meta, shipped) = (&file.meta, lower.iter().find_map(|it| it.open(path).ok()));
    // A change of the owner or the mode copies a file of the image into the layer.
    let is_same = |it: &Entry| (it.meta.len(), it.meta.mtime()) == (meta.len(), meta.mtime());
    if !meta.is_file() || meta.len() == 0 || shipped.as_ref().is_some_and(is_same) {
        return Ok(Verdict::Scratch);
    }
    let mut magic = [0; 6];
    if shipped.is_none()
        && has_extension(path, DATABASE_EXTENSIONS)
        && file.read()?.read_exact(&mut magic).is_ok()
        && magic == *b"SQLite"
    {
        return Ok(Verdict::Data);
    }
    let written = meta.modified()?.max(meta.created().unwrap_or(SystemTime::UNIX_EPOCH));
    let delay = starts.iter().flat_map(|start| written.duration_since(*start)).min();
    Ok(judge(path, delay.unwrap_or(Duration::MAX), shipped.is_some()))
}

impl ClientEndpoint {
    /// Returns the paths of up to `count` files with data that a container has written outside its
    /// volumes.
    #[doc(hidden)]
    pub async fn stray_files(&self, alloc: &str, task: &str, count: usize) -> Vec<String> {
        let layer = self.alloc(alloc).ok().and_then(|it| Layer::of(&self.client, &it, task));
        let Some(layer) = layer else { return Vec::new() };
        let paths = blocking(move || layer.find(Verdict::Data, count, MAX_PLAN_ENTRIES)).await;
        let shown = |it: &PathBuf| format!("/{}", escape_controls(&it.to_string_lossy(), &[]));
        paths.unwrap_or_default().iter().map(shown).collect()
    }
}

/// Applies [`keep_layer`] to all tasks.
pub(crate) async fn keep(client: &ClientContext, alloc: &Allocation) -> Result<(), String> {
    let Some(group) = alloc.group() else { return Ok(()) };
    for task in &group.tasks {
        let kept = keep_layer(client, alloc, &task.name).await;
        kept.map_err(|error| {
            format!("failed to move the files of {} to the trash: {error}", task.name)
        })?;
    }
    Ok(())
}

/// Moves the layer of a container that has exited to the trash, if it may hold data. Idempotent.
pub(super) async fn keep_layer(
    client: &ClientContext,
    alloc: &Allocation,
    task: &str,
) -> io::Result<()> {
    let Some(layer) = Layer::of(client, alloc, task) else { return Ok(()) };
    let entry = TrashEntry {
        operation: alloc.id.to_string(),
        cause: "files outside the volumes of a removed container".to_owned(),
        name: format!("{}.{task}:files", alloc.job_id),
        namespace: alloc.namespace.clone(),
        ..TrashEntry::default()
    };
    let near = client.settings.state_dir.join("tasks");
    let kept = client.trash.run(move |trash| {
        if !layer.upper.with_file_name(HAS_DATA_FILE).exists()
            && layer.find(Verdict::Doubtful, 1, usize::MAX).is_ok_and(|it| it.is_empty())
        {
            return Ok(());
        }
        trash.put(&Record { entry, ..Record::default() }, &layer.upper, &near)
    });
    kept.await
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use super::*;

    /// Judges a layer with one file, which was written `delay_secs` after the start.
    fn verdict(path: &str, delay_secs: u64, roots: &[&str]) -> Verdict {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let time = dir.metadata().unwrap().modified().unwrap() + Duration::from_secs(delay_secs);
        for file in roots.iter().map(|root| dir.join(root).join(path)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, "SQLite format 3").unwrap();
            File::open(file).unwrap().set_modified(time).unwrap();
        }
        let layer = Layer { upper: dir.join("upper"), lower: vec![dir.join("lower")] };
        let has = |it: &Verdict| !layer.find(*it, 1, 100).unwrap().is_empty();
        [Verdict::Data, Verdict::Doubtful].into_iter().find(has).unwrap_or(Verdict::Scratch)
    }

    #[test]
    fn only_data_is_reported_and_doubtful_files_are_kept() {
        for (expected, delay_secs, paths) in [
            (Verdict::Scratch, 9, "etc/nginx/conf.d/default.conf etc/passwd app/config.json"),
            (Verdict::Scratch, 999, "run/postgresql/x var/cache/nginx/x app/__pycache__/x.pyc"),
            (Verdict::Scratch, 999, "app/app.pid app/out.log.1 root/.psql_history tmp/x.db"),
            (Verdict::Doubtful, 1, "note"),
            (Verdict::Doubtful, 999, "etc/nginx/conf.d/default.conf usr/bin/curl"),
            (Verdict::Data, 1, "app/app.db etc/app/app.sqlite srv/uploads/a.jpg"),
            (Verdict::Data, 9, "note usr/src/app/todos.json"),
        ] {
            for path in paths.split(' ') {
                assert_eq!(verdict(path, delay_secs, &["upper"]), expected, "{path}");
            }
        }
        assert_eq!(verdict("app/data/logo.png", 999, &["upper", "lower"]), Verdict::Scratch);
    }
}
