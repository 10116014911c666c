//! The catalog of apps.
