//! Stores the groups of a job once, instead of in the row of each allocation.
//!
//! A row has the job with only the allocation's group, which is enough for an older agent to run it,
//! and the key of the complete list. A list is written in the transaction of its first row, and
//! deleted in that of its last.

use std::collections::BTreeMap;
use std::sync::Arc;

use rusqlite::Connection;
use serde::{Deserialize, Serialize};
use stead_model::{AllocId, Allocation, Job, TaskGroup};

use super::row::to_json;
use super::{AllocRow, JournalError, Key, Value};

#[derive(Serialize)]
struct ShortRow<'a> {
    #[serde(flatten)]
    row: AllocRow,
    groups: &'a str,
}

#[derive(Deserialize)]
struct Reference {
    groups: String,
}

#[derive(Debug)]
struct List {
    /// Only its groups are used. A clone shares them.
    job: Arc<Job>,
    users: usize,
}

/// The stored lists of groups, and the list of each allocation.
#[derive(Debug, Default)]
pub(super) struct GroupLists {
    lists: BTreeMap<String, List>,
    keys: BTreeMap<AllocId, String>,
}

impl GroupLists {
    /// Skips a damaged list. Its allocations then run with their own groups.
    pub(super) fn read(connection: &Connection) -> rusqlite::Result<Self> {
        let mut lists = BTreeMap::new();
        if connection.table_exists(None, "job_groups")? {
            let mut statement = connection.prepare("SELECT key, body FROM job_groups")?;
            let mut rows = statement.query([])?;
            while let Some(row) = rows.next()? {
                let body: String = row.get(1)?;
                if let Ok(groups) = stead_sys::json::from_slice::<Vec<TaskGroup>>(body.as_bytes()) {
                    let job = Arc::new(Job { task_groups: groups.into(), ..Job::default() });
                    lists.insert(row.get(0)?, List { job, users: 0 });
                }
            }
        }
        Ok(Self { lists, keys: BTreeMap::new() })
    }

    /// Completes the job of a row that was decoded from `body`.
    pub(super) fn complete(&mut self, row: &mut AllocRow, body: &str) {
        let alloc = Arc::make_mut(&mut row.alloc);
        if let Ok(Reference { groups: key }) = stead_sys::json::from_slice(body.as_bytes())
            && let Some((list, job)) = self.lists.get_mut(&key).zip(alloc.job.as_mut())
        {
            Arc::make_mut(job).task_groups.clone_from(&list.job.task_groups);
            list.users += 1;
            self.keys.insert(alloc.id.clone(), key);
        }
    }

    /// Returns the encoded row, and adds a new list to `writes`.
    pub(super) fn encode(
        &mut self,
        row: &AllocRow,
        writes: &mut BTreeMap<Key, Value>,
    ) -> Result<String, JournalError> {
        let Allocation { id, job, .. } = &*row.alloc;
        self.release(id);
        let Some(job) = job.as_ref().filter(|job| job.task_groups.len() > 1) else {
            return to_json(row, id.as_str());
        };
        let key = if let Some(key) = self.find(&job.task_groups) {
            key.clone()
        } else {
            let key = stead_sys::ids::uuid();
            writes.insert(Key::Groups(key.clone()), Some(to_json(&job.task_groups, id.as_str())?));
            key
        };
        let users = self.lists.get(&key).map_or(1, |list| list.users + 1);
        self.lists.insert(key.clone(), List { job: Arc::clone(job), users });
        self.keys.insert(id.clone(), key.clone());
        let row = AllocRow { alloc: Arc::new(row.alloc.with_own_group()), ..row.clone() };
        to_json(&ShortRow { row, groups: &key }, id.as_str())
    }

    /// Compares the contents only if no list is at the same address.
    fn find(&self, groups: &[TaskGroup]) -> Option<&String> {
        let lists = || self.lists.iter().map(|(key, list)| (key, &list.job.task_groups[..]));
        let same = lists().find(|(_, list)| std::ptr::eq(*list, groups));
        same.or_else(|| lists().find(|(_, list)| *list == groups)).map(|(key, _)| key)
    }

    pub(super) fn release(&mut self, id: &AllocId) {
        if let Some(list) = self.keys.remove(id).and_then(|key| self.lists.get_mut(&key)) {
            list.users -= 1;
        }
    }

    /// Adds the deletion of each unused list to `writes`.
    pub(super) fn collect(&mut self, writes: &mut BTreeMap<Key, Value>) {
        self.lists.retain(|key, list| {
            if list.users == 0 {
                writes.insert(Key::Groups(key.clone()), None);
            }
            list.users > 0
        });
    }
}
