//! Workload identities with which tasks and services log in to a real Consul.
//! Pure: no I/O, clock or randomness.

use stead_model::jwt::Claims;
use stead_model::task::WorkloadIdentity;
use stead_model::{Service, TaskGroup};

use crate::ServerConfig;

/// Name of a task's identity.
const TASK_IDENTITY: &str = "consul_default";
/// A node requests the identity of a service under this prefix and the interpolated service name.
const SERVICE_PREFIX: &str = "consul-service_";

/// Returns the identity `name` of `task` or of one of its services, if the job or the agent's
/// `consul` block defines it.
pub(super) fn find(
    config: &ServerConfig,
    group: &TaskGroup,
    task: &str,
    name: &str,
) -> Option<WorkloadIdentity> {
    let named = |identity: &WorkloadIdentity| WorkloadIdentity {
        name: name.to_owned(),
        ..identity.clone()
    };
    if name == TASK_IDENTITY {
        return config.consul_task_identity.as_ref().map(named);
    }
    let wanted = name.strip_prefix(SERVICE_PREFIX)?;
    let services = group.services.iter().chain(&group.task(task)?.services);
    let services: Vec<&Service> = services.filter(|it| it.provider != "nomad").collect();
    // Only the node can interpolate a name.
    let may_become = |it: &&&Service| {
        it.name.split_once("${").is_some_and(|(start, _)| wanted.starts_with(start))
    };
    let exact = services.iter().find(|service| service.name == wanted);
    let service = exact.or_else(|| services.iter().find(may_become))?;
    service.identity.clone().or_else(|| config.consul_service_identity.as_ref().map(named))
}

/// If `name` is that of a service's identity, makes `claims` identify the service, not the task.
pub(super) fn identify_service(claims: &mut Claims, name: &str) {
    let Some(service) = name.strip_prefix(SERVICE_PREFIX) else { return };
    let task = std::mem::take(&mut claims.nomad_task);
    if let Some((group, identity)) = claims.sub.rsplit_once(&format!(":{task}:")) {
        claims.sub = format!("{group}:{service}:{identity}");
    }
    claims.extra.insert("nomad_service".to_owned(), service.to_owned());
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_consul_service_of_the_task_or_its_group_has_an_identity() {
        let group = json!({
            "Services": [{ "Name": "web-${meta.rack}" }, { "Name": "own", "Provider": "nomad" }],
            "Tasks": [
                { "Name": "a", "Services": [{ "Name": "api", "Identity": { "Audience": ["job"] } }] },
                { "Name": "b", "Services": [{ "Name": "db" }] },
            ],
        });
        let group: TaskGroup = serde_json::from_value(group).unwrap();
        let identity = WorkloadIdentity { audience: vec!["agent".into()], ..Default::default() };
        let config = ServerConfig { consul_service_identity: Some(identity), ..Default::default() };
        for (name, expected) in [
            ("consul-service_api", Some("job")),
            ("consul-service_web-1", Some("agent")),
            ("consul-service_db", None),
            ("consul-service_own", None),
            ("consul_default", None),
        ] {
            let audience = find(&config, &group, "a", name).map(|it| it.audience.concat());
            assert_eq!(audience.as_deref(), expected, "{name}");
        }
    }
}
