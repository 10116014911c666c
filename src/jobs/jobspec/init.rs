//! Example jobs written by `job init`. Pure: no I/O, clock or randomness.

/// Example job with explanatory comments.
pub const EXAMPLE: &str = include_str!("init/example.nomad.hcl");

/// Example job without comments.
pub const SHORT_EXAMPLE: &str = include_str!("init/short.nomad.hcl");
