//! Compose files, with `docker-compose` as the oracle.

mod commands;
mod runtime;
mod site;
mod traffic;
