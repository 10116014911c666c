//! Certificates of the built-in ingress, from ACME or a local CA.

pub mod names;
pub mod status;
pub mod stored;

/// Seconds per minute.
const MINUTE: i64 = 60;
/// Seconds per hour.
const HOUR: i64 = 60 * MINUTE;
/// Seconds per day.
const DAY: i64 = 24 * HOUR;
