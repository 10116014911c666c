//! Finds the data that a canary would write while the version that it replaces still does.
//!
//! The scheduler and the checks at submission share these rules. They ignore the canary's node: on
//! another one, a volume is either shared or lacks the data.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_model::bind_mount::{is_file_name, items};
use stead_model::csi::{self, Usage};
use stead_model::handover::{self, OVERLAP_META};
use stead_model::host_volume::{MULTI_WRITER, SINGLE_WRITER};
use stead_model::named_volume::Backing;
use stead_model::volume_use::VolumeUse;
use stead_model::{AllocMetric, Job, Node, TaskGroup, glob, host_data};

use super::generic::PlanBuilder;
use super::reconcile::PlaceRequest;
use super::volume_claims::instance;

/// Host paths that are often mounted without `:ro`, and hold no data of a job.
const SYSTEM_PATHS: [&str; 4] = ["/etc/localtime", "/etc/timezone", "/proc", "/sys"];
/// The data directories in the official images of databases.
const DATABASE_DIRS: [&str; 6] = [
    "/data/db",
    "/var/lib/clickhouse",
    "/var/lib/influxdb",
    "/var/lib/influxdb2",
    "/var/lib/mysql",
    "/var/lib/postgresql",
];
/// Variables that make a path private to one allocation.
const PRIVATE_VARIABLES: [&str; 5] = [
    "${NOMAD_ALLOC_ID}",
    "${NOMAD_SHORT_ALLOC_ID}",
    "${NOMAD_ALLOC_DIR}",
    "${NOMAD_TASK_DIR}",
    "${NOMAD_SECRETS_DIR}",
];

/// Data that two versions of a group both write.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharedData {
    /// The kind and the name, such as ``volume `db` ``.
    pub name: String,
    /// The reason why the versions must not write it at once, if there is one.
    pub prohibition: Option<String>,
    /// Whether the job shows that its program writes the data. Most mounts merely lack `:ro`.
    pub is_certain: bool,
}

/// Data that one instance can write.
struct Written {
    kind: &'static str,
    /// In the name of a volume, `*` stands for a variable.
    name: String,
    /// The host path, up to its first variable.
    path: Option<String>,
    has_one_writer: bool,
    is_certain: bool,
}

impl Written {
    fn overlaps(&self, other: &Self) -> bool {
        let covers = |a: &Self, b: &Self| {
            let paths = a.path.as_ref().zip(b.path.as_ref());
            (a.kind == b.kind && (a.name == b.name || glob::matches(&a.name, &b.name)))
                || paths.is_some_and(|(outer, inner)| Path::new(inner).starts_with(outer))
        };
        covers(self, other) || covers(other, self)
    }

    #[expect(clippy::fn_params_excessive_bools, reason = "two independent prohibitions")]
    fn shared(&self, allows_overlap: bool, has_one_writer: bool) -> SharedData {
        let prohibition = match (has_one_writer, allows_overlap) {
            (true, _) => Some("its access mode allows one writer".to_owned()),
            (false, false) => Some(format!("`{OVERLAP_META}` forbids it")),
            (false, true) => None,
        };
        let is_certain = self.is_certain || prohibition.is_some();
        SharedData { name: format!("{} `{}`", self.kind, self.name), prohibition, is_certain }
    }
}

/// Returns the data of an instance. `node` provides the paths of its volumes.
fn written(job: &Job, group: &TaskGroup, index: u64, node: Option<&Node>) -> Vec<Written> {
    let uses = VolumeUse::of_instance(job, group, index).into_iter();
    let volumes =
        uses.filter(|it| it.writes && it.backing != Backing::Memory).map(|used| Written {
            kind: "volume",
            path: node
                .and_then(|node| Some(used.locate(node, &job.namespace)?.1.path.clone()))
                .filter(|path| !path.is_empty()),
            is_certain: used.request.as_ref().is_none_or(|it| {
                it.access_mode != MULTI_WRITER && !is_configuration(group, &it.name)
            }),
            has_one_writer: used.request.is_some_and(|it| it.access_mode == SINGLE_WRITER),
            name: used.name,
        });
    let csi = csi::requests(group).filter(|it| Usage::of(it).writes()).map(|request| Written {
        kind: "CSI volume",
        name: csi::volume_id(request, index),
        path: None,
        is_certain: false,
        has_one_writer: Usage::of(request).is_sole_writer(),
    });
    let binds = host_data::writable_paths(group).filter(|it| holds_data(it)).map(|path| Written {
        kind: "host path",
        name: path.to_owned(),
        path: Some(fixed_directory(path).to_owned()),
        has_one_writer: false,
        is_certain: holds_database(group, path),
    });
    volumes.chain(csi).chain(binds).collect()
}

