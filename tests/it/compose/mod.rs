//! Compose files, with `docker-compose` as the oracle.

mod builds;
mod commands;
mod containers;
mod corpus;
mod differential;
mod keys;
pub(crate) mod logs;
mod one_off;
mod oracle;
mod records;
mod remote;
mod runtime;
mod shutdown;
mod site;
mod size;
mod subnets;
mod traffic;

/// Runs a command with root's access, and returns its output.
fn as_root(agent: &stead_testkit::lab::Agent, args: &[&str]) -> String {
    let out = agent.as_root(args);
    assert!(out.status.success(), "{args:?}: {out:?}");
    String::from_utf8(out.stdout).unwrap()
}
