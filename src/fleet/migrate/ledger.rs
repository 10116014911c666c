//! Records the index at which each imported object last matched its source, so that a later import
//! can tell a change at the source from a change in stead.
//!
//! The entries are stored in the variables `stead/import/<source>-<number>`. They hold no content.
//! A lost entry is safe: the object is recorded again if it matches, and is kept if it does not.

use std::collections::BTreeMap;

use serde_json::json;
use sha2::{Digest as _, Sha256};
use stead_api_client::{Call, v1};
use stead_model::Index;
use stead_sys::sort::CollectMap as _;

use crate::api::{self, Method, Reader, Result, Transport};
use crate::source::nomad::Variable;

const PREFIX: &str = "stead/import/";
/// Keeps a variable below its size limit of 64 KiB.
const ENTRIES_PER_VARIABLE: usize = 1500;

/// The entries of one kind of source, by the hash of an object's kind and name.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    source: &'static str,
    entries: BTreeMap<String, Index>,
    is_modified: bool,
}

impl Ledger {
    pub(crate) async fn load(stead: Reader<'_>, source: &'static str) -> Result<Self> {
        let mut ledger = Self { source, ..Self::default() };
        for number in 0..api::MAX_OBJECTS {
            let Some(variable) = stead.get(ledger.variable(number)).await? else { break };
            for (key, index) in variable.items.0 {
                ledger.entries.insert(key, index.parse().unwrap_or_default());
            }
        }
        Ok(ledger)
    }

    fn variable(&self, number: usize) -> Call<Option<Variable>> {
        v1::variable(&format!("{PREFIX}{}-{number}", self.source)).namespace("default").read_as()
    }

    pub(crate) fn get(&self, kind: &str, name: &str) -> Option<Index> {
        self.entries.get(&digest(&format!("{kind}\0{name}"))).copied().filter(|index| *index > 0)
    }

    /// Records a match at `index`, or with 0 that the import has removed the object.
    pub(crate) fn record(&mut self, kind: &str, name: &str, index: Index) {
        if index == 0 || self.get(kind, name).is_none_or(|recorded| recorded < index) {
            self.entries.insert(digest(&format!("{kind}\0{name}")), index);
            self.is_modified = true;
        }
    }

    /// Stores the entries, if they were modified.
    pub(crate) async fn save(&self, stead: &dyn Transport) -> Result<()> {
        let entries: Vec<_> = self.entries.iter().filter(|_| self.is_modified).collect();
        for (number, chunk) in entries.chunks(ENTRIES_PER_VARIABLE).enumerate() {
            let items: BTreeMap<_, _> =
                chunk.iter().map(|(key, index)| (key.as_str(), index.to_string())).collect_map();
            let body = json!({ "Items": items }).to_string();
            api::write(stead, Method::Put, &self.variable(number).target(), body.into()).await?;
        }
        Ok(())
    }
}

/// Returns whether the variable at `path` in the namespace `default` belongs to a ledger.
pub(crate) fn is_ledger(path: &str) -> bool {
    path.starts_with(PREFIX)
}

/// Returns 16 hexadecimal digits that identify `text`.
fn digest(text: &str) -> String {
    let mut digits = format!("{:x}", Sha256::digest(text));
    digits.truncate(16);
    digits
}
