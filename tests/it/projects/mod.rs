//! Stored projects, through their routes.

mod access;
mod api;
mod edits;
mod failover;
mod removal;
mod roles;
mod secrets;
