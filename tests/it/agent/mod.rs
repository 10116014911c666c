//! Multi-agent tests. They run the real binary in network namespaces on one bridge, with
//! certificates from a test CA.

mod acl_forwarding;
mod alerts;
mod audit;
mod bridge_subnets;
mod client_join;
mod clocks;
pub(crate) mod cluster;
mod consul_api;
mod csi;
mod disk_rollback;
mod dns;
mod doctor;
mod ephemeral_disk;
mod forwarding;
mod host_volumes;
mod join_tokens;
mod late_address;
pub(crate) mod login;
mod mtls_rejection;
mod node_down;
mod node_removal;
mod partitions;
mod quorum_loss;
mod resize;
mod server_health;
mod usage_history;
mod volume_claims;
