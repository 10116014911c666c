//! Refuses a job whose canary would write the running version's data without the job's consent.

use std::sync::Arc;

use stead_feature::{Context, Feature, Route};
use stead_http::feature_api::JobOrigin;
use stead_model::Job;

use crate::{canary, image_volumes};

/// The check. Only new installations have it; the others only warn.
#[derive(Debug)]
pub struct StrictCanaries(Arc<Context>);

impl StrictCanaries {
    pub fn new(cx: &Arc<Context>) -> Self {
        Self(Arc::clone(cx))
    }
}

impl Feature for StrictCanaries {
    fn routes() -> &'static [Route<Self>] {
        &[]
    }

    fn admit(&self, job: &mut Job, _: JobOrigin) -> Result<Vec<String>, Vec<String>> {
        let stored = self.0.server.as_ref().and_then(|it| it.state().job(&job.key()).cloned());
        let mut errors = canary::errors(job, stored.as_deref());
        errors.extend(
            self.0.server.iter().flat_map(|it| image_volumes::canary_errors(job, &it.state())),
        );
        if errors.is_empty() { Ok(Vec::new()) } else { Err(errors) }
    }
}
