//! Finds the entries that are the source of a bind mount, in any mount namespace of the host.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::Record;

/// The source of each mount, relative to its file system, with a process that has the mount.
pub(crate) struct Mounted(BTreeMap<PathBuf, u32>);

impl Mounted {
    /// Skips the processes that exit meanwhile, or that the agent may not inspect.
    pub(crate) fn read() -> Self {
        let (mut sources, mut namespaces) = (BTreeMap::new(), BTreeSet::new());
        for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let Ok(pid) = process.file_name().to_string_lossy().parse::<u32>() else { continue };
            // A table has only the mounts below the process's root.
            let view = ["ns/mnt", "root"].map(|it| fs::read_link(process.path().join(it)).ok());
            if namespaces.contains(&view) {
                continue;
            }
            let Ok(table) = fs::read(process.path().join("mountinfo")) else { continue };
            namespaces.insert(view);
            let table = String::from_utf8_lossy(&table);
            let roots = table.lines().filter_map(|line| line.split(' ').nth(3));
            sources.extend(roots.map(|root| (PathBuf::from(root), pid)));
        }
        Self(sources)
    }

    /// Fails if the entry or a part of it is mounted. Its random ID identifies it on any disk.
    pub(crate) fn check(&self, record: &Record) -> io::Result<()> {
        let id = &record.entry.id;
        let tail = Path::new(record.parent().file_name().unwrap_or_default()).join(id);
        let user = self.0.iter().find(|(root, _)| root.ancestors().any(|it| it.ends_with(&tail)));
        let Some((_, pid)) = user else { return Ok(()) };
        let text = format!(
            "entry {id} is mounted by process {pid}; hint: stop the job that mounts {}",
            record.entry.location
        );
        Err(io::Error::new(io::ErrorKind::ResourceBusy, text))
    }
}
