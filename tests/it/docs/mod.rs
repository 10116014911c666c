//! Checks the README and the pages under `docs/`, and runs their procedures.
//!
//! Two more checks need private items, and are unit tests: `src/interface/cli/documented.rs` parses every
//! command line, and `src/root/agent/config/documented.rs` compares the configuration reference with
//! the schema.

mod identity;
mod membership;
mod output;
mod packages;
mod pages;
mod people;
mod procedures;
mod upgrades;
