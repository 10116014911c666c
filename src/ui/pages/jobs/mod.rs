//! Jobs: the list, a job's page with its tabs, and deployments and evaluations.

mod frame;
pub(crate) mod placement;

pub(crate) use frame::frame;
