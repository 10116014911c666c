//! The middlewares that a route can apply.
//!
//! Pure: no I/O, clock or randomness.

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// One step between a route and its service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Middleware {
    /// Answers 403 unless the client's address is in one of the ranges.
    IpAllowList(Vec<IpNet>),
}
