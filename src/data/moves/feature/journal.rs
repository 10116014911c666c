//! The stored form of a move.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use stead_backup::details::Directory;
use stead_backup::pins::UPGRADE_HINT;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_model::host_volume::HostVolume;
use stead_model::{Index, JobKey, NodeId};
pub(super) use stead_operation::phases::MovePhase as Step;
use stead_operation::{Lease, LeasedVolume};
use stead_sys::sort::Order as _;
use stead_view::{Move, MoveRequest};

use super::leader::constraints::Substitution;
use super::leader::images::Pin;
use super::leader::server::Seal;

const PREFIX: &str = "moves/";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Kind {
    /// A named or dynamic volume. It keeps its ID.
    Dynamic(Box<HostVolume>),
    /// A `host_volume` of the agents' configuration.
    Static,
    /// The source of a bind mount.
    HostPath,
    /// The update snapshot of another item, in the trash.
    Snapshot(Box<stead_view::TrashEntry>),
}

/// A directory or a file that moves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub(super) struct Item {
    pub name: String,
    pub kind: Kind,
    /// The path on the source, as tasks mount it.
    pub path: PathBuf,
    /// The path on the destination. A plugin chooses it when the copy begins.
    pub target_path: PathBuf,
    pub is_file: bool,
    /// Whether a task can change it. Other data stays in use on the source.
    pub is_written: bool,
    /// Whether the move creates the path on the destination.
    pub is_new: bool,
    /// Whether it is a file of a project, which the destination's own version cannot stand in for.
    #[serde(default)]
    pub is_project_file: bool,
    /// Whether it moves with its server, even if no task writes or uses it.
    #[serde(default)]
    pub is_whole: bool,
    /// The relative paths within it that move by themselves, or not at all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cuts: Vec<PathBuf>,
    /// Whether the destination's version of a cut may be in use.
    #[serde(default)]
    pub has_foreign_cut: bool,
    /// The directories above it, from the top down, for those that the destination lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<Directory>,
    /// The host path that the options of a named volume bind, if that moves too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bound: Option<String>,
}

impl Item {
    pub(super) fn new(name: &str, kind: Kind, path: &str) -> Self {
        Self {
            name: name.to_owned(),
            is_written: matches!(kind, Kind::Dynamic(_)),
            kind,
            path: path.into(),
            target_path: path.into(),
            is_file: false,
            is_new: false,
            is_project_file: false,
            is_whole: false,
            cuts: Vec::new(),
            has_foreign_cut: false,
            parents: Vec::new(),
            bound: None,
        }
    }

    pub(super) fn cut(&mut self, offset: &Path, is_foreign: bool) {
        self.has_foreign_cut |= is_foreign;
        if !self.cuts.iter().any(|it| offset.starts_with(it)) {
            self.cuts.retain(|it| !it.starts_with(offset));
            self.cuts.push(offset.to_owned());
        }
    }

    /// Returns the paths of its cuts, if it is at `root`.
    pub(super) fn cuts_below<'a>(&'a self, root: &'a Path) -> impl Iterator<Item = PathBuf> + 'a {
        self.cuts.iter().map(|it| root.join(it))
    }

    pub(super) fn volume(&self) -> Option<&HostVolume> {
        match &self.kind {
            Kind::Dynamic(volume) => Some(volume),
            Kind::Static | Kind::HostPath | Kind::Snapshot(_) => None,
        }
    }

    /// Returns whether the plan, and not the destination, chooses its `target_path`.
    pub(super) fn has_fixed_path(&self) -> bool {
        !self.has_plugin() && !matches!(self.kind, Kind::Snapshot(_))
    }

    /// Returns whether a plugin creates and deletes its directory.
    pub(super) fn has_plugin(&self) -> bool {
        self.volume().is_some_and(|volume| !volume.plugin_id.is_empty())
    }
}

/// An instance of a group. The runs of a periodic or parameterized job count as their parent's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Instance {
    pub job: JobKey,
    pub group: String,
    pub index: u64,
    /// Whether it must be healthy on the destination.
    pub should_run: bool,
    /// Whether it keeps the move's claim, because no other claim ties it to all its data.
    pub is_tied: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags of a stored record")]
