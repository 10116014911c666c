//! The feed of a node that boots without a leader: the stored part, and the instances that the
//! node runs now. A reboot can give an allocation's address to another, so none is stored.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::{Allocation, Node, NodeId};
use stead_routes::routes::{Instance, Source};

use super::scan::{add_gateways_of, add_instance, may_route};
use super::{Feed, Query};

impl Feed {
    /// Returns the part that `node` can use after a reboot. An instance on another node stays only
    /// if it is at a dynamic port, because any other address may have passed to another job.
    pub(crate) fn lasting(&self, node: &NodeId) -> Self {
        if self.is_empty() {
            return Self::default();
        }
        let mut allocs = self.allocs.clone();
        allocs.retain(|_, at| at.node != *node);
        let is_lasting = |instance: &Instance| {
            let mut ports = allocs.get(&instance.alloc).into_iter().flat_map(|at| &at.ports);
            ports.any(|own| !own.is_static && instance.address == (own.address, own.port).into())
        };
        let sources = self.sources.iter().filter(|it| it.instance.as_ref().is_none_or(is_lasting));
        Self {
            digest: "stored".to_owned(),
            sources: sources.cloned().collect(),
            allocs,
            guards: self.guards.clone(),
            nodes: self.nodes.clone(),
            ports: self.ports.clone(),
            stopped_sleepers: self.stopped_sleepers.clone(),
            sleeping_jobs: self.sleeping_jobs.clone(),
            variables: self.variables.clone(),
            ..Self::default()
        }
    }

    /// Adds the instances of `allocs`, which run on `node`.
    pub(crate) fn with_local(&self, node: &Node, allocs: &[Allocation], query: &Query) -> Self {
        let mut feed = self.clone();
        for alloc in allocs.iter().filter(|alloc| !alloc.is_client_terminal()) {
            for registration in alloc.services.iter().filter(|it| !it.withdrawn) {
                let is_block = |source: &Source| {
                    source.namespace == alloc.namespace && source.name == registration.name
                };
                if may_route(&registration.tags, query.traefik) {
                    add_instance(&mut feed, Some(node), alloc, registration, &registration.tags);
                } else if self.sources.iter().any(is_block) {
                    // The server of a forward auth middleware.
                    add_instance(&mut feed, Some(node), alloc, registration, &[]);
                }
            }
            add_gateways_of(&mut feed, Some(node), alloc);
        }
        feed
    }
}
