//! Alerts: conditions, grouping and delivery.

mod event;

pub use event::{Alert, Event, Severity, job_subject};
