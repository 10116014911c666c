//! Decides which servers to create and delete, and the steps of each such operation. The agent
//! journals the operations and performs the steps.

mod operation;
mod select;
#[cfg(test)]
mod tests;

pub use self::operation::{NodeFacts, Operation, Phase, Removal, Step};
pub use self::select::{Candidate, Selector, obstacle, select, servers_to_create};
