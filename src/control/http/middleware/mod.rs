//! Layers that run before a handler: limits, authentication, authorization and forwarding.
//!
//! Middleware never imports a handler or the route table. `router` passes in the matched route.

pub(crate) mod anonymous;
pub(crate) mod auth;
pub(crate) mod body_budget;
pub(crate) mod conn_limit;
pub mod forward;
pub(crate) mod forward_target;
pub(crate) mod lease;
pub(crate) mod min_rate;
pub(crate) mod peer_cred;
pub(crate) mod permissions;
pub(crate) mod preflight;
pub(crate) mod reauth;
pub(crate) mod region;
pub(crate) mod replicated_write;
