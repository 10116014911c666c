//! The read-only Docker Engine API, with the real `docker` CLI.
