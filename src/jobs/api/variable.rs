//! Variables in request and response bodies. Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use stead_model::{Items, Nanos, Timestamp, VariableMetadata};

use super::duration::{self, DurationError};

/// A variable in Nomad's JSON format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Variable {
    /// Namespace of the variable.
    pub namespace: String,
    /// Path within the namespace.
    pub path: String,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of the last change.
    pub modify_index: u64,
    /// Creation time, in Unix nanoseconds.
    pub create_time: i64,
    /// Time of the last change to the items, in Unix nanoseconds.
    pub modify_time: i64,
    /// Key-value pairs. Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<Items>,
    /// The lock, while it is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
}

/// A lock on a variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Lock {
    /// Duration after which the lock expires unless it is renewed.
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// Duration after expiry during which the lock cannot be acquired.
    pub lock_delay: String,
    /// Lock ID, which the holder needs to renew or release the lock.
    #[serde(rename = "ID")]
    pub id: String,
}

impl Lock {
    /// Parses the TTL and the lock delay. Each defaults to 15 seconds.
    pub fn times(&self) -> Result<(Nanos, Nanos), DurationError> {
        let time = |text: &str| {
            if text.is_empty() { Ok(Nanos::from_secs(15)) } else { duration::parse(text) }
        };
        Ok((time(&self.ttl)?, time(&self.lock_delay)?))
    }
}

impl Variable {
    /// Converts the metadata, without items. A lock that has expired at `now` is omitted.
    pub fn metadata(variable: &VariableMetadata, now: Timestamp) -> Self {
        let lock = variable.lock_at(now).map(|lock| Lock {
            ttl: duration::format(lock.ttl),
            lock_delay: duration::format(lock.lock_delay),
            id: lock.id.clone(),
        });
        Self {
            namespace: variable.key.namespace.as_ref().to_owned(),
            path: variable.key.path.as_ref().to_owned(),
            create_index: variable.create_index,
            modify_index: variable.modify_index,
            create_time: variable.create_time.0,
            modify_time: variable.modify_time.0,
            items: None,
            lock,
        }
    }

    /// Converts a variable with its items. A lock that has expired at `now` is omitted.
    pub fn whole(variable: stead_model::Variable, now: Timestamp) -> Self {
        Self { items: Some(variable.items), ..Self::metadata(&variable.metadata, now) }
    }
}
