//! Decides which of a node's data a backup holds. Data that is left out stays in the list, with the
//! reason.
//!
//! Pure: no I/O, clock or randomness.

use std::path::{Component, Path, PathBuf};

pub use stead_inventory::system::is_system;
use stead_inventory::system::{holds_data, is_host_file};
use stead_model::image_volume;
use stead_model::project::{GIT_DATA_SUFFIX, GIT_FILES_SUFFIX};

use super::uses::{PROJECT_FILES, Source, Use};
use crate::manifest::{DUMPED, EXCLUDED_BY, Item, JobRef, SYSTEM_PATH, Status};
use crate::options::{BACKUP_META, EVERYTHING, EXCLUDE_META, Mode};

/// Returns the reason for leaving out a path in a directory of the system.
pub(crate) fn system_reason(path: &Path, is_written: bool) -> &'static str {
    if is_system(path) && holds_data(path, is_written) {
        "it is in a directory of the operating system; hint: move it to a directory such as /srv"
    } else {
        SYSTEM_PATH
    }
}

/// A volume or the source of a bind mount.
#[derive(Debug, Clone, Default)]
pub struct Volume {
    /// Its description. The status `Saved` means that a backup would save it.
    pub item: Item,
    /// The mounts of it.
    pub uses: Vec<Use>,
    /// The path without symlinks, once it is known to be local data that a rollback should cover.
    pub real: Option<PathBuf>,
    /// Whether it is uploaded without a copy.
    pub is_live: bool,
}

impl Volume {
    /// Returns the path as jobs and the configuration spell it.
    pub fn path(&self) -> &Path {
        Path::new(&self.item.host_path)
    }

    /// Returns whether it is the source of bind mounts that no task can write.
    pub fn is_read_only_bind(&self) -> bool {
        self.item.volume_key.is_empty() && self.uses.iter().all(|used| !used.writes)
    }

    /// Returns whether a task can write it.
    pub(crate) fn is_written(&self) -> bool {
        self.uses.iter().any(|used| used.writes)
    }

    /// Returns the path without symlinks, if that is known.
    pub(crate) fn location(&self) -> &Path {
        self.real.as_deref().unwrap_or_else(|| self.path())
    }

    /// Sets the item's jobs and readers from the uses.
    pub(crate) fn list_users(&mut self) {
        for used in &self.uses {
            add_job(&mut self.item.jobs, &used.job);
        }
        let only_reads = |job: &&JobRef| {
            // A project's definition names the files of its commit, so they are restored together.
            let suffix = self.item.name.strip_prefix(job.id.as_str());
            !matches!(suffix, Some(GIT_FILES_SUFFIX | GIT_DATA_SUFFIX))
                && !self.uses.iter().any(|it| it.writes && it.job == **job)
        };
        self.item.readers = self.item.jobs.iter().filter(only_reads).cloned().collect();
    }

    /// Rewrites the uses of an image's volume as if the task mounted all of it at its root.
    /// `targets` are the paths in the task that it holds.
    pub(crate) fn map_image_paths(&mut self, targets: &[String]) {
        for used in &mut self.uses {
            let (mut mapped, mut is_whole) = (Vec::new(), !targets.is_empty());
            for target in targets {
                used.target = target.into();
                let dir = image_volume::dir_name(&used.target);
                if is_excluded(used, &self.item.name) {
                    mapped.push(format!("/{dir}"));
                } else {
                    mapped.extend(below(used).iter().map(|rest| format!("/{dir}/{rest}")));
                    is_whole = false;
                }
            }
            used.target = "/".into();
            used.options.excludes = if is_whole { vec![EVERYTHING.to_owned()] } else { mapped };
        }
    }

    /// Leaves the volume out, unless it already is.
    pub fn leave_out(&mut self, status: Status, reason: impl Into<String>) {
        if self.item.status == Status::Saved {
            (self.item.status, self.item.reason) = (status, reason.into());
        }
    }

