//! The routes that stead's own clients use. A streamed response has the type of one item, or
//! [`Ignored`](crate::Ignored) if it is not JSON. `stead_compose::calls` has the routes of projects.

mod containers;
mod features;
mod host;
mod nomad;
mod replies;

pub use containers::*;
pub use features::*;
pub use host::*;
pub use nomad::*;
pub use replies::*;