fn holds_data(path: &str) -> bool {
    !is_file_name(path)
        && !SYSTEM_PATHS.iter().any(|system| Path::new(path).starts_with(system))
        && !PRIVATE_VARIABLES.iter().any(|variable| path.contains(variable))
}

/// Whether the group's volume `label` is mounted only as a configuration file, or below `/etc`.
fn is_configuration(group: &TaskGroup, label: &str) -> bool {
    let mounts = group.tasks.iter().flat_map(|task| &task.volume_mounts);
    let mut targets = mounts.filter(|it| it.volume == label).map(|it| &it.destination);
    targets.all(|target| is_file_name(target) || target.starts_with("/etc/"))
}

/// Whether the host path `source` is a SQLite file, or is mounted where a database stores its data.
fn holds_database(group: &TaskGroup, source: &str) -> bool {
    let configs = group.tasks.iter().filter_map(|task| task.config.as_ref());
    let mounts = configs
        .flat_map(|config| ["volumes", "mount", "mounts"].map(|key| items(config, key)))
        .flatten();
    let mut targets = mounts.filter_map(|mount| match mount.as_str() {
        Some(text) => text.strip_prefix(source)?.strip_prefix(':')?.split(':').next(),
        None => mount["target"].as_str().filter(|_| mount["source"] == source),
    });
    [".db", ".sqlite", ".sqlite3"].iter().any(|extension| source.ends_with(extension))
        || targets.any(|target| DATABASE_DIRS.iter().any(|dir| Path::new(target).starts_with(dir)))
}

/// Returns the directory that contains `path` for all values of its variables.
fn fixed_directory(path: &str) -> &str {
    let Some((fixed, _)) = path.split_once("${") else { return path };
    fixed.rsplit_once('/').map_or("", |(directory, _)| directory)
}

/// Returns data that a canary of `group` would share with an earlier version that has the same
/// mounts. Prefers data with a prohibition, and then data that is certainly written.
pub fn shared_by_versions(job: &Job, group: &TaskGroup) -> Option<SharedData> {
    let data = written(job, group, 0, None)
        .into_iter()
        .min_by_key(|it| (!it.has_one_writer, !it.is_certain))?;
    Some(data.shared(handover::allows_overlap(job, group), data.has_one_writer))
}

impl PlanBuilder<'_> {
    /// Fails if a canary would write data of another version, and either version prohibits that.
    pub(crate) fn check_canary_data(
        &self,
        place: &PlaceRequest,
        group: &TaskGroup,
    ) -> Result<(), Box<AllocMetric>> {
        let index = instance(&place.name);
        if written(&place.job, group, index, None).is_empty() {
            return Ok(());
        }
        // A failed allocation counts, because it is rescheduled with its own version.
        let others = self.input.allocs.iter().filter(|old| {
            old.task_group == group.name
                && old.version() != place.job.version
                && !old.is_server_terminal()
                && old.next_allocation.is_empty()
                && !self.placer.has_left(&old.id)
        });
        for old in others {
            let Some((old_job, old_group)) = old.job.as_deref().zip(old.group()) else { continue };
            let node = self.input.lookup.node(&old.node_id);
            let held = written(old_job, old_group, instance(&old.name), node.as_deref());
            let allows_overlap = handover::allows_overlap(&place.job, group)
                && handover::allows_overlap(old_job, old_group);
            for own in written(&place.job, group, index, node.as_deref()) {
                let common = held.iter().filter(|it| it.overlaps(&own));
                let one_writer = common.map(|it| it.has_one_writer || own.has_one_writer).max();
                let shared = one_writer.map(|it| own.shared(allows_overlap, it));
                if let Some(SharedData { name, prohibition: Some(cause), .. }) = shared {
                    let reason = format!(
                        "volume: a canary cannot write {name} beside version {}, because {cause}; \
                         set `canary = 0`",
                        old.version()
                    );
                    let mut metrics = AllocMetric::default();
                    metrics.dimension_exhausted.insert(reason, 1);
                    return Err(Box::new(metrics));
                }
            }
        }
        Ok(())
    }
}
