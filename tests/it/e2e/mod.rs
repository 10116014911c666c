//! End-to-end tests that drive the real binary through the CLI, with one agent per test.
//!
//! Most need root, because they create real containers, namespaces and cgroups.

mod acl;
mod admission;
mod agent_settings;
mod allow_list;
mod artifacts;
mod cleanup;
mod clients;
mod cni;
mod completion;
mod conformance;
pub(crate) mod csi;
pub(crate) mod csi_plugin;
mod damaged_files;
mod data_order;
mod debug_archive;
mod devices;
mod docker_bridge;
mod docker_options;
mod ephemeral_disk;
mod error_messages;
pub(crate) mod examples;
mod exec;
mod first_job;
mod handover;
mod https;
mod image_volumes;

mod job_warnings;
mod jobs;
mod killed;
mod least_privilege;
mod mixed_groups;
mod no_change;
mod node_volumes;
mod nomad_surface;
mod podman;
pub(crate) mod prometheus;
mod propagation;
mod recovery;
mod rerun;
pub(crate) mod resource_exhaustion;
mod s3_artifacts;
mod services;
mod setup;
mod snapshots;
mod template_stores;
mod templates;
mod traffic;
mod upgraded;
mod usage_history;
mod user_text;
mod variables;
mod volume_commands;
mod volumes;
mod workloads;
