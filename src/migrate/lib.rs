//! Import from Nomad, Consul and Vault, and the report on jobs.
