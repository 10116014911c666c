//! Alerts: conditions, grouping and delivery.
//!
//! ```text
//! state ──detect──▶ findings ──▶ Ledger ──due──▶ Message ──send──▶ ntfy, webhook, mail server
//!                                  ▲
//!            backups, updates ─────┘
//! ```
//!
//! - [`config`]: the channels and the heartbeat, and their validation.
//! - [`detect`]: finds the problems of jobs, nodes and disks.
//! - [`ledger`]: decides which alerts are sent to which channel, and when.
//! - [`message`]: the text and the webhook body of a group of alerts.
//! - [`send`]: the HTTP and SMTP clients.
//! - [`feature`]: runs these in the agent, and stores the ledger.
//!
//! Times are Unix seconds.

pub mod config;
pub mod detect;
mod event;
pub mod feature;
pub mod ledger;
pub mod message;
pub mod send;

pub use event::{Alert, Event, Severity, Terms, job_subject};
