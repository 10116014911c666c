//! The web UI: server-rendered HTML below `/ui`, updated by server-sent events.
//!
//! ```text
//! browser ──cookie──▶ router ──▶ page ──the session's token──▶ API router ──▶ permission table
//! ```
//!
//! The UI is a client of the HTTP API, which it calls in process. It has no access to the state, so
//! a page can show or change only what its token could through `/v1/`.
//!
//! | module | role |
//! |---|---|
//! | `router` | The request pipeline: session, CSRF check, form, handler, security headers. |
//! | `pages` | One module per area, each with its routes. A page is a function of API responses. |
//! | `live` | Renders a page again when a response that it read changes. |
//! | `html` | The layout and the components. All text is escaped by `maud`. |
//! | `assets` | The style sheet and the script, embedded in the binary. |

mod api;
mod assets;
mod context;
mod error;
mod graph;
mod html;
mod ingress_socket;
mod limits;
mod link;
mod live;
mod pages;
mod params;
mod response;
mod route;
mod router;
mod session;
mod settings;
#[cfg(test)]
mod tests;

pub use ingress_socket::ingress_routes;
pub use router::mount;
pub use session::{SessionService, SiteKey};
pub use settings::Settings;

/// Entry points of the fuzzer.
#[doc(hidden)]
pub mod fuzz {
    pub use crate::pages::jobs::fuzz as job_texts;
    pub use crate::pages::logs::check_log_lines;
    pub use crate::pages::terminal::screen::fuzz as terminal;
}
