//! Compose files, with `docker-compose` as the oracle.

mod commands;
mod site;
mod traffic;
