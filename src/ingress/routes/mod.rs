//! Builds the routes from the settings and the services' tags.
//!
//! Pure: no I/O, clock or randomness.

mod types;

pub use self::types::{Claim, Instance, Problem, RouteInfo, Routes, Source, UI_ROUTE, WantedName};
use crate::settings::Settings;

/// Builds the routes. `claims` is [`Routes::claims`] of an earlier call, or empty. The order of
/// `sources` does not matter.
pub fn routes(_settings: &Settings, _sources: &[Source], claims: &[Claim]) -> Routes {
    Routes { claims: claims.to_vec(), ..Routes::default() }
}
