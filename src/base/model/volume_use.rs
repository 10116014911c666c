//! The host volumes that one allocation uses, through `volume` blocks or as Docker named volumes.
//!
//! The scheduler, the validation of plans and the volume endpoints share these rules.
//!
//! Pure: no I/O, clock or randomness.

use super::allocation::Allocation;
use super::group::TaskGroup;
use super::host_volume::{self, Capability, HostVolume};
use super::id::{AllocId, NodeId};
use super::job::{Job, JobType};
use super::named_volume::{self, Backing};
use super::node::{HostVolumeInfo, Node};
use super::volume::VolumeRequest;
use super::{Index, glob, host_data};

/// The use of one host volume by an allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeUse {
    /// The volume's name. For a named volume, `*` stands for a variable that only the node expands.
    pub name: String,
    /// Whether a task can write the volume.
    pub writes: bool,
    /// The `volume` block, or `None` if the driver's options mount a named volume.
    pub request: Option<VolumeRequest>,
    /// Location of the data, as far as the job states it.
    pub backing: Backing,
}

/// A non-terminal allocation that mounts a local named volume, which may not exist yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedVolumeUser {
    /// The volume's name.
    pub name: String,
    /// The allocation.
    pub alloc_id: AllocId,
    /// Its node.
    pub node_id: NodeId,
    /// Its create index.
    pub create_index: Index,
}

impl NamedVolumeUser {
    /// Returns one entry for each local named volume of the allocation whose name is known.
    pub fn of(alloc: &Allocation) -> Vec<Self> {
        let uses = VolumeUse::of_alloc(alloc).into_iter().filter(VolumeUse::is_pinned_by_name);
        let user = |used: VolumeUse| Self {
            name: used.name,
            alloc_id: alloc.id.clone(),
            node_id: alloc.node_id.clone(),
            create_index: alloc.create_index,
        };
        uses.map(user).collect()
    }
}

impl VolumeUse {
    /// Returns the uses of the allocation of `group` with this index.
    pub fn of_instance(job: &Job, group: &TaskGroup, index: u64) -> Vec<Self> {
        let blocks = group.volumes.iter().filter(|(_, request)| host_volume::is_host(request));
        let blocks = blocks.map(|(label, request)| Self {
            name: host_volume::source_name(request, index),
            writes: !request.read_only && host_data::is_written(group, label),
            request: Some(request.clone()),
            backing: Backing::Local,
        });
        let named = named_volume::of_instance(job, group, index).into_iter().map(|used| Self {
            name: used.name,
            writes: !used.read_only,
            request: None,
            backing: used.backing,
        });
        blocks.chain(named).collect()
    }

    /// Returns the uses of an allocation. Its job must be attached.
    pub fn of_alloc(alloc: &Allocation) -> Vec<Self> {
        let Some((job, group)) = alloc.job.as_deref().zip(alloc.group()) else { return Vec::new() };
        Self::of_instance(job, group, alloc.index().unwrap_or_default())
    }

    /// Whether the `volume` block sets `sticky`.
    pub fn is_sticky(&self) -> bool {
        self.request.as_ref().is_some_and(|request| request.sticky)
    }

    /// Whether this mounts a named volume whose name is known and whose data is on one node.
    pub fn is_pinned_by_name(&self) -> bool {
        self.request.is_none() && self.backing == Backing::Local && !self.name.contains('*')
    }

