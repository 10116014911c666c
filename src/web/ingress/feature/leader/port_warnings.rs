//! Checks at submission whether a job and the ingress need the same port.

use std::collections::BTreeSet;

use stead_model::port_binding::Binding;
use stead_model::{Job, NodeStatus, TaskGroup};
use stead_routes::extensions::ExtendedRoutes;
use stead_routes::settings::WEBSECURE;
use stead_state::State;

use crate::feature::Ingress;
use crate::feature::feed::{self, Feed, Query, may_route};

/// Whether `job` can get the host port `number` by its own choice: as a static one, or from a range.
fn requests(job: &Job, number: u16) -> bool {
    let mut networks = job.task_groups.iter().flat_map(|group| {
        group.networks.iter().chain(group.tasks.iter().flat_map(|task| &task.resources.networks))
    });
    networks.any(|network| {
        let mut ranges =
            network.dynamic_ports.iter().filter_map(|it| Binding::of(&it.label)?.range);
        network.reserved_ports.iter().any(|port| port.value == i64::from(number))
            || ranges.any(|(first, last)| (first..=last).contains(&number))
    })
}

/// Returns the entry points' ports that `job` would take from `routes`. A job that has a port already
/// takes nothing.
fn taken_ports(job: &Job, feed: &Feed, routes: &ExtendedRoutes) -> BTreeSet<u16> {
    let has = |port: u16| {
        let mut uses = feed.ports.iter().filter(|used| used.port == port);
        uses.any(|used| used.namespace == job.namespace && used.job == job.id)
    };
    let udp = routes.extensions.udp_entry_points.iter().map(|it| &it.base);
    let served = routes.entry_points.iter().chain(udp).map(|it| it.address.port());
    served.filter(|port| requests(job, *port) && !has(*port)).collect()
}

impl Ingress {
    /// Returns the reason why `job` needs a management token: with the port of an entry point, it
    /// would receive the requests and ACME challenges for all names.
    pub(crate) fn port_refusal(&self, job: &Job) -> Option<String> {
        let settings = self.settings();
        let query = Query::of(&settings);
        if !settings.enabled || !query.ports.iter().any(|port| requests(job, *port)) {
            return None;
        }
        let feed = feed::read(self.server.as_ref()?, None, &query).ok()??;
        let port = taken_ports(job, &feed, &feed.routes(&settings)).pop_first()?;
        Some(format!(
            "static port {port} would be taken from the routes of the ingress, so the job needs a \
             management token; hint: remove `static` and add a tag such as `ingress=app.example.com`"
        ))
    }

    /// Returns the warnings for a submitted job. They name no other job.
    pub(crate) fn port_warnings(&self, job: &Job, state: &State) -> Vec<String> {
        let settings = self.settings();
        let traefik = settings.traefik.is_some();
        let is_wanted = settings.ports().any(|port| requests(job, port));
        let mut services = job.task_groups.iter().flat_map(TaskGroup::all_services);
        let is_routed = services.any(|service| may_route(&service.tags, traefik));
        if !settings.enabled || job.stop || (!is_wanted && !is_routed) {
            return Vec::new();
        }
        let query = Query { always: true, ..Query::of(&settings) };
        let mut warnings = Vec::new();
        let server = self.server.as_ref().filter(|_| is_wanted);
        if let Some(feed) = server.and_then(|it| feed::read(it, None, &query).ok()?) {
            for port in taken_ports(job, &feed, &feed.routes(&settings)) {
                warnings.push(format!(
                    "static port {port} is an entry point of the ingress, which stops serving its \
                     routes there on the job's nodes; hint: remove `static` and add a tag such as \
                     `ingress=app.example.com`, or give the entry point another address"
                ));
            }
        }
        let port = settings.entry_point(WEBSECURE).map(|entry| entry.address.port());
        if let Some(port) = port.filter(|_| is_routed) {
            let is_other = |used: &&feed::JobPort| {
                used.port == port && (&used.namespace, &used.job) != (&job.namespace, &job.id)
            };
            let uses = feed::job_ports(state, &[port], None);
            let taken: BTreeSet<_> = uses.iter().filter(is_other).map(|it| &it.node).collect();
            let mut live = state.nodes().filter(|node| node.status != NodeStatus::Down);
            if !taken.is_empty() && live.all(|node| taken.contains(&node.id)) {
                warnings.push(format!(
                    "the ingress cannot serve HTTPS routes, because another job uses port {port} on \
                     every node; hint: stop that job, or give the entry point `{WEBSECURE}` another \
                     address"
                ));
            }
        }
        warnings
    }
}

#[cfg(test)]
mod tests {
    use stead_model::NetworkResource;
    use stead_model::network::Port;

    use super::*;

    #[test]
    fn a_range_requests_each_of_its_ports() {
        let port = Port { label: "port_80_only_tcp_in_442_443".to_owned(), ..Port::default() };
        let network = NetworkResource { dynamic_ports: vec![port], ..NetworkResource::default() };
        let group = TaskGroup { networks: vec![network], ..TaskGroup::default() };
        let job = Job { task_groups: vec![group].into(), ..Job::default() };
        assert!(requests(&job, 443) && !requests(&job, 80));
    }
}
