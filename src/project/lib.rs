//! Stored Compose projects.
