//! Selects the backup and the node that a host becomes. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_backup::manifest::{Item, Kind, Manifest, Status};
use stead_cli::exit::Failure;
use stead_sys::text::excerpt;

/// Backups that an error lists.
const MAX_LISTED: usize = 20;
/// Time by which a complete backup may be older than a partial one, and still be selected.
const MAX_FALLBACK_SECS: i64 = 2 * 24 * 3600;

/// The flags that select a backup.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Wanted<'a> {
    /// A prefix of the ID.
    pub id: Option<&'a str>,
    /// Latest start, in Unix seconds.
    pub time: Option<i64>,
    pub node: Option<&'a str>,
}

/// Returns a backup and its item for the node. `backups` are sorted newest first. The newest backup
/// in which nothing of the node failed is preferred to newer ones that lack some of its data.
pub(super) fn select<'a>(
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
    let with_node = found.iter().copied().filter_map(|backup| {
        let node = backup.saved().find(|item| item.kind == Kind::Node && item.node_name == name)?;
        Some((backup, node))
    });
    let is_whole = |(backup, _): &(&Manifest, &Item)| {
        backup.items.iter().all(|item| item.node_name != name || item.status != Status::Failed)
    };
    let latest =
        with_node.clone().next().ok_or_else(|| {
            Failure::new(format!("no matching backup holds node `{}`", excerpt(name)))
                .hint(format!("backup {} has these nodes: {}", newest.id, list()))
        })?;
    let whole = with_node.clone().find(is_whole).unwrap_or(latest);
    if latest.0.started - whole.0.started > MAX_FALLBACK_SECS {
        let text = format!(
            "backup {} lacks data of the node, and the last complete one, {}, is over 2 days older",
            latest.0.id, whole.0.id
        );
        return Err(Failure::new(text).hint("select one with -backup; -dry-run shows its contents"));
    }
    Ok(whole)
}

/// Returns the names of a backup's nodes, saved or not.
pub(super) fn node_names(backup: &Manifest) -> BTreeSet<&str> {
    let nodes = backup.items.iter().filter(|item| item.kind == Kind::Node);
    nodes.map(|item| item.node_name.as_str()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_backup_with_all_of_the_node_is_selected() {
        let backup = |(id, started): (&str, i64)| {
            let item = |kind, node: &str, status| Item {
                kind,
                node_name: node.to_owned(),
                status,
                ..Item::default()
            };
            let items = vec![
                item(Kind::Node, "a", Status::Saved),
                item(Kind::Node, "b", Status::Saved),
                item(Kind::Volume, "b", if started == 3 { Status::Failed } else { Status::Saved }),
            ];
            Manifest { id: id.to_owned(), started, items, ..Manifest::default() }
        };
        let backups = [("c3", 3), ("b2", 2), ("b1", 1)].map(backup);
        for (id, time, node, expected) in [
            (None, None, Some("a"), "c3"),
            (None, None, Some("b"), "b2"),
            (Some("c"), None, Some("b"), "c3"),
            (None, Some(1), Some("a"), "b1"),
            (None, None, None, "the backup has several nodes: a, b"),
            (Some("b"), None, Some("a"), "-backup matches several backups"),
            (None, None, Some("x"), "no matching backup holds node `x`"),
        ] {
            let found = select(&backups, Wanted { id, time, node });
            assert_eq!(found.map_or_else(|it| it.text, |(it, _)| it.id.clone()), expected);
        }
        let far_apart = [("c3", 3), ("a0", -MAX_FALLBACK_SECS)].map(backup);
        let error = select(&far_apart, Wanted { node: Some("b"), ..Wanted::default() });
        assert!(error.unwrap_err().text.contains("c3 lacks data"));
    }
}
