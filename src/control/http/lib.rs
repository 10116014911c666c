//! The HTTP API server.
//!
//! | module | role |
//! |---|---|
//! | `routes` | The route table: method, path, permission, forwarding target and handler. |
//! | `router` | The request pipeline: resolves the route, runs the middleware, calls the handler. |
//! | `middleware` | Limits, authentication, authorization and forwarding. Never imports a handler. |
//! | `control` | Who may control a job, its volumes and its variables. |
//! | `v1` | Handlers. They read a state snapshot or call the server, and respond in Nomad's JSON. |
//!
//! Decisions about jobs and nodes belong to `stead_api`, `stead_server` and the scheduler.
//!
//! Every request below `/v1/` is authorized, and one that matches no route requires a management
//! token. Any agent accepts any request, and forwards those that it cannot serve itself.
//!
#![doc = include_str!("api.md")]

mod admin_socket;
pub mod audit;
mod blocking_query;
mod body;
mod body_limits;
mod context;
mod control;
mod error;
mod extra_headers;
pub mod feature_api;
mod forwarder;
pub mod image_api;
mod list;
pub mod middleware;
pub mod node_api;
pub mod preflight;
mod principal;
mod query;
pub mod region_api;
mod request;
mod request_metrics;
mod response;
mod router;
mod routes;
mod search_limits;
mod serve;
mod task_api;
mod telemetry;
mod v1;

pub use admin_socket::{serve_admin_socket, serve_admin_socket_for, serve_host_admin_socket};
pub use axum::Router;
pub use axum::body::Body;
pub use context::{Acl, AgentInfoSource, Context, LeaderContact, LogSource, ReloadReport};
pub use error::is_quorum_lost;
pub use extra_headers::with_headers;
pub use forwarder::{Forwarder, Hop};
pub use middleware::reauth::AuthExpiry;
pub use node_api::NodeApi;
pub use router::{answer, router};
pub use search_limits::SearchLimits;
pub use serve::{Listener, serve};
pub use task_api::serve_tasks;
pub use telemetry::Telemetry;
