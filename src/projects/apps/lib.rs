//! The catalog of apps: the built-in entries, added indexes, and installation.
//!
//! ```text
//! built_in, index ─▶ entry (or dokploy) ─▶ definition ─▶ risks ─▶ the project routes
//! ```
//!
//! An installed app is an ordinary project. `stead_compose::catalog` has the API's types.

mod built_in;
mod dokploy;
mod entry;
pub mod feature;
#[doc(hidden)]
pub mod fuzz;
mod generator;
mod listing;
mod risks;
#[cfg(test)]
mod tests;