    /// Applies the options of the tasks. Data is left out only if all its writers agree.
    /// `has_dump` returns whether the backup holds a dump of the task that covers the mount.
    pub fn apply_options(&mut self, has_dump: impl Fn(&Use) -> bool) {
        let has_writer = self.is_written();
        let deciding: Vec<&Use> = self.uses.iter().filter(|it| it.writes || !has_writer).collect();
        let name = self.item.name.as_str();
        let excludes_all = |used: &Use| is_excluded(used, name);
        let all = |holds: &dyn Fn(&Use) -> bool| {
            !deciding.is_empty() && deciding.iter().all(|used| holds(used))
        };
        let is_off = |used: &Use| excludes_all(used) || used.options.mode == Mode::Off;
        let (is_excluded, is_disabled) = (all(&excludes_all), all(&is_off));
        let is_dumped = all(&|used| is_off(used) || has_dump(used));
        let is_live = all(&|used| is_off(used) || used.options.mode == Mode::Live);
        let mut excluded: Vec<String> = deciding.iter().flat_map(|used| below(used)).collect();
        excluded.retain(|path| {
            let covers = |used: &Use| below(used).iter().any(|it| Path::new(path).starts_with(it));
            // One task speaks for its job, but not for the other jobs that write the volume.
            all(&|used| is_off(used) || deciding.iter().any(|it| it.job == used.job && covers(it)))
        });
        excluded.append(&mut self.item.excluded);
        excluded.sort();
        excluded.dedup();
        (self.item.excluded, self.is_live) = (excluded, is_live);
        if is_excluded {
            self.real = None;
        }
        if is_disabled {
            let key = if is_excluded { EXCLUDE_META } else { BACKUP_META };
            (self.item.status, self.item.reason) =
                (Status::Skipped, format!("{EXCLUDED_BY} {key}"));
        } else if is_dumped && self.item.status == Status::Saved {
            self.item.is_dumped = true;
            self.leave_out(Status::Skipped, DUMPED);
        }
    }
}

/// Returns whether the task excludes the whole mount of the volume called `name`.
pub(crate) fn is_excluded(used: &Use, name: &str) -> bool {
    let is_all = |entry: &String| entry == EVERYTHING && used.task != PROJECT_FILES;
    let covers = |entry: &String| entry == name || is_all(entry) || used.target.starts_with(entry);
    used.options.excludes.iter().any(covers)
}

/// Returns the excluded paths within a mount, relative to it.
fn below(used: &Use) -> Vec<String> {
    let relative = |entry: &String| {
        let rest: PathBuf =
            Path::new(entry).strip_prefix(&used.target).ok()?.components().collect();
        Some(rest.to_str()?.to_owned()).filter(|rest| !rest.is_empty() && used.target.is_absolute())
    };
    used.options.excludes.iter().filter_map(relative).collect()
}

/// Assigns each use to one of the node's `volumes`, and adds an entry for each other source.
pub fn assign(volumes: &mut Vec<Volume>, uses: Vec<Use>) {
    for used in uses {
        let namespace = &used.job.namespace;
        let named = |name: &str| {
            let key = stead_model::host_volume::named_key(namespace, name);
            volumes.iter().position(|volume| volume.item.volume_key == key)
        };
        let found = match &used.source {
            Source::Named(name) => named(name),
            Source::Block(name) => {
                let is_it = |Volume { item, .. }: &Volume| {
                    item.volume_key == *name
                        && item.name == *name
                        && (item.namespace.is_empty() || item.namespace == *namespace)
                };
                volumes.iter().position(is_it).or_else(|| named(name))
            }
            Source::Path(path) => volumes.iter().position(|volume| volume.path() == path),
            Source::Unsupported { name, .. } => {
                volumes.iter().position(|Volume { item, .. }| {
                    item.host_path.is_empty() && item.name == *name && item.namespace == *namespace
                })
            }
        };
        let index = found.or_else(|| {
            volumes.push(Volume { item: new_item(&used)?, ..Volume::default() });
            Some(volumes.len() - 1)
        });
        if let Some(volume) = index.and_then(|index| volumes.get_mut(index)) {
            volume.uses.push(used);
        }
    }
    for volume in volumes {
        volume.list_users();
        let path = volume.path();
        let is_of_host =
            is_host_file(path) && volume.uses.iter().all(|used| used.task != PROJECT_FILES);
        if is_system(path) || (is_of_host && volume.is_read_only_bind()) {
            volume.leave_out(Status::Skipped, system_reason(path, volume.is_written()));
        }
    }
}

fn add_job(jobs: &mut Vec<JobRef>, job: &JobRef) {
    if let Err(index) = jobs.binary_search(job) {
        jobs.insert(index, job.clone());
    }
}

