//! Storage of the jobs' host volume claims.
//!
//! They are rows of [`VOLUME_CLAIMS_TABLE`], because 0.1.0 cannot read a new table. Garbage
//! collection, a purge and a snapshot restore all keep these rows, as they keep the data.

use stead_model::volume_claim::VolumeClaims;
use stead_model::{Index, JobKey};

use super::command::{ApplyError, RowTable};
use super::key::job_row_key;
use super::tables::State;

/// The table that holds the claims.
pub const VOLUME_CLAIMS_TABLE: RowTable = RowTable::Salts;

/// Returns the key of a job's row.
pub fn volume_claims_key(owner: &JobKey) -> String {
    format!("volume_claims/{}", job_row_key(owner))
}

impl State {
    /// Fails if the job's claims cannot be decoded, so that [`Self::volume_claims`] would return none.
    #[doc(hidden)]
    pub fn check_volume_claims(&self, owner: &JobKey) -> Result<(), ApplyError> {
        let key = volume_claims_key(owner);
        let row = self.row(VOLUME_CLAIMS_TABLE, &key);
        let decoded = row.map(|row| stead_sys::json::from_ref::<VolumeClaims>(&row.value));
        decoded.transpose().map(drop).map_err(|_| super::records::invalid(&key))
    }

    /// Returns a job's stored claims and the modify index of their row, which is 0 without a row.
    pub fn volume_claims(&self, owner: &JobKey) -> (VolumeClaims, Index) {
        let row = self.row(VOLUME_CLAIMS_TABLE, &volume_claims_key(owner));
        row.map(|row| {
            (
                stead_sys::json::from_ref::<VolumeClaims>(&row.value).unwrap_or_default(),
                row.modify_index,
            )
        })
        .unwrap_or_default()
    }
}
