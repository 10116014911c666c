//! The built-in ingress.
//!
//! [`feature`] runs it in the agent. Its parts that other crates or another process use are crates
//! of their own: `stead_routes`, which this crate re-exports, `stead_proxy` and `stead_acme`.

pub mod feature;

pub use stead_routes::*;
