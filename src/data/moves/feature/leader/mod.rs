//! The leader's part of moves: `plan` prepares one, and `run` performs its journaled steps.

pub(super) mod claims;
pub(super) mod constraints;
mod copy;
pub(super) mod images;
pub(super) mod jobs;
pub(super) mod layers;
pub(super) mod plan;
mod relay;
pub(super) mod remote;
mod run;
pub(super) mod selection;
pub(super) mod server;
pub(super) mod undo_images;
pub(super) mod users;

pub(super) use self::run::lead;
