//! The lab of the system tests: hosts, links, agents and clusters.
//!
//! A host is a network [`Namespace`], and a [`Switch`] or [`Namespace::connect`] links hosts. An
//! [`Agent`] is the real binary on one host, with its own directory and parent cgroup. Tests share
//! nothing, so they can run concurrently in one process or in many.
//!
//! | Layout | Start with |
//! |---|---|
//! | One agent that shares its loopback interface with the test | [`Agent::start`] |
//! | The same, with a LAN neighbour, a public link and an image | [`with_agent`] |
//! | Agents with any roles on one network | [`Lan`], [`Cluster`] |
//! | Nodes that run containers, on one network | [`Nodes`] |
//! | Hosts with their own file systems, for `stead setup` and documented commands | [`Machines`] |
//!
//! Each takes the path of the binary. Dropping a value stops its processes and removes its files,
//! also after a failure. Tests wait with [`eventually`] or [`Agent::watch`].
#![expect(
    clippy::unwrap_used,
    clippy::print_stderr,
    clippy::disallowed_methods,
    clippy::new_without_default,
    reason = "the lab panics on failure, prints diagnostics and creates real resources"
)]

mod agent;
mod api;
mod authority;
mod capture;
mod cleanup;
mod echo;
mod http;
mod image;
mod isolated;
mod jobs;
mod lan;
mod machines;
mod namespace;
mod nodes;
mod standalone;
mod switch;
mod wait;

pub use agent::Agent;
pub use authority::TestCa;
pub use capture::Capture;
pub use echo::EchoServer;
pub use image::{busybox_archive, image_archive};
pub use isolated::{GATEWAY, Isolated, LAN, PUBLIC, await_page, page, with_agent};
pub use jobs::{SLEEPER, id, job, task, web_server};
pub use lan::{Cluster, Lan, client_of};
pub use machines::Machines;
pub use namespace::{Namespace, isolate, succeed};
pub use nodes::{CLIENT, Nodes};
pub use switch::Switch;
pub use wait::{WAIT_TIMEOUT, eventually};
