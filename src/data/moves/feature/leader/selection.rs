//! Decides which data and which instances must move together.
//!
//! An instance takes all its data along, and data that is written takes all its users along. Data
//! that no task writes is only copied, so its other users stay. An instance also takes along those
//! that it can reach only on their node.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use stead_model::colocation::Links;

use crate::feature::journal::{Instance, Item};

/// One mount of an item.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Use {
    pub item: usize,
    pub writes: bool,
}

/// An instance on the source.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub(crate) struct User {
    pub instance: Instance,
    pub uses: Vec<Use>,
    /// The items that its definition mounts.
    pub mounted: BTreeSet<usize>,
    pub links: Links,
    /// The reason why it cannot move.
    pub obstacle: Option<String>,
    pub is_system: bool,
    /// Whether its tasks can have files anywhere.
    pub is_unconfined: bool,
    /// Whether all instances of its job must be on one node.
    pub moves_with_job: bool,
    /// Whether a drain cannot place it elsewhere, even if it has no data.
    pub needs_move: bool,
}

/// The data of the source, and its users.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    items: Vec<Item>,
    /// The path of each item without symlinks, or `None` if it is not local data.
    real: Vec<Option<PathBuf>>,
    users: Vec<User>,
}

/// Indexes into a survey.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    pub items: BTreeSet<usize>,
    pub users: BTreeSet<usize>,
}

impl Survey {
    pub(crate) fn new(items: Vec<Item>, real: Vec<Option<PathBuf>>, mut users: Vec<User>) -> Self {
        for user in &mut users {
            user.uses.retain(|used| real.get(used.item).is_some_and(Option::is_some));
        }
        let mut survey = Self { items, real, users };
        for used in survey.users.iter().flat_map(|user| &user.uses) {
            survey.items[used.item].is_written |= used.writes;
        }
        let all = 0..survey.items.len();
        for inner in all.clone() {
            survey.items[inner].is_written |= all.clone().any(|outer| survey.is_part(inner, outer));
        }
        survey
    }

    pub(crate) fn item(&self, index: usize) -> &Item {
        &self.items[index]
    }

    pub(super) fn users(&self) -> &[User] {
        &self.users
    }

    pub(crate) fn real(&self, item: usize) -> Option<&Path> {
        self.real.get(item)?.as_deref()
    }

    /// Returns the path of `inner` within `outer`, if it is there.
    pub(super) fn offset(&self, inner: usize, outer: usize) -> Option<&Path> {
        self.offset_of(self.real(inner)?, outer)
    }

