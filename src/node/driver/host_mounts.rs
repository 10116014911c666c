//! The host directories and files that a container mounts.
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use super::container::plan::{ContainerPlan, Source};
use super::context::TaskContext;
use super::plan::{Plan, PlanKind, ProcessPlan};

/// A mount of a host path, after interpolation.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct HostMount {
    /// Path on the host. For an anonymous volume of the image, the parent of all such volumes.
    pub source: PathBuf,
    /// Path in the task.
    pub target: PathBuf,
    pub read_only: bool,
}

impl Plan {
    /// Returns the mounts that the task will have.
    pub fn host_mounts(&self, context: &TaskContext) -> Vec<HostMount> {
        match &self.work {
            PlanKind::Container(plan) => of_container(plan, context),
            PlanKind::Process(plan) => of_process(plan),
            PlanKind::Mock(_) => Vec::new(),
        }
    }
}

/// Returns the disks of a virtual machine.
pub(crate) fn of_process(plan: &ProcessPlan) -> Vec<HostMount> {
    plan.machine.iter().flat_map(|machine| &machine.disks).cloned().collect()
}

pub(crate) fn of_container(plan: &ContainerPlan, context: &TaskContext) -> Vec<HostMount> {
    let mut mounts = Vec::new();
    let mut add = |source: PathBuf, target: &PathBuf, read_only| {
        mounts.push(HostMount { source, target: target.clone(), read_only });
    };
    for mount in &context.mounts {
        add(mount.source.clone(), &mount.target, mount.read_only);
    }
    for mount in &plan.mounts {
        if let Source::Host(source) = &mount.source {
            add(source.clone(), &mount.target, mount.read_only);
        }
    }
    for volume in &plan.named_volumes {
        let bound = volume.mount.as_ref().filter(|mount| mount.is_bind());
        let source = bound.map_or_else(|| volume.dir.clone(), |mount| PathBuf::from(&mount.device));
        add(source, &volume.target, volume.read_only);
    }
    if let Some(volumes) = &plan.image_volumes {
        let own = mounts.len();
        for target in &volumes.paths {
            let is_covered = plan.mounts.iter().any(|mount| target.starts_with(&mount.target))
                || mounts.iter().take(own).any(|mount| target.starts_with(&mount.target));
            if !is_covered {
                let (source, target) = (volumes.dir.clone(), target.clone());
                mounts.push(HostMount { source, target, read_only: false });
            }
        }
    }
    mounts
}
