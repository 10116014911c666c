//! Selects the files of a destination that a restore concerns. Its plan and its download both use this.

use std::path::Path;

use stead_client::volume::local_data::is_slot;
use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::cpu_bound;

use super::destination::{Destination, relative_to};
use super::journal::Entry;
use super::patch::Draft;
use super::survey::Survey;
use super::trash;
use crate::Session;
use crate::error::unless_lost;
use crate::local::databases;
use crate::local::patch::{Patch, Scope};
use crate::manifest::Kind;
use stead_plan::counts::Counts;

pub(super) enum Extent {
    /// The backup replaces the destination.
    Whole,
    /// Only the missing entries of a directory, or a database with its logs.
    Part(Scope),
    /// The destination is not missing, or belongs to an existing database.
    Nothing { is_database: bool },
}

impl Extent {
    pub(super) fn of(it: &Destination<'_>) -> Self {
        cpu_bound(|| Self::find(it))
    }

    fn find(Destination { wanted, entry, .. }: &Destination<'_>) -> Self {
        let (path, exists) = (&entry.path, |path: &Path| path.symlink_metadata().is_ok());
        let piece = wanted.piece.as_ref().filter(|_| entry.is_piece);
        let has_family =
            piece.is_some_and(|it| it.is_file && (it.has_log || databases::has_family(path)));
        let family = databases::family(path.file_name().unwrap_or_default());
        if wanted.only_missing {
            let mut around =
                path.ancestors().skip(1).take(piece.map_or(0, |it| it.parents.len() + 1));
            let is_database = around
                .any(|dir| databases::is_directory(|name| exists(&dir.join(name))))
                || (has_family
                    && !exists(path)
                    && family.iter().any(|it| exists(&path.with_file_name(it))));
            if is_database || is_slot(path) || (exists(path) && (entry.is_file || !path.is_dir())) {
                return Self::Nothing { is_database };
            }
            if exists(path) {
                return Self::Part(Scope::Missing);
            }
        }
        if has_family { Self::Part(Scope::Names(family)) } else { Self::Whole }
    }
}

/// Compares a destination with its backup. Returns `None` if that is damaged.
async fn compare(
    session: &mut Session,
    it: &Destination<'_>,
    all: &[Destination<'_>],
    mut patch: Patch,
) -> NodeApiResult<Option<Draft>> {
    let (data, mut dir) = (it.wanted.data(), it.entry.path.clone());
    let keep =
        [relative_to(&dir, all.iter().map(|it| it.entry.path.clone())), it.entry.keep.clone()]
            .concat();
    let mut path = Path::new(&data.path);
    if patch.scope != Scope::All && data.is_file {
        path = path.parent().unwrap_or(path);
    } else if data.is_file {
        patch.scope = Scope::Names(path.file_name().map(ToOwned::to_owned).into_iter().collect());
    }
    if it.entry.is_file {
        dir.pop();
    }
    (patch.path, patch.snapshot) = (path.display().to_string(), data.snapshot);
    let difference = unless_lost(session.compare(&patch, Some(&dir), &keep).await)?;
    Ok(difference.map(|difference| Draft { patch, difference, keep }))
}

/// Counts the files of a destination. Also returns whether the restore has anything to do there.
pub(super) async fn count(
    session: &mut Session,
    it: &Destination<'_>,
    all: &[Destination<'_>],
) -> NodeApiResult<(Option<Counts>, bool)> {
    let scope = match Extent::of(it) {
        _ if it.wanted.item.kind == Kind::Dump || it.wanted.item.snapshot.is_empty() => {
            return Ok((None, !it.wanted.only_missing));
        }
        Extent::Nothing { is_database } => {
            let skipped = is_database.then(String::new).into_iter().collect();
            return Ok((Some(Counts { skipped, ..Counts::default() }), false));
        }
        // The present data is in an allocation's directory.
        _ if is_slot(&it.entry.path) => return Ok((None, true)),
        Extent::Whole => Scope::All,
        Extent::Part(scope) => scope,
    };
    let patch = Patch { scope, newest: Some(it.wanted.newest.clone()), ..Patch::default() };
    let Some(Draft { difference, .. }) = compare(session, it, all, patch).await? else {
        return Ok((None, true));
    };
    let is_needed = !it.wanted.only_missing
        || !difference.changes.entries.is_empty()
        || !it.entry.path.exists();
    Ok((Some(difference.counts), is_needed))
}

/// Returns the entry and the patch of an [`Extent::Part`] in the operation `id`.
pub(super) async fn draft(
    session: &mut Session,
    survey: &Survey,
    id: &str,
    it: &Destination<'_>,
    all: &[Destination<'_>],
    scope: Scope,
) -> NodeApiResult<Option<(Entry, Draft)>> {
    let patch = Patch { scope, is_single: true, ..Patch::default() };
    let Some(mut draft) = compare(session, it, all, patch).await? else { return Ok(None) };
    let mut entry = Entry { is_file: false, is_piece: true, ..it.entry.clone() };
    if let Scope::Names(names) = &draft.patch.scope {
        // The database may write any of them until it stops.
        draft.difference.changes.entries.extend(names.iter().cloned());
        draft.difference.bytes = draft.difference.counts.bytes;
    } else {
        // The trash entry is no copy of the whole directory, so an undo must not take it for one.
        entry.path.push(format!("(files of restore {id})"));
    }
    entry.subject = trash::describe(survey, &Entry { definition: None, ..entry.clone() });
    entry.path.pop();
    Ok(Some((entry, draft)))
}
