//! Selects the backup and the items that a restore request names.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::path::Path;

use stead_sys::text::excerpt;
use stead_view::RestoreRequest;

use crate::copies;
use crate::manifest::{self, Item, JobRef, Kind, Manifest, Status};

const LIST_HINT: &str =
    "hint: `stead backup list` shows the backups, and with an ID their contents";

/// A request that selects no backup, or is ambiguous.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelectionError {
    /// The request must be changed.
    #[error("{0}")]
    Invalid(String),
    /// No backup has the data.
    #[error("{0}; {LIST_HINT}")]
    NotFound(String),
}

/// The data that a restore reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Selection<'a> {
    /// The backup.
    pub backup: &'a Manifest,
    /// Its saved volumes and dumps that the request names.
    pub items: Vec<&'a Item>,
    /// The job that the request names.
    pub job: Option<JobRef>,
    /// First the newest backup if the restore passes it over, and then the data that it omits.
    pub warnings: Vec<String>,
}

/// Returns the newest backup that matches the request and has all of its data. `backups` are sorted
/// newest first. A backup that is named by its ID may lack a part of a job's data.
pub fn select<'a>(
    backups: &'a [Manifest],
    request: &RestoreRequest,
) -> Result<Selection<'a>, SelectionError> {
    if request.volume.is_empty() == request.job.is_empty() {
        return Err(SelectionError::Invalid("expected either a volume or a job".to_owned()));
    }
    let (job, is_chosen) = (job_of(request), !request.backup_id.is_empty());
    let (kind, name) =
        if job.is_some() { ("job", &request.job) } else { ("volume", &request.volume) };
    let (mut doubtful, mut newest) = (None, None);
    for backup in candidates(backups, request)? {
        let (own, read) = named(backup, request);
        let is_held =
            |item: &&Item| item.status == Status::Saved || (is_chosen && item.is_suspect());
        let (items, omitted): (Vec<&Item>, Vec<&Item>) = own.into_iter().partition(is_held);
        let has_failed = |item: &&Item| {
            let is_needed = job.is_some() || items.iter().any(|it| it.node_name == item.node_name);
            item.is_lacking() && is_needed
        };
        let is_there = match &job {
            Some(job) => defining(backups, backup, job).is_some(),
            None => !items.is_empty(),
        };
        if !is_there || (!is_chosen && omitted.iter().any(has_failed)) {
            let is_partly_there = is_there || omitted.iter().any(|item| item.is_suspect());
            doubtful = doubtful.or_else(|| is_partly_there.then_some(&backup.id));
            newest.get_or_insert_with(|| {
                (backup, omitted.iter().copied().find(|it| it.status == Status::Failed))
            });
            continue;
        }
        if job.is_none() {
            check_one_node(items.iter().chain(&omitted).copied().filter(|it| !it.is_absent()))?;
        }
        let omit = |item: &&Item| format!("the backup lacks {}: {}", item.label(), item.reason);
        let subject = format!("{kind} {}", excerpt(name));
        let older =
            newest.map(|(newest, failed)| copies::older_notice(&subject, backup, newest, failed));
        let is_data = |it: &&&Item| {
            it.is_dumped || it.is_excluded() || !manifest::is_intended_skip(&it.reason)
        };
        let mut warnings: Vec<String> =
            older.into_iter().chain(omitted.iter().filter(is_data).map(omit)).collect();
        for item in items.iter().filter(|item| item.is_suspect()) {
            warnings.push(format!("{} is not a good copy: {}", item.label(), item.reason));
        }
        warnings.extend(read.into_iter().filter(|it| it.status == Status::Saved).map(only_read));

        return Ok(Selection { backup, items, job, warnings });
    }
    let part = doubtful.map(|id| format!(" completely; `-backup {id}` restores a part"));
    Err(SelectionError::NotFound(format!(
        "no matching backup holds {kind} `{}` of namespace `{}`{}",
        excerpt(name),
        excerpt(namespace_of(request)),
        part.unwrap_or_default()
    )))
}

/// Returns the backup with the definition for the data of `job` in `backup`. That of a removed job is
/// in an earlier one, and fits only while all of its volumes exist.
pub(crate) fn defining<'a>(
    backups: &'a [Manifest],
    backup: &Manifest,
    job: &JobRef,
) -> Option<&'a Manifest> {
    let mut earlier = backups.iter().skip_while(|it| it.id != backup.id);
    let found = earlier.find(|it| it.cluster_id == backup.cluster_id && it.defines(job))?;
    let own = || backup.saved().filter(|it| it.jobs.contains(job));
    let mut needed = found
        .saved()
        .filter(|it| it.jobs.contains(job) && it.kind != Kind::Jobs && !it.is_redundant());
    let fits = own().next().is_some() && needed.all(|old| own().any(|it| it.is_namesake(old)));
    fits.then_some(found)
}

fn namespace_of(request: &RestoreRequest) -> &str {
    if request.namespace.is_empty() { "default" } else { &request.namespace }
}

pub(crate) fn job_of(request: &RestoreRequest) -> Option<JobRef> {
    let (namespace, id) = (namespace_of(request).to_owned(), request.job.clone());
    (!id.is_empty()).then_some(JobRef { namespace, id })
}

