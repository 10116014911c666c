//! Builds the service registrations of an allocation, with interpolated names and tags and resolved
//! addresses. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_model::allocation::AllocNetworkStatus;
use stead_model::consul::ServiceDetails;
use stead_model::task_network::{Bridging, TaskNetwork};
use stead_model::{Allocation, Node, Registration, Service, Task};

use super::check::{self, ResolvedCheck};
use super::lifecycle::LifecycleHook;
use super::service_details;
use crate::task::env::{self, EnvInputs};
use crate::task::interpolate::Interpolator;

/// Inputs for resolving the services of an allocation.
#[derive(Debug, Clone, Copy)]
pub struct RegistrationContext<'a> {
    /// The allocation, with its job.
    pub alloc: &'a Allocation,
    /// Node that runs it.
    pub node: &'a Node,
    /// Region of the node.
    pub region: &'a str,
    /// Addresses of the allocation's own network, if it has one.
    pub inside: Option<&'a AllocNetworkStatus>,
}

/// A service with its checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedService {
    /// Catalog entry. Its status is filled in later.
    pub registration: Registration,
    /// Checks of the service.
    pub checks: Vec<ResolvedCheck>,
}

/// Resolves all services of the allocation. Also returns an error message for each service that
/// cannot be resolved.
pub fn resolve_services(context: RegistrationContext<'_>) -> (Vec<ResolvedService>, Vec<String>) {
    resolve_with_details(context, &mut BTreeMap::new())
}

/// Like [`resolve_services`], and adds the details for Consul's catalog to `details`, by
/// registration ID.
pub(crate) fn resolve_with_details(
    context: RegistrationContext<'_>,
    details: &mut BTreeMap<String, ServiceDetails>,
) -> (Vec<ResolvedService>, Vec<String>) {
    let (mut resolve_services, mut errors) = (Vec::new(), Vec::new());
    let (Some(job), Some(group)) = (context.alloc.job.as_deref(), context.alloc.group()) else {
        return (resolve_services, errors);
    };
    let (group_task, node, region) = (Task::default(), context.node, context.region);
    let task_services = group.tasks.iter().map(|task| (task, &task.services));
    for (task, services) in std::iter::once((&group_task, &group.services)).chain(task_services) {
        if services.is_empty() {
            continue;
        }
        // Registrations are public, so secrets must not be interpolated.
        let inputs = EnvInputs::public(context.alloc, job, group, node, region);
        let env = env::environment(&EnvInputs { task, network: context.inside, ..inputs });
        let interpolator = Interpolator { node, region, env: &env };
        let is_on_host = !task.name.is_empty()
            && group.bridging() == Bridging::Mixed
            && group.task_network(task) != TaskNetwork::Group;
        let context =
            RegistrationContext { inside: context.inside.filter(|_| !is_on_host), ..context };
        for service in services {
            match resolve_service(context, &interpolator, &task.name, service) {
                Ok(resolved) => {
                    let found = service_details::resolve(
                        context.alloc,
                        &interpolator,
                        service,
                        &resolved.checks,
                    );
                    details.extend(found.map(|found| (resolved.registration.id.clone(), found)));
                    resolve_services.push(resolved);
                }
                Err(reason) => errors.push(format!("service `{}`: {reason}", service.name)),
            }
        }
    }
    (resolve_services, errors)
}

fn resolve_service(
    context: RegistrationContext<'_>,
    interpolator: &Interpolator<'_>,
    task: &str,
    service: &Service,
) -> Result<ResolvedService, String> {
    let alloc = context.alloc;
    let (name, port_label) =
        (interpolator.fill(&service.name), interpolator.fill(&service.port_label));
    if name.contains("${") {
        return Err(format!("name `{name}` contains an unresolved variable"));
    }
    let custom = interpolator.fill(&service.address);
    let is_automatic = matches!(service.address_mode.as_str(), "" | "auto" | "driver");
    let is_ipv6 = is_automatic && custom.is_empty() && advertises_ipv6(context, task);
    let mode = if is_ipv6 { "alloc_ipv6" } else { service.address_mode.as_str() };
    let (address, port) = resolve_address(context, mode, &custom, &port_label)?;
    let is_canary = alloc.deployment_status.as_ref().is_some_and(|status| status.canary);
    let tags = match &service.canary_tags {
        tags if is_canary && !tags.is_empty() => tags,
        _ => &service.tags,
    };
    let owner =
        if task.is_empty() { format!("group-{}", alloc.task_group) } else { task.to_owned() };
    let checks = service.checks.iter();
    let checks =
        checks.map(|check| check::resolve(context, interpolator, task, service, check)).collect();
    let registration = Registration {
        id: format!("_nomad-task-{}-{owner}-{name}-{port_label}", alloc.id),
        name,
        tags: tags.iter().map(|tag| interpolator.fill(tag)).collect(),
        address,
        port,
        datacenter: context.node.datacenter.clone(),
        task: task.to_owned(),
        ..Registration::default()
    };
    Ok(ResolvedService { registration, checks })
}

