//! Compares the clients that reach the ports of two jobs, on a node with the default settings.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::exposure::{
    DEFAULT_NETWORK, DEFAULT_PUBLIC_PORTS, LOOPBACK_NETWORK, PUBLIC_NETWORK,
};
use stead_model::port_binding::{self, Binding};
use stead_model::task_network::TaskNetwork;
use stead_model::{Job, NetworkResource, Port, TaskGroup};

use crate::service::Service;

/// The clients of a port, in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reach {
    Host,
    OneAddress,
    Private,
    Public,
}

pub(crate) fn reach(port: &Port) -> Reach {
    match port.host_network.as_str() {
        LOOPBACK_NETWORK => Reach::Host,
        PUBLIC_NETWORK => Reach::Public,
        _ if port_binding::address(&port.label).is_some() => Reach::OneAddress,
        "" | DEFAULT_NETWORK if DEFAULT_PUBLIC_PORTS.map(i64::from).contains(&port.value) => {
            Reach::Public
        }
        _ => Reach::Private,
    }
}

pub(crate) fn of(group: &TaskGroup) -> impl Iterator<Item = &Port> {
    group.networks.iter().flat_map(NetworkResource::ports)
}

/// Returns the port on which the service listens.
pub(crate) fn target(port: &Port) -> i64 {
    if port.to > 0 { port.to } else { port.value }
}

/// Returns the number by which `-public` names a port.
pub(crate) fn number(port: &Port) -> i64 {
    let first = Binding::of(&port.label).and_then(|it| it.range).map(|it| it.0.into());
    if port.value > 0 { port.value } else { first.unwrap_or(port.to) }
}

/// Returns the widest port of the `former` group that `port` continues.
pub(crate) fn find<'a>(former: Option<&'a TaskGroup>, port: &Port) -> Option<&'a Port> {
    let is_route = |it: &Port| port_binding::is_route(&it.label);
    let is_same = |it: &&Port| {
        it.label == port.label
            || (!is_route(it) && !is_route(port) && target(it) > 0 && target(it) == target(port))
    };
    of(former?).filter(is_same).max_by_key(|it| reach(it))
}

/// Whether `port` admits more clients than before. A new private port is an ordinary edit.
pub(crate) fn is_wider(former: Option<&TaskGroup>, port: &Port) -> bool {
    reach(port) > find(former, port).map_or(Reach::Private, reach)
}

/// Returns the group of `other` that has the tasks of `group`.
pub(crate) fn group_in<'a>(
    other: &'a Job,
    job: &'a Job,
    group: &'a TaskGroup,
) -> Option<&'a TaskGroup> {
    let mut found =
        group.tasks.iter().filter_map(|task| Service { job, group, task }.find_in(other));
    other.group(&group.name).or_else(|| Some(found.next()?.group))
}

pub(crate) fn joins_host(old: &Job, service: Service<'_>) -> bool {
    let is_on_host = |it: Service<'_>| it.group.task_network(it.task) == TaskNetwork::Host;
    service.task.is_container()
        && is_on_host(service)
        && !service.find_in(old).is_some_and(is_on_host)
}
