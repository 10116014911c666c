//! Compose files and their conversion to jobs.
