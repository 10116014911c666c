//! Passes the services of an allocation to the registrar of a real Consul.

use stead_model::Registration;

use super::Runner;
use crate::consul::definition::{Checks, Service};

impl Runner {
    /// Replaces the allocation's services in Consul with those in its row.
    pub(super) fn publish_to_consul(&self) {
        if !self.client.consul.is_remote() {
            return;
        }
        let (details, results) =
            (self.services.details(&self.row.services), self.services.results());
        let resolved = self.services.resolved().iter().flat_map(|service| &service.checks);
        let checks = Checks { resolved: resolved.collect(), results: &results };
        let any_task = self.task_runners.keys().next().map_or("", String::as_str);
        let service = |registration: &Registration| {
            let task = if registration.task.is_empty() { any_task } else { &registration.task };
            Service::new(registration, details.get(&registration.id), task, &checks)
        };
        let services = self.row.services.iter().map(service).collect();
        self.client.consul.set_services(&self.row.alloc.id, services);
    }
}
