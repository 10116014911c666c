//! Selects the backup and the node that a host becomes. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_backup::catalog::Catalog;
use stead_backup::copies;
use stead_backup::details::Document;
use stead_backup::manifest::{Item, JobRef, Kind, Manifest};
use stead_cli::exit::Failure;
use stead_sys::text::excerpt;

/// Backups that an error lists.
const MAX_LISTED: usize = 20;

/// The flags that select a backup.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Wanted<'a> {
    /// A prefix of the ID.
    pub id: Option<&'a str>,
    /// Latest start, in Unix seconds.
    pub time: Option<i64>,
    pub node: Option<&'a str>,
}

/// The data from which a node is rebuilt.
pub(super) struct Choice {
    /// The selected backup, in which some jobs may have older copies.
    pub backup: Document,
    pub node: Item,
    /// The jobs whose images may not work on their older copies.
    pub mismatched: BTreeSet<JobRef>,
    /// Names the data that is older than the newest, and then that which is doubtful.
    pub warnings: Vec<String>,
}

/// Selects the newest good copy of each job, unless `wanted` names a backup.
pub(super) fn choose(catalog: &Catalog, wanted: Wanted<'_>) -> Result<Choice, Failure> {
    let (selected, node) = select(&catalog.backups, wanted)?;
    if let Some(fault) = catalog.fault_of(selected).filter(|_| wanted.id.is_none()) {
        return Err(Failure::new(fault)
            .hint("select another backup, or the rest of this one, with -backup"));
    }
    let (backup, mut warnings) = match wanted.id {
        Some(_) => (copies::as_it_is(catalog, selected), Vec::new()),
        None => copies::newest_good(catalog, selected, &node.node_name),
    };
    if let Some(newest) = catalog.backups.first().filter(|it| it.id != selected.id) {
        let text = if wanted.id.is_none() && wanted.time.is_none() {
            copies::older_notice(&node.label(), selected, newest, None)
        } else {
            format!("this is not the newest backup, which is {}", newest.id)
        };
        warnings.insert(0, text);
    }
    let own = selected
        .saved()
        .filter(|it| it.node_name == node.node_name && backup.manifest.items.contains(it));
    warnings.extend(copies::doubtful(selected, &backup.details, own));
    let mismatched = copies::mismatched(catalog, &backup);
    warnings.extend(mismatched.iter().map(|JobRef { id, .. }| {
        format!(
            "job {id} has newer images than its data; hint: run `stead backup restore -job {id}`"
        )
    }));
    Ok(Choice { backup, node: node.clone(), mismatched, warnings })
}

/// Returns the newest backup that has reached the node, and its item for the node. `backups` are
/// sorted newest first.
fn select<'a>(
    backups: &'a [Manifest],
    wanted: Wanted<'_>,
) -> Result<(&'a Manifest, &'a Item), Failure> {
    let matches = |backup: &&Manifest| {
        backup.id.starts_with(wanted.id.unwrap_or_default())
            && wanted.time.is_none_or(|time| backup.started <= time)
    };
    let found: Vec<&Manifest> = backups.iter().filter(matches).collect();
    let ids = || {
        let ids: Vec<&str> = backups.iter().take(MAX_LISTED).map(|it| it.id.as_str()).collect();
        format!("the newest backups are: {}", ids.join(", "))
    };
    let newest = match found.as_slice() {
        [] if backups.is_empty() => return Err(Failure::new("the repository has no backup")),
        [] => return Err(Failure::new("no backup matches -backup or -time").hint(ids())),
        [_, _, ..] if wanted.id.is_some() => {
            return Err(Failure::new("-backup matches several backups").hint(ids()));
        }
        [newest, ..] => newest,
    };
    let names = node_names(newest);
    let list = || names.iter().copied().collect::<Vec<_>>().join(", ");
    let name = match (wanted.node, names.first()) {
        (Some(name), _) => name,
        (None, Some(name)) if names.len() == 1 => *name,
        (None, _) => {
            return Err(Failure::new(format!("the backup has several nodes: {}", list()))
                .hint("select the one that this host becomes with -node"));
        }
    };
    let latest = found.iter().copied().find_map(|backup| {
        let node = backup.saved().find(|item| item.kind == Kind::Node && item.node_name == name)?;
        Some((backup, node))
    });
    latest.ok_or_else(|| {
        Failure::new(format!("no matching backup holds node `{}`", excerpt(name))).hint(format!(
            "backup {} has these nodes: {}",
            newest.id,
            list()
        ))
    })
}

/// Returns the names of a backup's nodes, saved or not.
pub(super) fn node_names(backup: &Manifest) -> BTreeSet<&str> {
    let nodes = backup.items.iter().filter(|item| item.kind == Kind::Node);
    nodes.map(|item| item.node_name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use stead_backup::manifest::Status;

    use super::*;

    #[test]
    fn the_newest_backup_with_the_node_is_selected() {
        let backup = |(id, started): (&str, i64)| {
            let item = |kind, node: &str, status| Item {
                kind,
                node_name: node.to_owned(),
                status,
                ..Item::default()
            };
            let items = vec![
                item(Kind::Node, "a", Status::Saved),
                item(Kind::Volume, "a", Status::Failed),
                item(Kind::Node, "b", if started == 3 { Status::Failed } else { Status::Saved }),
            ];
            Manifest { id: id.to_owned(), started, items, ..Manifest::default() }
        };
        let backups = [("c3", 3), ("b2", 2), ("b1", 1)].map(backup);
        for (id, time, node, expected) in [
            (None, None, Some("a"), "c3"),
            (None, None, Some("b"), "b2"),
            (Some("b1"), None, Some("b"), "b1"),
            (None, Some(1), Some("a"), "b1"),
            (None, None, None, "the backup has several nodes: a, b"),
            (Some("b"), None, Some("a"), "-backup matches several backups"),
            (None, None, Some("x"), "no matching backup holds node `x`"),
        ] {
            let found = select(&backups, Wanted { id, time, node });
            assert_eq!(found.map_or_else(|it| it.text, |(it, _)| it.id.clone()), expected);
        }
    }
}
