//! Gives a task its token for a real Consul.

use stead_model::{Task, TaskGroup};

use crate::consul::Consul;
use crate::task::event::TaskEventKind;
use crate::upstream::TaskIdentity;

/// Environment variables that hold the token.
pub(super) const VARIABLES: [&str; 2] = ["CONSUL_TOKEN", "CONSUL_HTTP_TOKEN"];
/// Path of the token file, relative to the task directory.
pub(super) const FILE: &str = "secrets/consul_token";

/// Returns the token of a task that has a `consul` block or its own identity for Consul. After a
/// failed login the task starts without one, as it does when Consul is down.
pub(super) async fn token(
    consul: &Consul,
    group: &TaskGroup,
    task: &Task,
    by: &TaskIdentity,
    notify: &impl Fn(TaskEventKind),
) -> Option<String> {
    let has_identity = task.identities.iter().any(|identity| identity.name == "consul_default");
    if task.consul.is_none() && group.consul.is_none() && !has_identity {
        return None;
    }
    match consul.task_token(by).await {
        Ok(token) => token.map(|token| token.expose().to_owned()),
        Err(error) => {
            let message = format!("Starting without a Consul token: {}", error.reason);
            notify(TaskEventKind::Source { source: "Consul", message });
            None
        }
    }
}
