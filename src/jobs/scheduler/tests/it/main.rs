//! Scheduler tests on an in-memory cluster, without a server or a real clock.

mod fixed_address;
mod harness;

mod canary_data;
mod constraints;
mod csi;
mod devices;
mod handover;
mod host_volumes;
mod oracle;
mod placement;
mod properties;
mod rolling;
mod scoring;
mod system_deployments;
mod systems;
mod unschedulable;
mod volume_claims;
