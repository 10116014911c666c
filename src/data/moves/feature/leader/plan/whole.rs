//! Extends a survey to everything that apps have on a node, for a move of the whole server.
//!
//! A tree that no task writes moves without the written data inside it, and no later than that data.
//! Each app then stops only for its own.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stead_backup::feature::node::AppDirectory;
use stead_backup::manifest;
use stead_inventory::system::{is_host_file, is_system};
use stead_model::volume_claim::VolumeLocality;
use stead_model::{JobKey, Node};
use stead_trash::PRIVATE_DIR;

use crate::feature::journal::{Item, Kind};
use crate::feature::leader::selection::{Use, User};
use crate::feature::leader::server::Record;
use crate::feature::leader::users::intern;
use crate::feature::protocol::Found;

/// Directories that have much more than an app, as does each home in `/home`.
const BROAD_DIRS: [&str; 5] = ["/home", "/media", "/mnt", "/opt", "/root"];

/// The state of the extension.
pub(super) struct Whole<'a> {
    record: &'a Record,
    /// The paths that jobs on the destination write.
    arrived: Vec<PathBuf>,
    /// The items that are only an app's directory.
    directories: BTreeSet<usize>,
    /// Describes the data that stays behind.
    pub left: BTreeSet<String>,
}

fn host_path(items: &mut Vec<Item>, path: &Path) -> usize {
    let known = items.iter().position(|it| it.kind == Kind::HostPath && it.path == path);
    let text = path.to_string_lossy();
    known.unwrap_or_else(|| intern(items, Item::new(&text, Kind::HostPath, &text)))
}

fn is_inside(path: &Path, outer: &Path) -> bool {
    path != outer && path.starts_with(outer)
}

fn is_broad(dir: &Path) -> bool {
    let is_home = dir.parent().is_some_and(|it| it.ends_with("home") && it.iter().count() <= 3);
    is_home
        || is_system(dir)
        || is_host_file(dir)
        || BROAD_DIRS.iter().any(|it| dir == Path::new(it))
}

impl<'a> Whole<'a> {
    pub(super) fn new(record: &'a Record, arrived: Vec<PathBuf>) -> Self {
        Self { record, arrived, directories: BTreeSet::new(), left: BTreeSet::new() }
    }

    /// Whether the destination must provide a path that is not local data.
    pub(super) fn needs(&self, used: &Use, user: &User, items: &[Item]) -> bool {
        let path = &items[used.item].path;
        (user.mounted.contains(&used.item) || used.writes) && !self.record.is_skipped(path)
    }

    /// Adds the data without a user, the apps' directories and the owner's paths, and marks the items.
    pub(super) fn extend(
        &mut self,
        node: &Node,
        inventory: &[manifest::Item],
        directories: &[AppDirectory],
        users: &mut [User],
        items: &mut Vec<Item>,
    ) {
        add_bound_paths(inventory, users, items);
        let of_system = used(users, true, |_| true);
        let is_path =
            |it: &&manifest::Item| it.kind == manifest::Kind::Volume && it.volume_key.is_empty();
        for data in inventory
            .iter()
            .filter(is_path)
            .filter(|it| it.host_path.starts_with('/') && it.name == it.host_path)
        {
            host_path(items, data.host_path.as_ref());
        }
        for (name, info) in node.host_volumes.iter().filter(|it| it.1.id.is_empty()) {
            if VolumeLocality::of(node, name) != Some(VolumeLocality::Shared) {
                intern(items, Item::new(name, Kind::Static, &info.path));
            }
        }
        for AppDirectory { job, path } in directories {
            if is_broad(path) && items.iter().all(|it| it.path != *path) {
                let (path, job) = (path.display(), &job.id);
                self.left.insert(format!("the files in {path} that {job} does not use"));
                continue;
            }
            let count = items.len();
            let item = host_path(items, path);
            self.directories.extend((item == count).then_some(item));
            let key = JobKey::new(&job.namespace, job.id.as_str());
            for user in users.iter_mut().filter(|it| it.instance.job == key) {
                user.uses.push(Use { item, writes: false });
            }
        }
        let added: Vec<usize> = self.record.added.iter().map(|it| host_path(items, it)).collect();
        // They are probably the files of these jobs, which must stop for the last changes.
        for user in users.iter_mut().filter(|it| it.is_unconfined && !it.is_system) {
            user.uses.extend(added.iter().map(|item| Use { item: *item, writes: true }));
        }
        let (of_apps, written) = (used(users, false, |_| true), used(users, false, |it| it.writes));
        for (index, item) in items.iter_mut().enumerate().filter(|it| it.1.volume().is_none()) {
            let is_of_host = is_host_file(&item.path) && !written.contains(&index);
            let stays = is_of_host || (of_system.contains(&index) && !of_apps.contains(&index));
            item.is_whole = !stays || added.contains(&index);
            item.cuts.extend(item.is_whole.then(|| PRIVATE_DIR.into()));
        }
    }

