//! Finds the entries of a snapshot that a volume lacks. A database deletes its own files, and would be
//! damaged by their return, so the parts of an existing one are only named.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use rustic_core::repofile::Node;
use stead_sys::tree::{Entry, Found};

use super::Difference;
use super::index::Index;
use super::restore::{children, is_component};
use super::walk::unreadable;
use crate::error::{Result, unless_lost};
use crate::local::databases;
use crate::local::entries::Kept;

const MAX_SKIPPED: usize = 20;

struct Search<'a> {
    index: &'a Index,
    kept: Kept<'a>,
    found: Difference,
}

pub(super) fn find(
    index: &Index,
    top: &Node,
    volume: Option<&Entry>,
    kept: Kept<'_>,
) -> Result<Difference> {
    let mut search = Search { index, kept, found: Difference::default() };
    if let Some(volume) = volume {
        search.directory(volume, Path::new(""), top, None)?;
    }
    Ok(Difference { bytes: search.found.counts.bytes, ..search.found })
}

impl Search<'_> {
    /// `database` is the directory of a database around `path`.
    fn directory(
        &mut self,
        dir: &Entry,
        path: &Path,
        node: &Node,
        database: Option<&Path>,
    ) -> Result<()> {
        let nodes = children(self.index, node, path.iter().count())?;
        let present = BTreeSet::from_iter(dir.names().map_err(|it| unreadable(path, &it))?);
        let saved: BTreeSet<OsString> = nodes.iter().map(|it| it.name().into_owned()).collect();
        let has = |name: &OsStr| present.contains(name) || saved.contains(name);
        let is_database = !present.is_disjoint(&saved) && databases::is_directory(has);
        let database = database.or_else(|| is_database.then_some(path));
        for node in &nodes {
            let name = node.name();
            let path = path.join(&name);
            if !is_component(&name) || self.kept.contains(&path) {
                continue;
            }
            if present.contains(&*name) {
                if node.is_dir()
                    && let Found::Entry(inner) =
                        dir.find(&*name).map_err(|it| unreadable(&path, &it))?
                    && inner.meta.is_dir()
                {
                    self.directory(&inner, &path, node, database)?;
                }
            } else if database.is_some()
                || (node.is_file()
                    && databases::family(&name).iter().any(|it| present.contains(it)))
            {
                self.skip(database.unwrap_or(&path));
            } else {
                self.found.changes.add_entry(&path);
                if node.is_file() && databases::has_usual_name(&path) {
                    // An undo then also removes the logs that the database has written since.
                    for name in databases::family(&name) {
                        self.found.changes.add_entry(&path.with_file_name(name));
                    }
                }
                self.count(node, path.iter().count())?;
            }
        }
        Ok(())
    }

    fn skip(&mut self, path: &Path) {
        let (skipped, name) = (&mut self.found.counts.skipped, path.display().to_string());
        if skipped.len() < MAX_SKIPPED && !skipped.contains(&name) {
            skipped.push(name);
        }
    }

    fn count(&mut self, node: &Node, depth: usize) -> Result<()> {
        let counts = &mut self.found.counts;
        counts.added += u64::from(!node.is_dir());
        counts.bytes = counts.bytes.saturating_add(if node.is_file() { node.meta.size } else { 0 });
        // The download reports any damage.
        let all = unless_lost(children(self.index, node, depth))?;
        all.iter().flatten().try_for_each(|it| self.count(it, depth + 1))
    }
}
