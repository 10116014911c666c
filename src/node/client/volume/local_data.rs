//! Data that lives in an allocation instead of a volume: sticky disks and the writable layers of a
//! project's containers.
//!
//! Its path changes with each allocation, so backups name it by its slot: a fixed path in the state
//! directory. A restore writes the slot, and the next allocation of that instance takes its content.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use sha2::{Digest as _, Sha256};
use stead_driver::layer;
use stead_model::container::keeps_containers;
use stead_model::ephemeral_disk::is_sticky;
use stead_model::trash::TrashEntry;
use stead_model::{Allocation, JobType};
use stead_sys::sort::Order as _;
use stead_trash::{Record, Trash};

use stead_sys::{remove_tree, tree};

use crate::ClientEndpoint;
use crate::alloc::dir::AllocDir;
use crate::context::ClientContext;

/// Name of the slots' parent in the state directory.
const SLOTS: &str = "restored-allocations";
/// Name of the file in a layer's directory that makes backups save the layer.
pub const HAS_DATA_FILE: &str = "has-data";
/// The directories of a container that hold no data.
pub const TRANSIENT_DIRS: [&str; 7] =
    ["/run", "/tmp", "/var/cache", "/var/log", "/var/run", "/var/tmp", "/root/.cache"];

/// The kind of a [`LocalData`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// The directory `alloc/data` of a sticky disk.
    Shared,
    /// This task's directory `local` of a sticky disk.
    Local(String),
    /// This task's writable layer.
    Layer(String),
}

/// One directory of an allocation.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LocalData {
    /// The allocation that has it.
    pub alloc: Arc<Allocation>,
    /// Its role in that allocation.
    pub part: Part,
    /// Its current path, which is the slot between a restore and the next start. A task
    /// can replace only the last component.
    pub path: PathBuf,
    /// The path to which a restore writes it.
    pub slot: PathBuf,
}

impl LocalData {
    fn of(client: &ClientContext, alloc: &Arc<Allocation>) -> Vec<Self> {
        let Some((job, group)) = alloc.job.as_deref().zip(alloc.group()) else { return Vec::new() };
        let (dir, mut all) = (AllocDir::new(&client.settings.alloc_dir, &alloc.id), Vec::new());
        let mut add = |part, key: &str, path| {
            let index = alloc.index().unwrap_or_default();
            let key = format!("{}\0{}\0{}\0{index}\0{key}", job.namespace, job.id, group.name);
            let slot =
                client.settings.state_dir.join(format!("{SLOTS}/{:.32x}", Sha256::digest(key)));
            all.push(Self { alloc: Arc::clone(alloc), part, path, slot });
        };
        let has_disk = is_sticky(group) && matches!(job.kind, JobType::Service | JobType::System);
        if has_disk {
            add(Part::Shared, "alloc/data", dir.shared().join("data"));
        }
        for name in group.tasks.iter().map(|task| &task.name) {
            if has_disk {
                add(
                    Part::Local(name.clone()),
                    &format!("{name}/local"),
                    dir.task(name).join("local"),
                );
            }
            if keeps_containers(alloc) {
                let layer = layer::dir(&client.task_state_dir(alloc.id.as_str(), name));
                add(Part::Layer(name.clone()), &format!("{name}/layer"), layer.join("upper"));
            }
        }
        all
    }

    /// Returns whether backups save it. A layer counts once an import has found data in it. Blocks.
    pub fn is_saved(&self) -> bool {
        !matches!(self.part, Part::Layer(_))
            || self.path == self.slot
            || self.path.with_file_name(HAS_DATA_FILE).exists()
    }

    /// Moves the directory into its slot, unless that is taken. Its tasks must have exited. Blocks.
    pub fn vacate(&self) -> io::Result<()> {
        if self.slot.exists() {
            return Ok(());
        }
        fs::create_dir_all(self.slot.with_file_name(""))?;
        move_dir(&self.path, &self.slot)
    }

    /// Takes the content of the slot. It goes to the trash if the allocation has inherited data. Blocks.
    fn fill(&self, trash: &Trash) -> io::Result<()> {
        if fs::remove_dir(&self.path).is_err_and(|it| it.kind() != io::ErrorKind::NotFound) {
            let cause =
                format!("restored data that allocation {} did not need", self.alloc.id.short());
            let (name, namespace) = (self.alloc.job_id.clone(), self.alloc.namespace.clone());
            let entry = TrashEntry { cause, name, namespace, ..TrashEntry::default() };
            trash.put(
                &Record { entry, ..Record::default() },
                &self.slot,
                &self.slot.with_file_name(""),
            )?;
            return remove_tree::remove(&self.slot);
        }
        if matches!(self.part, Part::Layer(_)) {
            fs::write(self.path.with_file_name(HAS_DATA_FILE), "")?;
        }
        move_dir(&self.slot, &self.path)
    }
}

impl ClientEndpoint {
    /// Returns the parent of the slots.
    pub fn slots_dir(&self) -> PathBuf {
        self.client.settings.state_dir.join(SLOTS)
    }

    /// Returns the newest directory of each slot. Blocks.
    pub fn local_data(&self) -> Vec<LocalData> {
        let runners = self.client.disks.allocs();
        let allocs = runners.values().map(|it| Arc::clone(&it.snapshot.borrow().alloc));
        let settled = allocs.filter(|it| !crate::alloc::disk::is_pending(&self.client, &it.id));
        let mut all: Vec<_> = settled.flat_map(|it| LocalData::of(&self.client, &it)).collect();
        for waiting in all.iter_mut().filter(|it| it.alloc.is_terminal() && it.slot.exists()) {
            waiting.path.clone_from(&waiting.slot);
        }
        all.retain(|it| it.path.symlink_metadata().is_ok_and(|meta| meta.is_dir()));
        all.order_by_key(|it| (it.slot.clone(), std::cmp::Reverse(it.alloc.create_index)));
        all.dedup_by(|older, newer| older.slot == newer.slot);
        all
    }
}

/// Returns whether `path` is a slot.
pub fn is_slot(path: &Path) -> bool {
    path.parent().is_some_and(|parent| parent.ends_with(SLOTS))
}

/// Gives `alloc` the restored content of the parts that `is_due` selects.
pub(crate) async fn adopt(
    client: &ClientContext,
    alloc: &Arc<Allocation>,
    is_due: impl Fn(&Part) -> bool + Send,
) -> io::Result<()> {
    let mut due = LocalData::of(client, alloc);
    due.retain(|it| is_due(&it.part) && it.slot.exists());
    if due.is_empty() {
        return Ok(());
    }
    client.trash.run(move |trash| due.iter().try_for_each(|it| it.fill(trash))).await
}

/// Durably moves a directory, also to another file system.
fn move_dir(from: &Path, to: &Path) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            let partial = to.with_extension("partial");
            remove_tree::remove(&partial)?;
            tree::copy(from, &partial)?;
            nix::unistd::syncfs(fs::File::open(&partial)?)?;
            move_dir(&partial, to)?;
            let aside = from.with_extension("partial");
            remove_tree::remove(&aside)?;
            move_dir(from, &aside)?;
            remove_tree::remove(&aside)
        }
        renamed => renamed.and_then(|()| fs::File::open(to.with_file_name(""))?.sync_all()),
    }
}
