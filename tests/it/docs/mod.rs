//! Checks the README and the pages under `docs/`, and runs their procedures.
//!
//! Two more checks need private items, and are unit tests: `src/cli/documented.rs` parses every
//! command line, and `src/agent/config/documented.rs` compares the configuration reference with
//! the schema.

mod identity;
mod membership;
mod packages;
mod pages;
mod people;
mod procedures;
mod upgrades;
