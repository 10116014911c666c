//! Stored Compose projects: one versioned, encrypted record each, from which the leader derives the
//! job with the caller's permissions.
//!
//! ```text
//! edit ─▶ plan ─▶ draft ─▶ (the crate `change`) ─▶ install ─▶ store ◀─ follow ◀─ reverts of the job
//! routes ─▶ read, control, delete                               └─── adopt, restore
//! ```
//!
//! [`stead_compose::record`] has the requests and responses.

#[doc(hidden)]
pub mod access;
mod adopt;
mod api;
mod control;
mod delete;
mod describe;
#[doc(hidden)]
pub mod draft;
mod edit;
mod feature;
mod fingerprint;
mod follow;
mod images;
mod install;
mod paths;
mod plan;
#[doc(hidden)]
pub mod points;
mod problem;
mod read;
pub mod restore;
mod session;
mod store;
pub mod user_namespace;
mod variables;
mod versions;
mod volumes;

pub use api::CallerApi;
#[doc(hidden)]
pub use api::UserApi;
pub use delete::inherited_values;
pub use feature::Projects;
pub use read::summaries;
pub use session::is_valid_name;
pub use store::{Entry, Record};
pub use volumes::of_project as volumes_of;
