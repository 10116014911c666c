//! Reads the mounts in the definition of a job.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;

use serde_json::{Map, Value};
use stead_model::bind_mount::{bind_mounts, items};
use stead_model::volume_claim::VolumeClaims;
use stead_model::{Job, JobType, Task, TaskGroup, host_volume, image_volume, named_volume};

use crate::{Kind, Mount, system};

/// Instances of a group whose stores are listed. The node reports those of any that run.
const MAX_INSTANCES: u64 = 64;
/// Variables that make a path private to one allocation.
const PRIVATE_VARIABLES: [&str; 5] = [
    "${NOMAD_ALLOC_ID}",
    "${NOMAD_SHORT_ALLOC_ID}",
    "${NOMAD_ALLOC_DIR}",
    "${NOMAD_TASK_DIR}",
    "${NOMAD_SECRETS_DIR}",
];

/// Returns the indexes of a group's instances. A group that is scaled to zero keeps its data.
pub fn instances(group: &TaskGroup) -> Range<u64> {
    0..group.count.unsigned_abs().clamp(1, MAX_INSTANCES)
}

/// Returns the mounts of all [`instances`].
pub fn of_job(job: &Job) -> impl Iterator<Item = Mount<'_>> {
    job.task_groups.iter().flat_map(move |group| {
        instances(group).flat_map(move |index| of_instance(job, group, index))
    })
}

/// Returns the names of the job's named volumes, also of replicas that were scaled away.
pub fn volume_names(job: &Job) -> BTreeSet<String> {
    let mounts = job.task_groups.iter().flat_map(|group| {
        let indexes = 0..group.count.unsigned_abs().max(MAX_INSTANCES);
        indexes.flat_map(move |index| of_instance(job, group, index))
    });
    mounts.filter(|it| matches!(it.kind, Kind::Named(_) | Kind::Image)).map(|it| it.name).collect()
}

/// Returns the mounts of the instance of `group` with this index.
pub fn of_instance<'a>(job: &'a Job, group: &'a TaskGroup, index: u64) -> Vec<Mount<'a>> {
    group.tasks.iter().flat_map(|task| of_task(job, group, task, index)).collect()
}

/// Like [`of_instance`], for one of its tasks.
pub fn of_task<'a>(
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    index: u64,
) -> Vec<Mount<'a>> {
    let walk = Walk { job, group, task, index };
    let mut mounts = walk.blocks();
    if group.ephemeral_disk.sticky || group.ephemeral_disk.migrate {
        mounts.push(Mount::new(task, Kind::StickyDisk, disk_name(job, group)));
    }
    if let Some(config) = task.config.as_ref().filter(|_| task.has_bind_mounts()) {
        mounts.extend(walk.named(config));
        mounts.extend(walk.binds(config));
    }
    if image_volume::is_kept(job, group, task, true) {
        let name = image_volume::name(job, &group.name, &task.name, index);
        mounts.push(Mount::new(task, Kind::Image, name));
    }
    if task.is_unconfined() {
        let name = format!("the files of {}.{}", VolumeClaims::owner(job).id, task.name);
        mounts.push(Mount::new(task, Kind::Unknown, name));
    }
    mounts
}

/// Returns the name of a group's sticky disk.
pub fn disk_name(job: &Job, group: &TaskGroup) -> String {
    format!("ephemeral disk of {}.{}", VolumeClaims::owner(job).id, group.name)
}

/// One task of one instance.
struct Walk<'a> {
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    index: u64,
}

impl<'a> Walk<'a> {
    fn expand(&self, text: &str) -> String {
        named_volume::expand(self.job, self.group, self.task, self.index, text)
    }

