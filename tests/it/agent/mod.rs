//! Agents of one role each, on machines of their own: the real binary in network namespaces on one wire, with
//! certificates of an authority that the test makes.

mod acl_forwarding;
mod client_join;
mod cluster;
mod disk_rollback;
mod dns;
mod forwarding;
mod harness;
mod join_tokens;
mod mtls_rejection;
mod node_down;
mod quorum_loss;
mod resize;
mod server_health;
