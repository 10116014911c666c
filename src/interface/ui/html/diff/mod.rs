//! Differences between two versions of a job, or of a text.

mod job;
mod names;
mod text;

pub(crate) use job::job_diff;
pub(crate) use text::text_diff;
