//! Keeps the data of allocations while stead is uninstalled.
//!
//! `agent -end-tasks` removes every allocation. One with data of its own keeps its directories and
//! its journal row, so that the next agent runs it there, hands its disk over, or collects it.

use stead_model::ephemeral_disk::is_sticky;
use stead_model::{AllocId, Allocation};

use super::dir::AllocDir;
use crate::context::{self, ClientContext};
use crate::journal::{AllocRow, Entry, JournalError, TaskRow};
use crate::volume::trash::mounted_dirs;

/// Kind of the journal records. The value is whether the allocation runs again.
const KIND: &str = "retained_alloc";

/// Exempts the data of `alloc`, if it has any, from the removal that follows.
pub(super) fn mark(
    client: &ClientContext,
    alloc: &Allocation,
    runs_again: bool,
) -> Result<(), JournalError> {
    let dir = AllocDir::new(&client.settings.alloc_dir, &alloc.id);
    let image_volumes = std::fs::read_dir(client.image_volumes_dir(&alloc.id));
    let has_data = alloc.group().is_some_and(is_sticky)
        || image_volumes.is_ok_and(|mut entries| entries.next().is_some())
        || !mounted_dirs(alloc, &dir).is_empty();
    if has_data { client.journal.note_record(KIND, alloc.id.as_str(), &runs_again) } else { Ok(()) }
}

pub(super) fn is_marked(client: &ClientContext, id: &AllocId) -> bool {
    client.journal.record::<bool>(KIND, id.as_str()).is_some()
}

/// Ends the exemption of a recovered allocation, unless its removal was interrupted.
pub(super) async fn unmark(client: &ClientContext, row: &AllocRow) {
    if !row.doomed
        && is_marked(client, &row.alloc.id)
        && let Err(error) = client.journal.remove_record(KIND, row.alloc.id.as_str()).await
    {
        tracing::warn!(alloc = %row.alloc.id, %error, "failed to journal the allocation");
    }
}

/// Deletes the rows of a removed allocation, or resets them if it is marked.
pub(super) fn journal_removal(client: &ClientContext, row: &AllocRow) -> Result<(), JournalError> {
    let (journal, id) = (&client.journal, &row.alloc.id);
    match journal.record::<bool>(KIND, id.as_str()) {
        None => journal.note(vec![Entry::Forget(id)]),
        Some(false) => journal.note(vec![Entry::Alloc(&AllocRow { doomed: false, ..row.clone() })]),
        Some(true) => {
            let AllocRow { alloc, cluster, health, .. } = row.clone();
            let new = AllocRow {
                alloc,
                cluster,
                health,
                since: context::cluster_now(),
                ..AllocRow::default()
            };
            let unstarted = TaskRow::default();
            let tasks = row.alloc.group().into_iter().flat_map(|group| &group.tasks);
            let tasks = tasks.map(|task| Entry::Task(id, &task.name, &unstarted));
            journal.note(tasks.chain([Entry::Alloc(&new)]).collect())
        }
    }
}
