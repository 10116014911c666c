//! Client of a Consul server, and a Consul-compatible HTTP API.
