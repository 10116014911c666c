//! Finds the data that a canary would write while the version that it replaces still does.
//!
//! The scheduler and the checks at submission share these rules. They ignore the canary's node: on
//! another one, a volume is either shared or lacks the data.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use stead_inventory::{Kind, Mount};
use stead_model::bind_mount::is_file_name;
use stead_model::csi::Usage;
use stead_model::handover::{self, OVERLAP_META};
use stead_model::host_volume::{MULTI_WRITER, SINGLE_WRITER};
use stead_model::{AllocMetric, Job, Node, TaskGroup, glob};

use super::generic::PlanBuilder;
use super::reconcile::PlaceRequest;
use super::volume_claims::instance;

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
    let convert = |mount: Mount<'_>| {
        let (name, mode) = (mount.name.clone(), mount.request.map(|it| it.access_mode.as_str()));
        Some(match mount.kind {
            Kind::Block | Kind::Named(_) => Written {
                kind: "volume",
                name,
                path: node
                    .zip(mount.volume_use())
                    .and_then(|(node, it)| Some(it.locate(node, &job.namespace)?.1.path.clone()))
                    .filter(|path| !path.is_empty()),
                is_certain: mode.is_none_or(|it| it != MULTI_WRITER && !is_configuration(&mount)),
                has_one_writer: mode == Some(SINGLE_WRITER),
            },
            Kind::Csi => Written {
                kind: "CSI volume",
                name,
                path: None,
                is_certain: false,
                has_one_writer: mount
                    .request
                    .map(Usage::of)
                    .filter(|it| it.writes())?
                    .is_sole_writer(),
            },
            Kind::Path | Kind::Variable if !is_file_name(&name) => Written {
                kind: "host path",
                path: Some(fixed_directory(&name).to_owned()),
                name,
                has_one_writer: false,
                is_certain: mount.looks_like_database(),
            },
            Kind::Path
            | Kind::Variable
            | Kind::System
            | Kind::Image
            | Kind::StickyDisk
            | Kind::Anonymous
            | Kind::Unknown => return None,
        })
    };
    let mounts = stead_inventory::of_instance(job, group, index).into_iter();
    mounts.filter(Mount::writes_data).filter_map(convert).collect()
}

/// Whether a volume is not mounted, or as a configuration file, or below `/etc`.
fn is_configuration(mount: &Mount<'_>) -> bool {
    mount.target.is_empty() || is_file_name(mount.target) || mount.target.starts_with("/etc/")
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
