//! The pages of an allocation, and the parts that other pages use to show allocations.

pub(crate) mod addresses;
mod frame;
pub(crate) mod health;
mod reachability;
mod table;

pub(crate) use frame::frame;
pub(crate) use table::{Within, table};

use crate::route::Route;

pub(super) const ROUTES: &[Route] = &[];