/// Whether `task` sets Docker's `advertise_ipv6_address`, and has such an address.
fn advertises_ipv6(context: RegistrationContext<'_>, task: &str) -> bool {
    let config = context.alloc.group().and_then(|group| group.task(task)?.config.as_ref());
    let flag = config.and_then(|config| config.get("advertise_ipv6_address"));
    flag.is_some_and(|flag| *flag == true || *flag == "true")
        && context.inside.is_some_and(|network| !network.address_ipv6.is_empty())
}

/// Returns the address and port for a port label or number, according to Nomad's `address_mode`.
/// The port is 0 if the label is empty.
pub(super) fn resolve_address(
    context: RegistrationContext<'_>,
    mode: &str,
    custom: &str,
    label: &str,
) -> Result<(String, u16), String> {
    let assigned = context.alloc.allocated_resources.shared.ports.iter().find(|p| p.label == label);
    let number = label.parse::<u16>().ok();
    if assigned.is_none() && number.is_none() && !label.is_empty() {
        return Err(format!(
            "port `{label}` is neither a port label of the group's network nor a number"
        ));
    }
    let number = number.unwrap_or_default();
    let host_port = assigned.map_or(number, |port| port.value);
    let mapped_port =
        assigned.map_or(number, |port| if port.to > 0 { port.to } else { port.value });
    let is_on_host = context.alloc.group().is_some_and(|it| it.host_port_labels().contains(label));
    let inside = context.inside.filter(|network| !network.address.is_empty() && !is_on_host);
    match (mode, inside) {
        ("alloc" | "driver", Some(network)) => Ok((network.address.clone(), mapped_port)),
        ("alloc_ipv6", Some(network)) if !network.address_ipv6.is_empty() => {
            Ok((network.address_ipv6.clone(), mapped_port))
        }
        ("alloc" | "alloc_ipv6", _) => {
            Err(format!("address_mode `{mode}`: the allocation's network has no such address"))
        }
        (_, _) if !custom.is_empty() => Ok((custom.to_owned(), host_port)),
        (_, _) => {
            let node_address = context.node.attributes.get("unique.network.ip-address");
            let host = assigned.map(|port| &port.host_ip).filter(|ip| !ip.is_empty());
            Ok((host.or(node_address).cloned().unwrap_or_default(), host_port))
        }
    }
}

/// State of a task, as far as its services are concerned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskAvailability {
    /// Running and not being stopped.
    Runs,
    /// Completed successfully.
    Done,
    /// Pending, stopping or failed.
    Away,
}

