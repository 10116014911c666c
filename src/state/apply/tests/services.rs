//! Tests of the service catalog and its events.

use stead_model::{CheckStatus, NodeId, Registration, ServiceKey};

use super::*;
use crate::{RowKey, Table};

fn registration(id: &str) -> Registration {
    Registration { id: id.into(), name: "api".into(), port: 80, ..Registration::default() }
}

impl World {
    /// Sends a client update for a running allocation with these services.
    fn offer(&mut self, id: &str, services: Vec<Registration>) -> Applied {
        let told = Allocation {
            client_status: ClientStatus::Running,
            services,
            ..Allocation::clone(&self.alloc(id))
        };
        self.ok(Intent::UpdateAllocsFromClient { allocs: vec![told], evals: Vec::new() })
    }

    /// Returns the registration IDs of the service `api`.
    fn listed(&self) -> Vec<String> {
        let allocs = self.state.allocs_by_service(&ServiceKey::new("default", "api"));
        allocs.flat_map(|alloc| alloc.service_registrations()).map(|service| service.id).collect()
    }
}

fn running() -> World {
    let mut world = World::new();
    world.ok(Intent::RegisterNode(Box::new(node("n"))));
    world.register(job("web"));
    world.place("web", "n", &["a"]);
    world
}

/// Returns the type and key of each service event.
fn told(applied: &Applied) -> Vec<(&'static str, String)> {
    let services = applied.events.iter().filter(|event| event.topic() == "Service");
    services.map(|event| (event.kind, event.key().to_owned())).collect()
}

#[test]
fn what_is_to_stop_leaves_the_catalogue_with_the_same_command() {
    let mut world = running();
    let applied = world.offer("a", vec![registration("s")]);
    assert_eq!(told(&applied), [("ServiceRegistration", "s".to_owned())]);
    assert_eq!(world.listed(), ["s"]);
    let (job, alloc) = (world.job("web"), world.alloc("a"));
    let applied = world.ok(plan(&job, "n", Vec::new(), vec![stopped(&alloc)]));
    assert_eq!(told(&applied), [("ServiceDeregistration", "s".to_owned())]);
    assert!(world.listed().is_empty());
    // A client update sent before the node saw the stop has no effect.
    world.offer("a", vec![registration("s")]);
    assert!(world.listed().is_empty());
}

#[test]
fn an_entry_changes_only_when_something_of_it_does() {
    let mut world = running();
    world.offer("a", vec![registration("s")]);
    let made = world.index();
    let applied = world.offer("a", vec![registration("s")]);
    assert!(told(&applied).is_empty());
    assert_eq!(world.state.table_index(Table::Services), made);
    let failing = Registration { status: CheckStatus::Failure, ..registration("s") };
    let applied = world.offer("a", vec![failing]);
    assert!(applied.changes.iter().any(|change| change.row == RowKey::Service("s".into())));
    let service = &world.alloc("a").services[0];
    assert_eq!((service.create_index, service.modify_index), (made, world.index()));
}

#[test]
fn an_entry_that_was_taken_out_stays_out_until_it_is_offered_anew() {
    let mut world = running();
    world.offer("a", vec![registration("s"), registration("t")]);
    let delete = || Intent::DeleteService { alloc: "a".into(), id: "s".into() };
    world.ok(delete());
    assert_eq!(world.refused(delete()), Refusal::NotFound("service registration not found".into()));
    world.offer("a", vec![registration("s"), registration("t")]);
    assert_eq!(world.listed(), ["t"]);
    world.offer("a", vec![registration("t")]);
    world.offer("a", vec![registration("s"), registration("t")]);
    assert_eq!(world.listed(), ["s", "t"]);
    assert_eq!(world.alloc("a").node_id, NodeId::from("n"));
}