    /// Adds the mounts within the items from `first` on as items of their own.
    pub(super) fn add_mounts(
        first: usize,
        found: &[Found],
        users: &mut [User],
        items: &mut Vec<Item>,
    ) {
        for (outer, found) in found.iter().enumerate().skip(first) {
            let Found::Data(data) = found else { continue };
            for offset in &data.mounts {
                let item = host_path(items, &items[outer].path.join(offset));
                items[item].is_whole = true;
                items[item].cut(PRIVATE_DIR.as_ref(), false);
                items[item].is_written |= items[outer].is_written;
                items[outer].cut(offset, true);
                inherit_uses(users, outer, item);
            }
        }
    }

    /// Takes the items that stay or have moved out of `real`, and separates the nested ones.
    pub(super) fn arrange(
        &mut self,
        found: &[Found],
        real: &mut [Option<PathBuf>],
        users: &mut [User],
        items: &mut [Item],
    ) {
        let mut kept = self.arrived.clone();
        kept.extend(self.record.skipped.iter().cloned());
        let written = used(users, true, |it| it.writes);
        for index in used(users, true, |_| true) {
            let Item { name, path, is_whole, .. } = &items[index];
            if let Some(real) = real[index].as_ref().filter(|_| !is_whole && !is_host_file(path)) {
                self.left
                    .insert(format!("{name}, unless you first stop the system job that uses it"));
                kept.extend(written.contains(&index).then(|| real.clone()));
            }
        }
        for (item, found) in items.iter().zip(found) {
            let is_directory = matches!(found, Found::Data(it) if !it.is_file && !it.is_empty);
            if is_directory && !item.is_whole && is_host_file(&item.path) {
                self.left.insert(format!(
                    "{}, a directory of the system, if the new host has its own; -path moves it",
                    item.name
                ));
            }
        }
        for (index, item) in items.iter().enumerate().filter(|it| it.1.is_whole) {
            if self.stays(index, item, &found[index]) {
                real[index] = None;
            }
        }
        kept.extend(self.record.seals.iter().map(|it| it.path.clone()));
        let written: Vec<usize> =
            (0..items.len()).filter(|it| items[*it].is_written && real[*it].is_some()).collect();
        for outer in 0..items.len() {
            let Some(root) = real[outer].as_deref().filter(|_| items[outer].is_whole) else {
                continue;
            };
            let spelled = items[outer].path.clone();
            for path in &kept {
                if let Some(base) = [root, &spelled].into_iter().find(|it| is_inside(path, it)) {
                    items[outer].cut(path.strip_prefix(base).unwrap_or(path), true);
                }
            }
            for inner in (0..items.len()).filter(|it| *it != outer) {
                let Some(path) = real[inner].as_deref() else { continue };
                let is_linked =
                    is_inside(&items[inner].path, &spelled) && items[inner].path != path;
                let offset = path.strip_prefix(root).ok().filter(|_| path != root);
                // The symlink arrives with its directory.
                if is_linked && items[inner].kind == Kind::HostPath {
                    let new = offset.map_or_else(|| path.to_owned(), |it| spelled.join(it));
                    (items[inner].path, items[inner].target_path) = (new.clone(), new);
                }
                let cut = offset.filter(|_| written.contains(&inner) && !items[outer].is_written);
                if let Some(offset) = cut {
                    items[outer].cut(offset, false);
                }
                if is_linked || cut.is_some() {
                    link(users, inner, outer);
                }
                if cut.is_some() {
                    link_mounters(users, outer, inner);
                }
            }
        }
    }

