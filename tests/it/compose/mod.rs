//! Compose files, with `docker-compose` as the oracle.