/// Returns the items that a request names, with the mounts within them, whether they were saved or
/// not. The second list has those that the job only reads, which belong to the host or another job.
pub(crate) fn named<'a>(
    backup: &'a Manifest,
    request: &RestoreRequest,
) -> (Vec<&'a Item>, Vec<&'a Item>) {
    let (namespace, job) = (namespace_of(request), job_of(request));
    let is_named = |item: &&Item| {
        let is_data = matches!(item.kind, Kind::Volume | Kind::Dump);
        let matches = if let Some(job) = &job {
            (is_data || item.status == Status::Failed) && item.jobs.contains(job)
        } else {
            let is_visible = item.namespace.is_empty() || item.namespace == namespace;
            is_data && is_visible && Path::new(&item.name) == Path::new(&request.volume)
        };
        matches && !item.is_retired() && (request.node.is_empty() || item.node_name == request.node)
    };
    let outer: Vec<&Item> = backup.items.iter().filter(is_named).collect();
    let is_within = |item: &Item| outer.iter().any(|outer| item.offset_in(outer).is_some());
    let all = backup.items.iter().filter(|item| is_named(item) || is_within(item));
    all.partition(|item| job.as_ref().is_none_or(|job| !item.readers.contains(job)))
}

/// Returns the warning about an item that is not restored with its job.
pub(crate) fn only_read(item: &Item) -> String {
    format!("the job only reads {}; restore it with -volume", item.label())
}

fn candidates<'a>(
    backups: &'a [Manifest],
    request: &RestoreRequest,
) -> Result<Vec<&'a Manifest>, SelectionError> {
    let id = &request.backup_id;
    if !id.is_empty() && request.time != 0 {
        return Err(SelectionError::Invalid("expected either a backup ID or a time".to_owned()));
    }
    let is_early = |backup: &&Manifest| request.time == 0 || backup.started <= request.time;
    let found: Vec<_> =
        backups.iter().filter(is_early).filter(|it| it.id.starts_with(id)).collect();
    let shown = excerpt(id);
    match (found.len(), id.is_empty()) {
        (0, false) => Err(SelectionError::NotFound(format!("backup `{shown}` not found"))),
        (0, true) if backups.is_empty() => {
            Err(SelectionError::NotFound("the repository has no backup".to_owned()))
        }
        (0, true) => Err(SelectionError::NotFound("no backup is as old as that time".to_owned())),
        (2.., false) => Err(SelectionError::Invalid(format!(
            "the prefix `{shown}` matches {} backups; {LIST_HINT}",
            found.len()
        ))),
        _ => Ok(found),
    }
}

fn check_one_node<'a>(items: impl Iterator<Item = &'a Item>) -> Result<(), SelectionError> {
    let nodes: BTreeSet<&str> = items.map(|item| item.node_name.as_str()).collect();
    if nodes.len() < 2 {
        return Ok(());
    }
    Err(SelectionError::Invalid(format!(
        "several nodes have a volume of this name: {}; hint: select one with -node",
        Vec::from_iter(nodes).join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns three backups of the job `db` on nodes a and b. Node b failed in the newest.
    fn backups() -> Vec<Manifest> {
        let jobs = vec![JobRef { namespace: "default".into(), id: "db".into() }];
        let item = |kind, name: &str, node: &str, status| {
            let (name, node_name, jobs) = (name.into(), node.into(), jobs.clone());
            Item { kind, name, node_name, jobs, status, ..Item::default() }
        };
        let backup = |(id, started): (&str, i64)| {
            let mut items = vec![
                item(Kind::Jobs, "", "", Status::Saved),
                item(Kind::Volume, "data", "a", Status::Saved),
            ];
            items.push(match started {
                30 => item(Kind::Node, "", "b", Status::Failed),
                _ => item(Kind::Volume, "data", "b", Status::Saved),
            });
            Manifest { id: id.into(), started, items, ..Manifest::default() }
        };
        [("c3", 30), ("b2", 20), ("b1", 10)].map(backup).into()
    }

    fn selected(request: Value) -> String {
        match select(&backups(), &serde_json::from_value(request).unwrap()) {
            Ok(it) => format!("{} {} {}", it.backup.id, it.items.len(), it.warnings.len()),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn the_newest_backup_with_all_the_data_is_selected() {
        for (request, expected) in [
            (json!({"Volume": "data", "Node": "a"}), "c3 1 0"),
            (json!({"Volume": "data", "Node": "b"}), "b2 1 1"),
            (json!({"Volume": "data", "Node": "b", "Time": 19}), "b1 1 0"),
            (json!({"Job": "db"}), "b2 2 1"),
            (json!({"Job": "db", "Time": 20}), "b2 2 0"),
            (json!({"Job": "db", "BackupID": "c"}), "c3 1 1"),
        ] {
            assert_eq!(selected(request.clone()), expected, "{request}");
        }
    }

    #[test]
    fn data_that_a_job_only_reads_is_not_restored_with_it() {
        let mut backups = backups();
        backups[1].items[1].readers = backups[1].items[1].jobs.clone();
        let request = serde_json::from_value(json!({"Job": "db", "BackupID": "b2"})).unwrap();
        let selection = select(&backups, &request).unwrap();
        assert_eq!(selection.items, [&backups[1].items[2]]);
        assert!(selection.warnings[0].contains("only reads volume data on a"));
    }

    #[test]
    fn an_ambiguous_or_unmatched_request_is_refused() {
        for (request, expected) in [
            (json!({}), "either a volume or a job"),
            (json!({"Job": "db", "BackupID": "b1", "Time": 1}), "either a backup ID or a time"),
            (json!({"Job": "db", "BackupID": "b"}), "matches 2 backups"),
            (json!({"Job": "db", "BackupID": "x"}), "backup `x` not found"),
            (json!({"Job": "db", "Time": 9}), "as old as"),
            (json!({"Job": "db", "Namespace": "other"}), "no matching backup holds job `db`"),
            (json!({"Volume": "data", "BackupID": "b1"}), "a, b; hint: select one with -node"),
        ] {
            let error = selected(request);
            assert!(error.contains(expected), "{error}");
        }
    }
}
