//! The one path of every change to an app. This crate is internal and has no stable API.
//!
//! ```text
//! routes ─▶ request, undo ─┐                  ┌─ a risk ──────▶ held
//! git ─────────────────────┼─▶ Proposal ─▶ review ─ no new code ─▶ installed at once
//! image updates, ahead ────┘ (code, snapshot, └─▶ journal ─▶ run (copies, verdict) ─▶ finish
//!                                adoption)
//! ```
//!
//! A source only proposes. It has no guard, rollback or health rule of its own.
//! [`stead_operation::phases::UpdatePhase`] has the order of the phases.

mod adoption;
mod ahead;
mod alerts;
mod code;
mod copies;
mod data;
mod feature;
mod finish;
mod history;
mod holds;
pub mod journal;
mod neighbours;
mod propose;
mod request;
mod result;
mod review;
mod run;
mod snapshot;
mod undo;
mod variables;
mod verdict;

pub use self::copies::LEFTOVERS;
pub use self::feature::Changes;
use self::feature::node;
pub use self::propose::{Part, Proposal, Step, Steps};
pub use self::result::describe_rollback;
pub use self::run::resume;
pub use self::verdict::is_held;