    /// Returns the key and the entry of the volume on `node`, for a job in `namespace`.
    pub fn locate<'a>(
        &self,
        node: &'a Node,
        namespace: &str,
    ) -> Option<(&'a str, &'a HostVolumeInfo)> {
        if self.request.is_some() {
            return host_volume::resolve(&node.host_volumes, namespace, &self.name);
        }
        let pattern = host_volume::named_key(namespace, &self.name);
        let mut dynamic = node.host_volumes.iter().filter(|(_, info)| !info.id.is_empty());
        let (key, info) = dynamic.find(|(key, _)| glob::matches(&pattern, key))?;
        Some((key.as_str(), info))
    }

    /// Whether this use selects `volume`, given that the namespace and the node match.
    pub fn selects(&self, volume: &HostVolume) -> bool {
        self.name == volume.name && (self.request.is_some() || volume.is_named())
    }

    /// Checks the modes of the `volume` block against a dynamic volume. As in Nomad, a block without
    /// an access mode requests `single-node-writer`, or `single-node-reader-only` if it is read-only.
    pub fn check_capability(&self, volume: &HostVolume) -> Result<(), String> {
        let Some(request) = &self.request else { return Ok(()) };
        let access = match request.access_mode.as_str() {
            "" if request.read_only => host_volume::READER_ONLY,
            "" => host_volume::WRITER,
            mode => mode,
        };
        let mut wanted = Capability::file_system(access);
        if !request.attachment_mode.is_empty() {
            wanted.attachment_mode.clone_from(&request.attachment_mode);
        }
        if !volume.requested_capabilities.contains(&wanted) {
            return Err(format!("no capability for {access} with {}", wanted.attachment_mode));
        }
        if access == host_volume::WRITER && request.read_only {
            return Err(format!("{access} cannot be read-only"));
        }
        Ok(())
    }

    /// Whether two allocations must not use one dynamic volume like this at the same time.
    pub fn conflicts_with(&self, other: &Self) -> bool {
        let is_exclusive = |used: &Self| {
            used.request.as_ref().is_some_and(|one| one.access_mode == host_volume::SINGLE_WRITER)
        };
        self.name == other.name
            && self.writes
            && other.writes
            && (is_exclusive(self) || is_exclusive(other))
    }
}

/// Whether the group has a `volume` block or a named volume.
pub fn has_volumes(group: &TaskGroup) -> bool {
    !group.volumes.is_empty() || named_volume::is_used_by(group)
}

/// Whether the instances of the group cannot share a node, so that each needs its own copy of a
/// named volume.
pub fn needs_own_copies(job: &Job, group: &TaskGroup) -> bool {
    let mut constraints = job.constraints.iter().chain(&group.constraints);
    let is_distinct =
        constraints.any(|one| one.operator == "distinct_hosts" && one.right != "false");
    let has_static_port = group.networks.iter().any(|network| !network.reserved_ports.is_empty());
    match job.kind {
        JobType::System | JobType::Sysbatch => true,
        JobType::Service | JobType::Batch => group.count > 1 && (is_distinct || has_static_port),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host_volume::{MULTI_WRITER, READER_ONLY, SINGLE_WRITER, WRITER};

    fn block(access_mode: &str, read_only: bool) -> VolumeUse {
        let request =
            VolumeRequest { access_mode: access_mode.into(), read_only, ..Default::default() };
        VolumeUse {
            name: "data".into(),
            writes: !read_only,
            request: Some(request),
            backing: Backing::Local,
        }
    }

    #[test]
    fn a_request_needs_a_matching_capability() {
        for (offered, requested, read_only, fits) in [
            (WRITER, "", false, true),
            (WRITER, "", true, false),
            (WRITER, WRITER, true, false),
            (WRITER, MULTI_WRITER, false, false),
            (READER_ONLY, "", true, true),
            (READER_ONLY, "", false, false),
            (SINGLE_WRITER, SINGLE_WRITER, true, true),
            (MULTI_WRITER, MULTI_WRITER, true, true),
        ] {
            let requested_capabilities = vec![Capability::file_system(offered)];
            let volume = HostVolume { requested_capabilities, ..HostVolume::default() };
            let result = block(requested, read_only).check_capability(&volume);
            assert_eq!(result.is_ok(), fits, "{offered} {requested} {read_only}");
        }
    }

    #[test]
    fn a_single_writer_excludes_other_writers_but_no_reader() {
        let (single, multi) = (block(SINGLE_WRITER, false), block(MULTI_WRITER, false));
        assert!(single.conflicts_with(&multi) && multi.conflicts_with(&single));
        assert!(!multi.conflicts_with(&multi));
        assert!(!single.conflicts_with(&block(SINGLE_WRITER, true)));
    }
}