    fn blocks(&self) -> Vec<Mount<'a>> {
        let (task, mut mounts) = (self.task, Vec::new());
        for (label, request) in &self.group.volumes {
            let kind = if host_volume::is_host(request) { Kind::Block } else { Kind::Csi };
            let whole = Mount {
                writes: !request.read_only,
                request: Some(request),
                ..Mount::new(task, kind, host_volume::source_name(request, self.index))
            };
            let all = self.group.tasks.iter().flat_map(|it| &it.volume_mounts);
            let all: Vec<_> = all.filter(|it| it.volume == *label).collect();
            // A `raw_exec` task can use the path directly. The options of a mounting task take precedence.
            if all.is_empty() || (task.is_unconfined() && all.iter().all(|it| it.read_only)) {
                mounts.push(whole);
                continue;
            }
            for mount in task.volume_mounts.iter().filter(|it| it.volume == *label) {
                let writes = whole.writes && !mount.read_only;
                mounts.push(Mount { target: &mount.destination, writes, ..whole.clone() });
            }
        }
        mounts
    }

    fn named(&self, config: &'a Map<String, Value>) -> Vec<Mount<'a>> {
        let mut mounts = Vec::new();
        for mount in named_volume::of_task(self.task) {
            let name = self.expand(mount.name);
            // Any mount of a volume can have its options.
            let all = named_volume::of_instance(self.job, self.group, self.index);
            let Some(volume) = all.iter().find(|it| it.name == name) else { continue };
            let block = mount_blocks(config).find(|it| it["target"] == mount.target);
            let options = block.map(|it| &it["volume_options"]).map(|it| it.get(0).unwrap_or(it));
            mounts.push(Mount {
                subpath: options.and_then(|it| it["subpath"].as_str()).unwrap_or_default(),
                target: mount.target,
                writes: !mount.read_only,
                ..Mount::new(self.task, Kind::Named(volume.backing), name)
            });
        }
        mounts
    }

    fn binds(&self, config: &'a Map<String, Value>) -> Vec<Mount<'a>> {
        let (all, mut mounts) = (bind_mounts(config), Vec::new());
        for (at, bind) in all.iter().enumerate() {
            let earlier = all[..at].iter().filter(|it| it.source == bind.source).count();
            let target = targets(config, bind.source).nth(earlier).unwrap_or_default();
            let writes = !bind.read_only;
            if let Some((kind, name)) = self.classify(bind.source, target, writes) {
                mounts.push(Mount { target, writes, ..Mount::new(self.task, kind, name) });
            }
        }
        mounts
    }

    /// Returns the kind and the name of a bind mount's source, unless that is no store of its own.
    fn classify(&self, source: &str, target: &str, writes: bool) -> Option<(Kind, String)> {
        let Self { job, task, .. } = *self;
        let path = self.expand(source);
        let is_named = named_volume::of_task(task).iter().any(|it| it.name == source);
        if (is_named && !path.contains('/'))
            || PRIVATE_VARIABLES.iter().any(|it| source.contains(it))
        {
            return None;
        }
        // Each run has its own ID, and a dispatch its own `meta`.
        let is_of_run = job.is_parent() && (job.periodic.is_none() || source.contains("_JOB_"));
        // A directory of the allocation expands to a single slash.
        let is_known =
            !source.contains("${") || !(is_of_run || path.contains('*') || path.contains("//"));
        let is_data = system::holds_data(Path::new(&path), writes);
        if !is_known && source.starts_with(['/', '$']) {
            return is_data.then(|| (Kind::Variable, source.to_owned()));
        }
        if path.starts_with('/') {
            return Some((if is_data { Kind::Path } else { Kind::System }, path));
        }
        let name = format!("{target} of {}.{}", VolumeClaims::owner(job).id, task.name);
        (writes && is_known && !is_scratch(job, task, &path)).then_some((Kind::Anonymous, name))
    }
}

fn mount_blocks(config: &Map<String, Value>) -> impl Iterator<Item = &Value> {
    items(config, "mount").iter().chain(items(config, "mounts"))
}

/// Returns the targets of the mounts of `source`, in the order of [`bind_mounts`].
fn targets<'a>(config: &'a Map<String, Value>, source: &'a str) -> impl Iterator<Item = &'a str> {
    let entries = items(config, "volumes").iter().filter_map(move |entry| {
        entry.as_str()?.strip_prefix(source)?.strip_prefix(':')?.split(':').next()
    });
    let blocks = mount_blocks(config).filter(move |block| block["source"] == source);
    entries.chain(blocks.map(|block| {
        block["target"].as_str().or_else(|| block["destination"].as_str()).unwrap_or_default()
    }))
}

/// Returns whether a path in the task's directory is meant to end with the allocation.
fn is_scratch(job: &Job, task: &Task, source: &str) -> bool {
    let source = Path::new(source.trim_start_matches("./"));
    let templates = task.templates.iter().map(|it| &it.dest_path);
    let filled = templates.chain(task.artifacts.iter().map(|it| &it.relative_dest));
    let mut filled =
        filled.filter(|it| !it.is_empty()).map(|it| Path::new(it.trim_start_matches("./")));
    matches!(job.kind, JobType::Batch | JobType::Sysbatch)
        || source.file_name().is_none()
        || ["..", "alloc", "local", "secrets", "tmp"].iter().any(|dir| source.starts_with(dir))
        || filled.any(|path| path.starts_with(source) || source.starts_with(path))
}
