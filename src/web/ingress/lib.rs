//! The built-in ingress.
//!
//! [`feature`] runs it in the agent. Its parts that other crates or another process use are crates
//! of their own: `stead_routes`, which this crate re-exports, `stead_proxy` and `stead_acme`.
//!
//! The feed has everything in the state that routes depend on, and its query returns only when the
//! feed's hash changes. Only the leader answers it, so a restarted follower never gives its proxy
//! an old table. Each controller (`feature/node`) builds the table with its own settings. Servers
//! store nothing about proxies: they query the nodes for `ingress status`, before a challenge is
//! validated, and when an allocation is drained.
//!
//! A proxy of an earlier release ignores the table's extensions. While it drains, it gets a table
//! in which the routes and entry points that depend on them are closed
//! (`src/web/routes/compat.rs`).
//!
//! Before a node sets up an allocation's network, it closes the dynamic ports behind restricted
//! routes (`feature/protection`).

pub mod feature;

pub use stead_routes::*;