    /// Like [`Self::offset`], for any path without symlinks.
    pub(super) fn offset_of<'a>(&self, path: &'a Path, outer: usize) -> Option<&'a Path> {
        let offset = path.strip_prefix(self.real(outer)?).ok();
        offset.filter(|it| !self.items[outer].cuts.iter().any(|cut| it.starts_with(cut)))
    }

    /// Returns the outermost items that a move of the whole server takes.
    pub(super) fn roots(&self) -> impl Iterator<Item = usize> {
        let moves = |it: &usize| {
            self.real(*it).is_some()
                && (self.items[*it].is_whole || self.items[*it].volume().is_some())
        };
        (0..self.items.len()).filter(moves).filter(move |inner| {
            let contains = |outer: usize| {
                self.offset(*inner, outer)
                    .is_some_and(|it| !it.as_os_str().is_empty() || outer < *inner)
            };
            !(0..self.items.len()).filter(moves).any(contains)
        })
    }

    /// Returns whether `inner` is within `outer`, and that is written.
    fn is_part(&self, inner: usize, outer: usize) -> bool {
        self.items[outer].is_written && self.offset(inner, outer).is_some()
    }

    /// Adds everything that must move with `selection`.
    pub(super) fn complete(&self, mut selection: Selection) -> Selection {
        loop {
            let before = selection.clone();
            for (index, user) in self.users.iter().enumerate() {
                let is_needed = |used: &Use| {
                    let item = &self.items[used.item];
                    // A system job that only reads a path finds it on the source afterwards too.
                    let can_stay = user.is_system && !used.writes && item.volume().is_none();
                    before.items.contains(&used.item) && item.is_written && !can_stay
                };
                let is_partner = |other: &usize| {
                    let other = &self.users[*other];
                    (user.moves_with_job && other.instance.job == user.instance.job)
                        || user.links.shared(&other.links).is_some()
                };
                if before.users.contains(&index)
                    || user.uses.iter().any(is_needed)
                    || before.users.iter().any(is_partner)
                {
                    selection.users.insert(index);
                    selection.items.extend(user.uses.iter().map(|used| used.item));
                }
            }
            let is_within = |inner: usize, outer: usize| {
                self.is_part(inner, outer)
                    || (self.items[outer].is_whole && self.offset(inner, outer).is_some())
            };
            let is_linked = |one: &usize| {
                before.items.iter().any(|it| is_within(*one, *it) || is_within(*it, *one))
            };
            selection.items.extend((0..self.items.len()).filter(is_linked));
            if selection == before {
                return selection;
            }
        }
    }

    /// Returns the next instance or volume that a drain would leave behind. The data of system jobs
    /// belongs to the node.
    pub(super) fn next_to_evacuate(&self) -> Option<Selection> {
        let has_data = |user: &User| user.uses.iter().any(|used| self.items[used.item].is_written);
        let user =
            self.users.iter().position(|it| !it.is_system && (it.needs_move || has_data(it)));
        if let Some(user) = user {
            return Some(Selection { users: [user].into(), ..Selection::default() });
        }
        let is_used =
            |item: usize| self.users.iter().flat_map(|it| &it.uses).any(|it| it.item == item);
        let is_left = |item: &usize| {
            let is_unused_volume = self.items[*item].volume().is_some() && !is_used(*item);
            self.real(*item).is_some() && (is_unused_volume || self.items[*item].is_whole)
        };
        let item = (0..self.items.len()).find(is_left)?;
        Some(Selection { items: [item].into(), ..Selection::default() })
    }
}

#[cfg(test)]
mod tests {
    use stead_model::JobKey;

    use super::*;
    use crate::feature::journal::Kind;

    /// Returns the jobs that move with the first. Each job has paths, with `:ro` if it only reads.
    fn moving(jobs: &[&[&str]]) -> Vec<usize> {
        let (mut items, mut users) = (Vec::new(), Vec::new());
        for (number, mounts) in jobs.iter().enumerate() {
            let mut add = |mount: &&str| {
                let path = mount.trim_end_matches(":ro");
                let item = Item::new(path, Kind::HostPath, path);
                Use { item: super::super::users::intern(&mut items, item), writes: path == *mount }
            };
            let uses = mounts.iter().map(&mut add).collect();
            let (job, group) = (JobKey::new("default", number.to_string()), String::new());
            users.push(User {
                instance: Instance { job, group, index: 0, should_run: true, is_tied: false },
                uses,
                mounted: BTreeSet::new(),
                links: Links::default(),
                obstacle: None,
                is_system: false,
                is_unconfined: false,
                moves_with_job: false,
                needs_move: false,
            });
        }
        let local = |item: &Item| Some(item.path.clone()).filter(|path| !path.starts_with("/nfs"));
        let real = items.iter().map(local).collect();
        let first = Selection { users: [0].into(), ..Selection::default() };
        Survey::new(items, real, users).complete(first).users.into_iter().collect()
    }

    #[test]
    fn written_data_takes_its_users_along_transitively() {
        assert_eq!(moving(&[&["/a"], &["/a:ro", "/b"], &["/b/c:ro"], &["/bc"]]), [0, 1, 2]);
        assert_eq!(moving(&[&["/a/b:ro"], &["/a"]]), [0, 1]);
    }

    #[test]
    fn readers_and_users_of_shared_data_stay() {
        assert_eq!(moving(&[&["/a:ro", "/nfs", "/b/c"], &["/a:ro"], &["/nfs"], &["/b:ro"]]), [0]);
    }
}
