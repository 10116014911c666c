//! The named volume that holds the `VOLUME` paths of a task's image, so that they outlive the
//! allocation. Each instance of a task has one, with a subdirectory for each path.
//!
//! Only the node knows the image, and creates the volume. Other components derive the name from the
//! job, and look it up.
//!
//! Pure: no I/O, clock or randomness.

use std::path::Path;

use sha2::{Digest as _, Sha256};

use super::allocation::Allocation;
use super::group::TaskGroup;
use super::host_volume::{HostVolume, named_key};
use super::job::{Job, JobType};
use super::node::Node;
use super::project;
use super::task::Task;
use crate::job_meta;
pub use crate::job_meta::IMAGE_VOLUMES_META as META;

const INFIX: &str = ".image-";
const HASH_DIGITS: usize = 12;
const MAX_STEM_CHARS: usize = 100;

/// Prefix of the node attributes with the [`Content`] of each volume.
pub const ATTRIBUTE_PREFIX: &str = "unique.stead.image_volume.";

/// The content of a volume, as its node has found it. A volume without one counts as data.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Content {
    /// Only the image's files. The volume ties no job to its node, and is deleted once it is unused.
    Unchanged,
    /// Like `Unchanged`, while an allocation can still write. A successor on another node waits.
    InUse,
    /// Like `InUse`, with an empty path. Some programs save only when they stop.
    Empty,
    /// The task has changed this path, in which the image has files.
    Hiding(String),
}

impl Content {
    /// Returns the content of a volume on `node`.
    pub fn of(node: &Node, namespace: &str, name: &str) -> Option<Self> {
        let attribute = format!("{ATTRIBUTE_PREFIX}{}", named_key(namespace, name));
        match node.attributes.get(&attribute)?.as_str() {
            "unchanged" => Some(Self::Unchanged),
            "in use" => Some(Self::InUse),
            "empty" => Some(Self::Empty),
            path => path.starts_with('/').then(|| Self::Hiding(path.to_owned())),
        }
    }

    /// Returns the value of the attribute.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Unchanged => "unchanged",
            Self::InUse => "in use",
            Self::Empty => "empty",
            Self::Hiding(path) => path,
        }
    }
}

/// Returns whether `node` has found only an image's files in its `volume`.
pub fn is_unchanged(volume: &HostVolume, node: &Node) -> bool {
    matches!(
        Content::of(node, &volume.namespace, &volume.name),
        Some(Content::Unchanged | Content::InUse | Content::Empty)
    )
}

/// Returns the hint for data that hides the files of an image.
pub fn hiding_hint() -> String {
    format!(
        "hint: if that is data, set the meta `{META}` to `keep`; to drop it and start each allocation with \
         the image's files, as Nomad does, set it to `discard`"
    )
}

/// Returns whether [`META`] keeps the task's data, if the key has a valid value.
pub fn choice(job: &Job, group: &TaskGroup, task: &Task) -> Option<bool> {
    job_meta::image_volumes(job, group, task).value()
}

pub(crate) fn parse(text: &str) -> job_meta::Parsed<bool> {
    matches!(text, "keep" | "discard").then_some(text == "keep").ok_or("`keep` or `discard`")
}

/// Returns whether the task uses the volume. Canaries and runs of a batch job would be its second
/// writer.
pub fn is_kept(job: &Job, group: &TaskGroup, task: &Task, safe_defaults: bool) -> bool {
    task.is_container()
        && matches!(job.kind, JobType::Service | JobType::System)
        && group.update.as_ref().is_none_or(|update| update.canary == 0)
        && choice(job, group, task).unwrap_or_else(|| safe_defaults || project::is_project(job))
}

/// Returns the name of the volume of the task's instance with this index.
pub fn name(job: &Job, group: &str, task: &str, index: u64) -> String {
    // A service of a project changes its group with its `network_mode`.
    let group = if project::is_project(job) { "" } else { group };
    compose(&job.id, group, task, index)
}

/// Like [`name`], for a service of a project.
pub fn name_in_project(project: &str, service: &str, index: u64) -> String {
    compose(project, "", service, index)
}

fn compose(job: &str, group: &str, task: &str, index: u64) -> String {
    let hash = format!("{:x}", Sha256::digest(format!("{job}\0{group}\0{task}\0{index}")));
    let allowed = |c: char| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' };
    let stem: String = format!("{job}_{task}").chars().take(MAX_STEM_CHARS).map(allowed).collect();
    let stem = Some(stem.trim_start_matches(['_', '-'])).filter(|stem| !stem.is_empty());
    format!("{}{INFIX}{hash:.HASH_DIGITS$}", stem.unwrap_or("task"))
}

/// Returns whether `name` has the form of [`name`].
pub fn is_name(name: &str) -> bool {
    name.rsplit_once(INFIX).is_some_and(|(_, hash)| {
        hash.len() == HASH_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}

/// Returns the names of the volumes that an instance of `group` may have.
pub fn of_instance(job: &Job, group: &TaskGroup, index: u64) -> impl Iterator<Item = String> {
    let tasks = group.tasks.iter().filter(move |task| is_kept(job, group, task, true));
    tasks.map(move |task| name(job, &group.name, &task.name, index))
}

/// Returns the names of the volumes that `alloc` has on `node`.
pub fn of_alloc(alloc: &Allocation, node: &Node) -> Vec<String> {
    let found = alloc.job.as_deref().zip(alloc.group()).filter(|_| !node.host_volumes.is_empty());
    let Some((job, group)) = found else { return Vec::new() };
    of_instance(job, group, alloc.index().unwrap_or_default())
        .filter(|name| node.host_volumes.contains_key(&named_key(&alloc.namespace, name)))
        .collect()
}

/// Returns the subdirectory for an absolute path. It starts with `+`, and differs for each path.
pub fn dir_name(target: &Path) -> String {
    target.to_string_lossy().replace('%', "%25").replace('+', "%2b").replace('/', "+")
}

/// Returns the path in the task that a subdirectory holds.
pub fn target_of(dir_name: &str) -> Option<String> {
    let decode = || dir_name.replace('+', "/").replace("%2b", "+").replace("%25", "%");
    dir_name.starts_with('+').then(decode)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn each_instance_has_its_own_valid_name(job in ".{0,200}", task in ".{0,200}") {
            let name = compose(&job, "", &task, 0);
            prop_assert!(is_name(&name) && crate::named_volume::check_name(&name).is_ok());
            prop_assert_ne!(&name, &compose(&job, "", &task, 1));
            prop_assert_ne!(&name, &compose(&job, "g", &task, 0));
        }

        #[test]
        fn a_subdirectory_identifies_its_path(path in "/[/+%25b]{0,6}") {
            prop_assert_eq!(target_of(&dir_name(Path::new(&path))), Some(path));
        }
    }
}
