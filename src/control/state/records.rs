//! Typed records, stored as JSON rows under a key prefix.
//!
//! They share [`RECORD_TABLE`] with other rows, because 0.1.0 cannot read a new table. Garbage
//! collection leaves them alone. A snapshot restore keeps the current records and adds those that
//! only the snapshot has, because the storage that they describe is not rolled back. Records
//! under `acl/` are the exception: the snapshot replaces them, as it replaces policies.

use std::ops::Bound;
use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use stead_model::Index;

use super::command::{ApplyError, RowTable};
use super::key::Table;
use super::row::Row;
use super::tables::State;
use super::watch::Topic;

/// The table that holds the records.
pub const RECORD_TABLE: RowTable = RowTable::Salts;

/// Start of the keys of all records about removed nodes. Each has the node's ID in its key or value.
#[doc(hidden)]
pub const REMOVALS: &str = "removed/";
/// Start of the keys that end with the ID of a removed node.
#[doc(hidden)]
pub const REMOVED_NODES: &str = "removed/nodes/";

/// Changes whenever any record does.
pub const RECORD_TOPIC: Topic = Topic::Table(Table::Salts);

/// A type that is stored as a JSON object. Its `CreateIndex` and `ModifyIndex` fields, if it has
/// them, are set when it is written.
pub trait Record: Serialize + DeserializeOwned {
    /// Start of the row keys of this type. Ends with `/`.
    const PREFIX: &'static str;

    /// Returns the row key of the record `key`.
    fn row_key(key: &str) -> String {
        format!("{}{key}", Self::PREFIX)
    }
}

/// A record as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored<T> {
    /// The record's key, without the prefix of its type.
    pub key: String,
    /// The record.
    pub value: T,
    /// Raft index of the last change, for check-and-set.
    pub modify_index: Index,
}

fn decode<T: Record>(key: &str, row: &Row) -> Option<Stored<T>> {
    let value = stead_sys::json::from_ref::<T>(&row.value).ok()?;
    Some(Stored { key: key.to_owned(), value, modify_index: row.modify_index })
}

pub(crate) fn invalid(row_key: &str) -> ApplyError {
    ApplyError::Conflict(format!(
        "invalid record `{}`; hint: if a later version of stead has written it, run that version on \
         every server",
        row_key.escape_debug()
    ))
}

impl State {
    /// Returns one record.
    pub fn record<T: Record>(&self, key: &str) -> Option<Stored<T>> {
        decode(key, self.row(RECORD_TABLE, &T::row_key(key))?)
    }

    /// Returns the records whose keys start with `prefix`, sorted by key. Each is decoded when the
    /// iterator reaches it.
    pub fn records<T: Record>(&self, prefix: &str) -> impl Iterator<Item = Stored<T>> + use<'_, T> {
        let start = T::row_key(prefix);
        let range = (Bound::Included(Arc::from(start.as_str())), Bound::Unbounded);
        let rows = self.plain(RECORD_TABLE).range::<_, Arc<str>>(range);
        rows.take_while(move |(key, _)| key.starts_with(&start))
            .filter_map(|(key, row)| decode(&key[T::PREFIX.len()..], row))
    }

    /// Returns the keys with this `prefix` of the records that [`Self::records`] omits, because they
    /// cannot be decoded.
    #[doc(hidden)]
    pub fn invalid_records<T: Record>(&self, prefix: &str) -> Vec<String> {
        let start = T::row_key(prefix);
        let range = (Bound::Included(Arc::from(start.as_str())), Bound::Unbounded);
        let rows = self.plain(RECORD_TABLE).range::<_, Arc<str>>(range);
        let own = rows.take_while(|(key, _)| key.starts_with(&start));
        let invalid = own.filter(|(key, row)| decode::<T>(key, row).is_none());
        invalid.map(|(key, _)| key[T::PREFIX.len()..].to_owned()).collect()
    }

    /// Fails if one of these records cannot be decoded. Call it before acting on their absence.
    #[doc(hidden)]
    pub fn check_records<T: Record>(&self, prefix: &str) -> Result<(), ApplyError> {
        self.invalid_records::<T>(prefix).first().map_or(Ok(()), |it| Err(invalid(&T::row_key(it))))
    }

    /// Returns the index of the last change to any record, and at least 1.
    pub fn records_index(&self) -> Index {
        self.table_index(Table::Salts).max(1)
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use serde_json::json;

    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    struct Sample {
        size: u64,
    }

    impl Record for Sample {
        const PREFIX: &'static str = "sample/";
    }

    #[test]
    fn records_are_listed_by_type_and_prefix() {
        let mut state = State::new();
        for (size, key) in (1..).zip(["other/a/1", "sample/a/1", "sample/a/2", "sample/b", "z"]) {
            let row = Row::new(json!({ "size": size }), 1, size).unwrap();
            state.insert_row(RECORD_TABLE, key.into(), row);
        }
        let keys = |prefix| state.records::<Sample>(prefix).map(|one| one.key).collect::<Vec<_>>();
        assert_eq!(keys(""), ["a/1", "a/2", "b"]);
        assert_eq!(keys("a/"), ["a/1", "a/2"]);
        let found = state.record::<Sample>("b").unwrap();
        assert_eq!((found.value.size, found.modify_index), (4, 4));
        assert!(state.record::<Sample>("a").is_none());
        assert!(state.check_records::<Sample>("").is_ok());
        let row = Row::new(json!({ "size": "large" }), 1, 6).unwrap();
        state.insert_row(RECORD_TABLE, "sample/c".into(), row);
        assert!(state.check_records::<Sample>("a/").is_ok());
        assert_eq!(state.check_records::<Sample>(""), Err(invalid("sample/c")));
    }
}
