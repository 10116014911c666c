//! The host paths in a project's files. Internal, with no stable API.

use std::path::PathBuf;

use stead_http::node_api::NodeApiResult;
use stead_sys::tasks::cpu_bound;

use crate::Record;

#[doc(hidden)]
impl Record {
    /// Returns those of the last version, also if its job does not mount them.
    pub fn host_paths(&self) -> NodeApiResult<Vec<PathBuf>> {
        let Some(entry) = self.entries().last() else { return Ok(Vec::new()) };
        let definition = self.definition(entry)?;
        Ok(cpu_bound(|| stead_compose::stored::host_paths(&self.key.id, &definition)))
    }
}
