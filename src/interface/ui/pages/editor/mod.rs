//! The pages that run a new job, and edit an existing one.
//!
//! ```text
//! form ──Plan──▶ parse ──▶ dry run ──▶ diff, with the text's digest and the job's index
//!      ──Apply─▶ same digest? ──▶ parse ──▶ register if the index is the same ──▶ the job's page
//! ```

mod apply;
mod diagnostics;
mod draft;
mod examples;
pub(super) mod form;
mod outline;
mod plan;
mod source;
mod variables;

use crate::route::{Route, action, page};

/// These must precede the routes of jobs, where `jobs/*` would match `jobs/run`.
pub(super) const ROUTES: &[Route] = &[
    page!("jobs/run", form::run),
    page!("jobs/*/edit", form::edit),
    action!("jobs/run", plan::plan),
    action!("jobs/apply", apply::apply),
];
