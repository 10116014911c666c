//! ◆ A variable as clients send and see it.

use serde::{Deserialize, Serialize};
use stead_model::{Items, Nanos, Timestamp, VariableMetadata};

use super::duration::{self, DurationError};

/// A variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Variable {
    /// Its namespace.
    pub namespace: String,
    /// Its path.
    pub path: String,
    /// When it was made.
    pub create_index: u64,
    /// When it last changed.
    pub modify_index: u64,
    /// When it was made, in nanoseconds.
    pub create_time: i64,
    /// When its items last changed, in nanoseconds.
    pub modify_time: i64,
    /// What it holds; none in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub items: Option<Items>,
    /// Its lock, while somebody holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lock: Option<Lock>,
}

/// The lock of a variable.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Lock {
    /// How long it is held without being renewed.
    #[serde(rename = "TTL")]
    pub ttl: String,
    /// How long nobody may acquire it after it ran out.
    pub lock_delay: String,
    /// Who holds it knows this.
    #[serde(rename = "ID")]
    pub id: String,
}

impl Lock {
    /// Its times; fifteen seconds each unless it says otherwise.
    pub fn times(&self) -> Result<(Nanos, Nanos), DurationError> {
        let time = |text: &str| {
            if text.is_empty() { Ok(Nanos::from_secs(15)) } else { duration::parse(text) }
        };
        Ok((time(&self.ttl)?, time(&self.lock_delay)?))
    }
}

impl Variable {
    /// What everybody may know of a variable at that time.
    pub fn metadata(of: &VariableMetadata, now: Timestamp) -> Self {
        let lock = of.lock_at(now).map(|lock| Lock {
            ttl: duration::format(lock.ttl),
            lock_delay: duration::format(lock.lock_delay),
            id: lock.id.clone(),
        });
        Self {
            namespace: of.key.namespace.as_ref().to_owned(),
            path: of.key.path.as_ref().to_owned(),
            create_index: of.create_index,
            modify_index: of.modify_index,
            create_time: of.create_time.0,
            modify_time: of.modify_time.0,
            items: None,
            lock,
        }
    }

    /// All of a variable at that time.
    pub fn whole(of: stead_model::Variable, now: Timestamp) -> Self {
        Self { items: Some(of.items), ..Self::metadata(&of.metadata, now) }
    }
}
