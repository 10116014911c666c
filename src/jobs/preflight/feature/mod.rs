//! Serves `/v1/validate/start` for `stead job check`: the scheduler plans a job, and each task's node
//! does a dry run of its start. Nothing is stored, and no credential is issued.
//!
//! The report depends on secrets and on the nodes' files, so it needs a management token.

pub mod canaries;
mod leader;
mod routes;

use std::sync::Arc;

use stead_api::admission::JobLimits;
use stead_feature::{Context, Feature, Route};

#[doc(hidden)]
pub use self::leader::dry_run;

/// The dry runs of an agent, with its limits on jobs.
#[derive(Debug)]
pub struct StartCheck(pub Arc<Context>, pub JobLimits);

impl Feature for StartCheck {
    fn routes() -> &'static [Route<Self>] {
        routes::ROUTES
    }
}
