//! Evaluation queues of the leader: the broker, blocked evaluations and the loop that drives both.

pub mod blocked_evals;
pub mod eval_broker;
pub(crate) mod runner;
