//! Standby copies: the leader keeps a recent copy of a job's data on another node.

pub(super) mod age;
pub(super) mod record;
