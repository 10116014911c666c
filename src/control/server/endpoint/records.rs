//! Writes the typed records of `stead_state::records`.

use stead_model::Index;
use stead_state::records::{RECORD_TABLE, Record};

use crate::{Server, ServerError};

impl Server {
    /// Writes a record. If `check_index` is set and differs from the stored record's modify index,
    /// which is 0 without a record, the error is [`ServerError::Conflict`].
    pub async fn put_record<T: Record + Sync>(
        &self,
        key: &str,
        record: &T,
        check_index: Option<Index>,
    ) -> Result<Index, ServerError> {
        let row = serde_json::to_value(record)
            .map_err(|error| ServerError::Invalid(error.to_string()))?;
        self.put_row(RECORD_TABLE, &T::row_key(key), row, check_index).await
    }

    /// Deletes a record. The error is [`ServerError::NotFound`] if there is none.
    pub async fn delete_record<T: Record>(&self, key: &str) -> Result<Index, ServerError> {
        self.delete_row(RECORD_TABLE, &T::row_key(key)).await
    }
}
