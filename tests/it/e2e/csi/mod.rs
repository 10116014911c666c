//! CSI, with the plugin of `tests/csi-plugin` running as a job.

mod api;
mod failures;
pub(crate) mod harness;
mod lifecycle;
mod recovery;
