//! Tests of the service catalog and its events.

use stead_model::{CheckStatus, NodeId, Registration, ServiceKey};

use super::*;
use crate::{RowKey, Table};

fn registration(id: &str) -> Registration {
    Registration { id: id.into(), name: "api".into(), port: 80, ..Registration::default() }
}

impl Harness {
    /// Sends a client update for a running allocation with these services.
    fn report_services(&mut self, id: &str, services: Vec<Registration>) -> Applied {
        let service_events = Allocation {
            client_status: ClientStatus::Running,
            services,
            ..Allocation::clone(&self.alloc(id))
        };
        self.ok(Operation::UpdateAllocsFromClient {
            allocs: vec![service_events],
            evals: Vec::new(),
        })
    }

    /// Returns the registration IDs of the service `api`.
    fn listed(&self) -> Vec<String> {
        let allocs = self.state.allocs_by_service(&ServiceKey::new("default", "api"));
        allocs.flat_map(|alloc| alloc.service_registrations()).map(|service| service.id).collect()
    }
}

fn running() -> Harness {
    let mut harness = Harness::new();
    harness.ok(Operation::RegisterNode(Box::new(node("n"))));
    harness.register(job("web"));
    harness.place("web", "n", &["a"]);
    harness
}

/// Returns the type and key of each service event.
fn service_events(applied: &Applied) -> Vec<(&'static str, String)> {
    let services = applied.events.iter().filter(|event| event.topic() == "Service");
    services.map(|event| (event.kind, event.key().to_owned())).collect()
}

#[test]
fn stopping_an_alloc_deregisters_its_services_atomically() {
    let mut harness = running();
    let applied = harness.report_services("a", vec![registration("s")]);
    assert_eq!(service_events(&applied), [("ServiceRegistration", "s".to_owned())]);
    assert_eq!(harness.listed(), ["s"]);
    let (job, alloc) = (harness.job("web"), harness.alloc("a"));
    let applied = harness.ok(plan(&job, "n", Vec::new(), vec![stopped(&alloc)]));
    assert_eq!(service_events(&applied), [("ServiceDeregistration", "s".to_owned())]);
    assert!(harness.listed().is_empty());
    // A client update sent before the node saw the stop has no effect.
    harness.report_services("a", vec![registration("s")]);
    assert!(harness.listed().is_empty());
}

#[test]
fn unchanged_registration_keeps_its_index() {
    let mut harness = running();
    harness.report_services("a", vec![registration("s")]);
    let created = harness.index();
    let applied = harness.report_services("a", vec![registration("s")]);
    assert!(service_events(&applied).is_empty());
    assert_eq!(harness.state.table_index(Table::Services), created);
    let failing = Registration { status: CheckStatus::Failure, ..registration("s") };
    let applied = harness.report_services("a", vec![failing]);
    assert!(applied.changes.iter().any(|change| change.row == RowKey::Service("s".into())));
    let service = &harness.alloc("a").services[0];
    assert_eq!((service.create_index, service.modify_index), (created, harness.index()));
}

#[test]
fn deleted_registration_stays_deleted_until_registered_again() {
    let mut harness = running();
    harness.report_services("a", vec![registration("s"), registration("t")]);
    let delete = || Operation::DeleteService { alloc: "a".into(), id: "s".into() };
    harness.ok(delete());
    assert_eq!(
        harness.rejected(delete()),
        ApplyError::NotFound("service registration not found".into())
    );
    harness.report_services("a", vec![registration("s"), registration("t")]);
    assert_eq!(harness.listed(), ["t"]);
    harness.report_services("a", vec![registration("t")]);
    harness.report_services("a", vec![registration("s"), registration("t")]);
    assert_eq!(harness.listed(), ["s", "t"]);
    assert_eq!(harness.alloc("a").node_id, NodeId::from("n"));
}
