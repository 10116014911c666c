//! Alerts: conditions, grouping and delivery.