/// Returns whether the services of `owner` are available. A task's services require that it is
/// running. Group services (empty `owner`) require that all main tasks are running or have
/// completed successfully, and at least one is running.
pub fn is_up(owner: &str, tasks: &BTreeMap<String, (LifecycleHook, TaskAvailability)>) -> bool {
    if !owner.is_empty() {
        return tasks
            .get(owner)
            .is_some_and(|(_, availability)| *availability == TaskAvailability::Runs);
    }
    let mains = || tasks.values().filter(|(role, _)| *role == LifecycleHook::Main);
    mains().any(|(_, availability)| *availability == TaskAvailability::Runs)
        && mains().all(|(_, availability)| *availability != TaskAvailability::Away)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stead_model::allocation::AllocDeploymentStatus;
    use stead_model::resources::AllocatedPort;
    use stead_model::service::ServiceCheck;
    use stead_model::{Job, TaskGroup};

    use super::*;

    fn service(name: &str, port: &str) -> Service {
        Service {
            name: name.to_owned(),
            provider: "nomad".to_owned(),
            port_label: port.to_owned(),
            address_mode: "auto".to_owned(),
            ..Service::default()
        }
    }

    fn alloc(group: Vec<Service>, task: Vec<Service>) -> Allocation {
        let main = Task { name: "main".to_owned(), services: task, ..Task::default() };
        let group = TaskGroup {
            name: "app".to_owned(),
            services: group,
            tasks: vec![main],
            ..TaskGroup::default()
        };
        let job = Job { id: "web".to_owned(), task_groups: vec![group].into(), ..Job::default() };
        let mut alloc = Allocation {
            id: "a1".into(),
            task_group: "app".to_owned(),
            job: Some(Arc::new(job)),
            ..Allocation::default()
        };
        alloc.allocated_resources.shared.ports.push(AllocatedPort {
            label: "http".to_owned(),
            value: 20_080,
            to: 80,
            host_ip: "192.0.2.1".to_owned(),
            ignore_collision: false,
        });
        alloc
    }

    fn registrations(alloc: &Allocation, bridged: bool) -> (Vec<Registration>, Vec<String>) {
        let mut node = Node { datacenter: "dc1".to_owned(), ..Node::default() };
        node.attributes.insert("unique.network.ip-address".to_owned(), "192.0.2.9".to_owned());
        let network = AllocNetworkStatus {
            address: "172.26.64.5".to_owned(),
            ..AllocNetworkStatus::default()
        };
        let inside = bridged.then_some(&network);
        let (resolve_services, errors) =
            resolve_services(RegistrationContext { alloc, node: &node, region: "global", inside });
        (
            resolve_services
                .into_iter()
                .map(|resolve_service| resolve_service.registration)
                .collect(),
            errors,
        )
    }

    #[test]
    fn ids_names_and_tags_are_nomads() {
        let mut of_group = service("${NOMAD_GROUP_NAME}-web", "http");
        of_group.tags = vec!["rule=${NOMAD_GROUP_NAME}".to_owned()];
        of_group.canary_tags = vec!["canary".to_owned()];
        let mut alloc = alloc(vec![of_group], vec![service("api", "8080")]);
        let (found, _) = registrations(&alloc, false);
        assert_eq!(found[0].id, "_nomad-task-a1-group-app-app-web-http");
        assert_eq!(
            (found[0].name.as_str(), &*found[0].tags),
            ("app-web", &["rule=app".to_owned()][..])
        );
        assert_eq!(found[1].id, "_nomad-task-a1-main-api-8080");
        assert_eq!((found[1].task.as_str(), found[1].datacenter.as_str()), ("main", "dc1"));
        alloc.deployment_status =
            Some(AllocDeploymentStatus { canary: true, ..AllocDeploymentStatus::default() });
        assert_eq!(registrations(&alloc, false).0[0].tags, ["canary"]);
    }

    #[test]
    fn unnamed_checks_get_distinct_ids() {
        let check = |port: &str| ServiceCheck {
            name: "service: \"web\" check".to_owned(),
            kind: "tcp".to_owned(),
            port_label: port.to_owned(),
            ..ServiceCheck::default()
        };
        let of = Service { checks: vec![check("http"), check("9")], ..service("web", "http") };
        let (alloc, node) = (alloc(vec![of], Vec::new()), Node::default());
        let context =
            RegistrationContext { alloc: &alloc, node: &node, region: "global", inside: None };
        let (found, _) = resolve_services(context);
        assert_ne!(found[0].checks[0].id, found[0].checks[1].id);
    }

    #[test]
    fn address_mode_selects_the_address() {
        let at = |mode: &str, custom: &str, port: &str, bridged: bool| {
            let service = Service {
                address_mode: mode.to_owned(),
                address: custom.to_owned(),
                ..service("s", port)
            };
            let (found, errors) = registrations(&alloc(vec![service], Vec::new()), bridged);
            found.first().map_or_else(|| errors.concat(), |s| format!("{}:{}", s.address, s.port))
        };
        assert_eq!(at("auto", "", "http", true), "192.0.2.1:20080");
        assert_eq!(at("host", "", "http", false), "192.0.2.1:20080");
        assert_eq!(at("alloc", "", "http", true), "172.26.64.5:80");
        assert_eq!(at("driver", "", "http", true), "172.26.64.5:80");
        assert_eq!(at("driver", "", "http", false), "192.0.2.1:20080");
        assert_eq!(at("auto", "web.example.org", "http", true), "web.example.org:20080");
        assert_eq!(at("auto", "", "9000", false), "192.0.2.9:9000");
        assert_eq!(at("auto", "", "", false), "192.0.2.9:0");
        assert!(at("alloc", "", "http", false).contains("no such address"));
        assert!(at("auto", "", "nope", false).contains("port `nope` is neither"));
    }

    #[test]
    fn a_groups_services_are_up_when_all_its_main_tasks_are() {
        use TaskAvailability::{Away, Done, Runs};
        let up = |owner: &str, tasks: &[(LifecycleHook, TaskAvailability)]| {
            let tasks = tasks.iter().enumerate().map(|(n, task)| (n.to_string(), *task)).collect();
            is_up(owner, &tasks)
        };
        assert!(up(
            "",
            &[
                (LifecycleHook::Main, Runs),
                (LifecycleHook::Main, Done),
                (LifecycleHook::PoststartSidecar, Away)
            ]
        ));
        assert!(!up("", &[(LifecycleHook::Main, Runs), (LifecycleHook::Main, Away)]));
        assert!(!up("", &[(LifecycleHook::Main, Done)]));
        assert!(up("1", &[(LifecycleHook::Main, Away), (LifecycleHook::Main, Runs)]));
    }
}