    /// Returns whether an item does not move, and notes the reason if the owner needs to know it.
    fn stays(&mut self, index: usize, item: &Item, found: &Found) -> bool {
        let (name, real) = match found {
            Found::Data(data) => (&item.name, data.real.as_path()),
            _ => (&item.name, item.path.as_path()),
        };
        let is_within = |it: &PathBuf| item.path.starts_with(it) || real.starts_with(it);
        let is_added = self.record.added.contains(&item.path);
        // Such data stays only if the owner names it, and not with a parent.
        let is_needed = item.is_written || is_added || self.directories.contains(&index);
        let is_skipped =
            |it: &PathBuf| *it == item.path || it == real || (is_within(it) && !is_needed);
        match found {
            _ if self.record.skipped.iter().any(is_skipped) => true,
            Found::Refused(reason) if self.directories.contains(&index) => {
                self.left.insert(format!("the other files in {name}, because {reason}"));
                true
            }
            Found::NotLocal(reason) if !is_system(real) => {
                self.left.insert(format!("{name}, because {reason}"));
                true
            }
            _ if item.is_written => false,
            _ => {
                self.record.seals.iter().any(|it| it.covers(real))
                    || (!is_added && self.arrived.iter().any(is_within))
            }
        }
    }
}

/// Returns the items of the selected uses of the system jobs, or else of all others.
fn used(users: &[User], of_system: bool, is_selected: impl Fn(&Use) -> bool) -> BTreeSet<usize> {
    let own = users.iter().filter(|it| it.is_system == of_system).flat_map(|it| &it.uses);
    own.filter(|it| is_selected(it)).map(|it| it.item).collect()
}

/// Adds the host path behind each named volume that has `o: bind`.
fn add_bound_paths(inventory: &[manifest::Item], users: &mut [User], items: &mut Vec<Item>) {
    for data in
        inventory.iter().filter(|it| it.definition.is_null() && it.host_path.starts_with('/'))
    {
        let is_it = |it: &Item| it.volume().is_some_and(|it| it.node_key() == data.volume_key);
        if let Some(volume) = items.iter().position(is_it) {
            items[volume].bound = Some(data.host_path.clone());
            let path = host_path(items, data.host_path.as_ref());
            inherit_uses(users, volume, path);
            for user in users.iter_mut().filter(|it| it.mounted.contains(&volume)) {
                user.mounted.insert(path);
            }
        }
    }
}

/// Makes each user of `outer` use `item` in the same way.
fn inherit_uses(users: &mut [User], outer: usize, item: usize) {
    for user in users {
        let writes = user.uses.iter().filter(|it| it.item == outer).map(|it| it.writes).max();
        user.uses.extend(writes.map(|writes| Use { item, writes }));
    }
}

/// Makes each user of `item` a reader of `other`.
fn link(users: &mut [User], item: usize, other: usize) {
    for user in users.iter_mut().filter(|it| it.uses.iter().any(|used| used.item == item)) {
        user.uses.push(Use { item: other, writes: false });
    }
}

/// Like [`link`], for the users that mount `item`.
fn link_mounters(users: &mut [User], item: usize, other: usize) {
    for user in users.iter_mut().filter(|it| it.mounted.contains(&item)) {
        user.uses.push(Use { item: other, writes: false });
    }
}