pub(super) struct Journal {
    pub view: Move,
    pub step: Step,
    /// Selects the same data again.
    pub request: MoveRequest,
    pub source: NodeId,
    pub target: NodeId,
    /// The data to copy. No item is within another, apart from its cuts.
    pub items: Vec<Item>,
    /// The names of the static volumes within the items.
    pub static_volumes: Vec<String>,
    pub instances: Vec<Instance>,
    /// The selection when the move was planned.
    pub outline: BTreeSet<String>,
    pub substitutions: Vec<Substitution>,
    /// Stored before the jobs stop.
    #[serde(default)]
    pub pins: Vec<Pin>,
    /// The state's index when the move was planned.
    pub planned_index: Index,
    /// Whether the old copy and overwritten data are deleted at once.
    #[serde(default)]
    pub no_trash: bool,
    /// Whether the records were pointed at the destination. A retry must not overwrite later changes.
    #[serde(default)]
    pub is_directed: bool,
    /// Whether the undo has lost its lease, so that a restore may have changed either copy.
    #[serde(default)]
    pub is_late: bool,
    /// After `Undo`, the IDs of the source's volumes. `None` if the source was lost.
    #[serde(default)]
    pub resumed: Option<Vec<String>>,
    /// The paths that a move of the whole server has compared, or copies.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub seals: Vec<Seal>,
    /// The groups that were not working on the source, by job.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub broken: Vec<(JobKey, String)>,
    /// The names of the items whose newer version on a standby a failover would replace.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub edited: Vec<String>,
}

impl Journal {
    /// Returns all moves, the oldest first.
    pub(super) fn list(store: &Store) -> NodeApiResult<Vec<Self>> {
        let mut all: Vec<Self> = store.list::<Self>(PREFIX)?.into_values().collect();
        all.order_by_key(|journal| journal.planned_index);
        Ok(all)
    }

    pub(super) fn load(store: &Store, id: &str) -> NodeApiResult<Option<Self>> {
        store.get(&Self::path(id))
    }

    pub(super) fn path(id: &str) -> String {
        format!("{PREFIX}{id}")
    }

    pub(super) async fn save(&self, store: &Store) -> NodeApiResult<()> {
        store.put(&Self::path(&self.view.id), self).await
    }

    pub(super) async fn delete(&self, store: &Store) -> NodeApiResult<()> {
        store.delete(&Self::path(&self.view.id)).await
    }

    /// Returns each job once.
    pub(super) fn jobs(&self) -> Vec<JobKey> {
        let mut keys: Vec<JobKey> = self.instances.iter().map(|one| one.job.clone()).collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// Returns the lease on the jobs, their written data and both nodes.
    pub(super) fn lease(&self, kind: &str, id: &str) -> Lease {
        let mut lease = Lease::new(kind, id);
        lease.jobs.extend(self.jobs());
        lease.nodes.extend([self.source.clone(), self.target.clone()]);
        for item in self.items.iter().filter(|item| item.is_written) {
            let namespace = item.volume().map(|it| it.namespace.clone()).unwrap_or_default();
            lease.volumes.insert(LeasedVolume { namespace, name: item.name.clone() });
        }
        lease
    }

    /// Describes the pinned images.
    pub(super) fn pin_notices(&self) -> Vec<String> {
        let notice = |Pin { image, .. }: &Pin| {
            format!(
                "job {} is pinned to the build of {} that wrote its data; {UPGRADE_HINT}",
                image.job.id, image.reference
            )
        };
        self.pins.iter().map(notice).collect()
    }

    /// Returns whether both moves concern one job or the same data.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let places = |journal: &Self| -> Vec<(NodeId, PathBuf)> {
            let of_item = |item: &Item| {
                let target = (journal.target.clone(), item.target_path.clone());
                [(journal.source.clone(), item.path.clone()), target]
            };
            journal.items.iter().flat_map(of_item).collect()
        };
        let (theirs, their_jobs) = (places(other), other.jobs());
        let is_shared = |(node, path): &(NodeId, PathBuf)| {
            theirs
                .iter()
                .any(|(at, it)| at == node && (it.starts_with(path) || path.starts_with(it)))
        };
        self.jobs().iter().any(|job| their_jobs.contains(job)) || places(self).iter().any(is_shared)
    }
}