/// A volume that the node does not have is on another node, or was not created yet.
fn new_item(used: &Use) -> Option<Item> {
    match &used.source {
        Source::Block(_) | Source::Named(_) => None,
        Source::Path(path) => {
            let path: PathBuf = path.components().filter(|it| *it != Component::CurDir).collect();
            let name = path.to_string_lossy().into_owned();
            Some(Item { host_path: name.clone(), name, status: Status::Saved, ..Item::default() })
        }
        Source::Unsupported { name, reason } => Some(Item {
            name: name.clone(),
            namespace: used.job.namespace.clone(),
            status: Status::Skipped,
            reason: reason.clone(),
            ..Item::default()
        }),
    }
}

/// Partitions the indexes below `count`, such that the members of each link are in one part.
pub fn partition(count: usize, links: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let mut parts: Vec<Vec<usize>> = (0..count).map(|index| vec![index]).collect();
    for link in links {
        let linked = parts.extract_if(.., |part| part.iter().any(|index| link.contains(index)));
        let merged: Vec<usize> = linked.flatten().collect();
        parts.extend(Some(merged).filter(|merged| !merged.is_empty()));
    }
    parts
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use stead_model::Job;

    use super::*;
    use crate::local::uses::declared;

    #[test]
    fn every_mount_is_saved_or_has_a_reason() {
        let task = |name, meta, volumes| {
            let config = json!({"volume_driver": "local", "volumes": volumes});
            json!({"Name": name, "Driver": "docker", "Meta": meta, "Config": config})
        };
        let excludes = json!({"stead_backup_exclude": "/data/cache/, media, /shared"});
        let mounts =
            ["/srv/a/:/data", "media:/m", "/srv/s:/shared", "/run/x.sock:/s", "/etc/passwd:/p:ro"];
        let job: Job = serde_json::from_value(json!({"ID": "j", "Namespace": "n", "TaskGroups": [{
            "EphemeralDisk": {"Sticky": true},
            "Tasks": [
                task("app", excludes, json!(mounts)),
                task("db", json!({}), json!(["/srv/db:/db"])),
                task("other", json!({"stead_backup": "live"}), json!(["/srv/s:/s", "/srv/a:/a:ro"])),
            ],
        }]}))
        .unwrap();
        let (name, volume_key) = ("media".to_owned(), "n/media".to_owned());
        let item = Item { name, volume_key, status: Status::Saved, ..Item::default() };
        let mut volumes = vec![Volume { item, ..Volume::default() }];
        assign(&mut volumes, declared(&job, &job.task_groups[0], 0));
        let describe = |volume: &mut Volume| {
            volume.apply_options(|used| used.task == "db");
            let Item { name, reason, excluded, .. } = &volume.item;
            format!("{name}: {reason}{}", excluded.concat())
        };
        let expected = [
            "media: excluded by stead_backup_exclude",
            "ephemeral disk of j.: ephemeral disks are not backed up",
            "/srv/a: cache",
            "/srv/s: ",
            "/run/x.sock: it belongs to the operating system",
            "/etc/passwd: it belongs to the operating system",
            "/srv/db: the task's dump is saved instead",
        ];
        assert_eq!(volumes.iter_mut().map(describe).collect::<Vec<_>>(), expected);
        assert!(!volumes[2].is_live && volumes[3].is_live && volumes[6].item.is_dumped);
    }

    #[test]
    fn a_job_cannot_exclude_the_data_of_another() {
        let used = |id: &str, excludes: &[&str]| Use {
            job: JobRef { id: id.to_owned(), ..JobRef::default() },
            source: Source::Path("/srv".into()),
            target: "/data".into(),
            writes: true,
            options: crate::options::TaskOptions {
                excludes: excludes.iter().map(ToString::to_string).collect(),
                mode: Mode::Consistent,
            },
            task: String::new(),
        };
        let mut volumes = Vec::new();
        assign(&mut volumes, vec![used("a", &["/data/db", "/data/x"]), used("b", &["/data/x/y"])]);
        volumes[0].apply_options(|_| false);
        assert_eq!(volumes[0].item.excluded, ["x/y"]);
    }

    #[test]
    fn links_are_transitive() {
        assert_eq!(partition(4, &[vec![0, 1], vec![], vec![3, 1]]), [vec![2], vec![3, 0, 1]]);
    }
}
