//! Read-only Docker Engine API.
