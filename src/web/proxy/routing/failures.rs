//! The failed backends of a table, for the status.

use stead_routes::external::failure_key;

use super::Router;
use crate::control::FailedBackend;
use crate::upstream::instance::Service;

impl Router {
    /// Returns the instances of jobs whose last connection attempt failed.
    pub(crate) fn failed_instances(&self) -> Vec<FailedBackend> {
        let own = self.instances.iter().filter(|instance| instance.external.is_none());
        own.filter_map(|instance| instance.failure()).collect()
    }

    /// Returns a problem for each route to an external host whose addresses have all failed.
    pub(crate) fn failed_hosts(&self) -> Vec<(String, String)> {
        let problem = |(route, service): (&String, &Service)| {
            let all = service.members.iter().map(|member| &self.instances[*member]);
            let failures: Option<Vec<_>> =
                all.filter(|it| it.external.is_some()).map(|it| it.failure()).collect();
            let FailedBackend { address, error } = failures?.pop()?;
            Some((failure_key(route), format!("failed to connect to {address}: {error}")))
        };
        let http = self.routes.values().map(|route| (&route.name, &route.service));
        let tcp = self.entries.iter().flat_map(|entry| &entry.tcp);
        http.chain(tcp.map(|route| (&route.name, &route.service))).filter_map(problem).collect()
    }
}
