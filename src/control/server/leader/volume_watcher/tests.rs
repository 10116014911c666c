//! Runs the watcher's core against a simulated provider, with failing calls, lost responses, leader
//! changes and lost nodes.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use stead_model::DesiredStatus;
use stead_model::csi::{AccessMode, AttachmentMode};
use stead_scheduler::rng::Rng;

use super::*;

const NODES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug)]
struct World {
    rng: Rng,
    volume: Volume,
    nodes: BTreeMap<NodeId, NodeStatus>,
    allocs: BTreeMap<AllocId, Arc<Allocation>>,
    /// The nodes to which the provider has attached the volume.
    attached: BTreeSet<NodeId>,
    /// The allocations that have the volume mounted on a node that is up.
    mounted: BTreeMap<AllocId, Claim>,
    running_steps: Vec<Step>,
    grants: usize,
}

/// The part of a [`World`] that the core reads.
struct Cluster(BTreeMap<NodeId, NodeStatus>, BTreeMap<AllocId, Arc<Allocation>>);

impl View for Cluster {
    fn allocation(&self, id: &AllocId) -> Option<Arc<Allocation>> {
        self.1.get(id).cloned()
    }

    fn live_on(&self, node: &NodeId) -> Vec<Arc<Allocation>> {
        self.1.values().filter(|one| one.node_id == *node && !one.is_terminal()).cloned().collect()
    }

    fn status(&self, node: &NodeId) -> Option<NodeStatus> {
        self.0.get(node).copied()
    }

    fn node_info(&self, node: &NodeId, _: &str) -> Option<NodeInfo> {
        Some(NodeInfo { id: format!("host-{node}"), ..NodeInfo::default() })
    }
}

fn is_controller_call(step: &Step) -> bool {
    matches!(step, Step::Attach(_) | Step::Detach(_))
}

impl World {
    fn new(seed: u64) -> Self {
        let capability = Capability {
            access_mode: AccessMode::MultiNodeMultiWriter,
            attachment_mode: AttachmentMode::FileSystem,
        };
        let volume = Volume {
            id: "data".to_owned(),
            requested_capabilities: vec![capability],
            controller_required: true,
            ..Volume::default()
        };
        Self {
            rng: Rng::new(seed),
            volume,
            nodes: NODES.into_iter().map(|id| (id.into(), NodeStatus::Ready)).collect(),
            allocs: BTreeMap::new(),
            attached: BTreeSet::new(),
            mounted: BTreeMap::new(),
            running_steps: Vec::new(),
            grants: 0,
        }
    }

    fn view(&self) -> Cluster {
        Cluster(self.nodes.clone(), self.allocs.clone())
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> Option<T> {
        let count = u32::try_from(all.len()).ok().filter(|count| *count > 0)?;
        all.get(self.rng.below(count) as usize).cloned()
    }

    fn place(&mut self, node: &str, mode: AccessMode, read_only: bool) -> AllocId {
        let request = json!({
            "Type": "csi", "Source": "data", "ReadOnly": read_only,
            "AccessMode": mode, "AttachmentMode": "file-system",
        });
        let job = json!({"TaskGroups": [{"Volumes": {"v": request}}]});
        let alloc = json!({"ID": self.rng.uuid(), "NodeID": node, "Job": job});
        let alloc: Allocation = serde_json::from_value(alloc).expect("an allocation");
        let id = alloc.id.clone();
        self.allocs.insert(id.clone(), Arc::new(alloc));
        id
    }

    fn set_status(&mut self, id: &AllocId, status: ClientStatus) {
        if let Some(alloc) = self.allocs.get_mut(id) {
            Arc::make_mut(alloc).client_status = status;
        }
    }

    fn claim_at(&mut self, id: &AllocId, now: Timestamp) -> Decision {
        let alloc = Arc::clone(&self.allocs[id]);
        let (_, usage) = requested_volumes(&alloc).next().expect("a request");
        let wanted = Claim {
            node_id: alloc.node_id.clone(),
            capability: usage.capability,
            read_only: usage.read_only,
            claim_time: now,
            ..Claim::default()
        };
        let view = self.view();
        let decision = claim(&mut self.volume, id, &wanted, &view);
        if decision == Decision::Granted {
            self.grants += usize::from(self.mounted.insert(id.clone(), wanted).is_none());
            self.set_status(id, ClientStatus::Running);
        }
        decision
    }

    /// Ends an allocation. After a crash, its node neither unmounts nor releases the volume.
    fn stop(&mut self, alloc: &Allocation, has_crashed: bool) {
        if !has_crashed {
            self.mounted.remove(&alloc.id);
            let view = self.view();
            release(&mut self.volume, &alloc.id, &alloc.node_id, &view);
        }
        self.set_status(&alloc.id, ClientStatus::Complete);
    }

    fn lose(&mut self, node: &NodeId) {
        self.nodes.insert(node.clone(), NodeStatus::Down);
        self.mounted.retain(|_, claim| claim.node_id != *node);
        for alloc in self.allocs.values_mut().filter(|alloc| alloc.node_id == *node) {
            let alloc = Arc::make_mut(alloc);
            (alloc.desired_status, alloc.client_status) = (DesiredStatus::Stop, ClientStatus::Lost);
        }
    }

    fn start_step(&mut self) {
        let is_locked = self.running_steps.iter().any(is_controller_call);
        let mut due = steps(&self.volume, &self.view());
        due.retain(|step| {
            !(self.running_steps.contains(step) || is_locked && is_controller_call(step))
        });
        let step = self.pick(&due);
        self.running_steps.extend(step);
    }

    fn take_effect(&mut self, step: &Step) {
        match step {
            Step::Attach(node) => drop(self.attached.insert(node.clone())),
            Step::Detach(node) => drop(self.attached.remove(node)),
            Step::Unpublish(alloc) => drop(self.mounted.remove(alloc)),
            Step::Abandon(_) | Step::BeginDetach(_) | Step::Expand(..) | Step::CancelDelete => {}
        }
    }

    fn succeed(&mut self, step: &Step) {
        self.take_effect(step);
        let view = self.view();
        complete(&mut self.volume, step, &Completion::Published(Properties::new()), &view);
    }

    fn finish_step(&mut self) {
        let Some(step) = self.pick(&self.running_steps.clone()) else { return };
        self.running_steps.retain(|other| *other != step);
        match self.rng.below(6) {
            0 => fail(&mut self.volume, &step, "refused"),
            // The response is lost, or the leader is.
            1 => self.take_effect(&step),
            _ => self.succeed(&step),
        }
    }

    fn random_event(&mut self, modes: &[AccessMode]) {
        let node = NodeId::from(self.pick(&NODES).unwrap_or_default());
        let live: Vec<_> = self.allocs.values().filter(|one| !one.is_terminal()).cloned().collect();
        match (self.rng.below(40), self.pick(&live)) {
            (0..=2, _) if live.len() < 4 && self.nodes[&node] == NodeStatus::Ready => {
                let mode = self.pick(modes).unwrap_or_default();
                let read_only = !mode.is_writable() || self.rng.below(3) == 0;
                self.place(node.as_str(), mode, read_only);
            }
            (3..=14, Some(alloc)) => drop(self.claim_at(&alloc.id, Timestamp(1))),
            (kind @ 15..=16, Some(alloc)) => self.stop(&alloc, kind == 15),
            (17, _) => self.allocs.retain(|_, alloc| !alloc.is_client_terminal()),
            (18, _) => self.lose(&node),
            (19..=21, _) => drop(self.nodes.insert(node, NodeStatus::Ready)),
            (22..=30, _) => self.start_step(),
            _ => self.finish_step(),
        }
    }

    /// Runs every step to success until none is left.
    fn settle(&mut self) {
        for step in std::mem::take(&mut self.running_steps) {
            self.succeed(&step);
        }
        for _ in 0..100 {
            let Some(step) = steps(&self.volume, &self.view()).pop() else { return };
            self.succeed(&step);
            self.check();
        }
        panic!("the steps do not end: {self:#?}");
    }

    fn check(&self) {
        for node in &self.attached {
            let own = self.volume.attachments.get(node);
            assert!(own.is_some(), "an attachment has leaked: {self:#?}");
            let is_shared = own.is_some_and(|own| own.capability.access_mode.is_multi_node());
            assert!(is_shared || self.attached.len() == 1, "attached twice: {self:#?}");
        }
        for (id, claim) in &self.mounted {
            assert!(self.attached.contains(&claim.node_id), "detached while in use: {self:#?}");
            let mut others = self.mounted.iter().filter(|(other, _)| *other != id);
            let conflicts = others.any(|(_, other)| other.usage().conflicts_with(claim.usage()));
            assert!(!conflicts, "conflicting users: {self:#?}");
        }
    }

    /// Gives every waiting allocation its turn, and stops it.
    fn run_to_end(&mut self) {
        loop {
            let live: Vec<_> =
                self.allocs.values().filter(|one| !one.is_terminal()).cloned().collect();
            for _ in 0..2 {
                self.settle();
                for alloc in &live {
                    self.claim_at(&alloc.id, Timestamp(1));
                    self.check();
                }
            }
            if live.is_empty() {
                return;
            }
            let served = live.iter().find(|alloc| self.mounted.contains_key(&alloc.id));
            let Some(served) = served else { panic!("all allocations wait: {self:#?}") };
            self.stop(served, false);
        }
    }
}

#[test]
fn no_sequence_of_failures_breaks_an_access_mode_or_leaks_a_claim() {
    let mut grants = 0;
    for seed in 0..300_u64 {
        let modes: &[AccessMode] = match seed % 3 {
            0 => &[AccessMode::SingleNodeWriter],
            1 => &[AccessMode::MultiNodeSingleWriter, AccessMode::MultiNodeReaderOnly],
            _ => &AccessMode::ALL,
        };
        let mut world = World::new(seed);
        for _ in 0..400 {
            world.random_event(modes);
            world.check();
        }
        grants += world.grants;
        world.run_to_end();
        assert!(!world.volume.is_in_use() && world.attached.is_empty(), "seed {seed}: {world:#?}");
    }
    assert!(grants > 300, "only {grants} claims were granted");
}

/// Returns a world in which one allocation on node `a` has the volume mounted.
fn with_writer(mode: AccessMode) -> (World, AllocId) {
    let mut world = World::new(1);
    let id = world.place("a", mode, false);
    world.claim_at(&id, Timestamp(1));
    world.settle();
    assert_eq!(world.claim_at(&id, Timestamp(1)), Decision::Granted);
    (world, id)
}

#[test]
fn a_writer_waits_until_the_lost_one_is_detached() {
    for mode in [AccessMode::SingleNodeWriter, AccessMode::MultiNodeSingleWriter] {
        let (mut world, old) = with_writer(mode);
        world.lose(&"a".into());
        let new = world.place("b", mode, false);
        world.succeed(&Step::Abandon(old));
        fail(&mut world.volume, &Step::Detach("a".into()), "locked");
        let reason =
            "the volume is not yet detached from node a: failed to detach the volume: locked";
        assert_eq!(world.claim_at(&new, Timestamp(1)), Decision::Waiting(reason.to_owned()));
    }
}

#[test]
fn a_disconnected_node_keeps_its_claim() {
    let (mut world, id) = with_writer(AccessMode::SingleNodeWriter);
    world.nodes.insert("a".into(), NodeStatus::Disconnected);
    world.set_status(&id, ClientStatus::Unknown);
    assert_eq!(steps(&world.volume, &world.view()), []);
}

#[test]
fn an_allocation_fails_once_attaching_has_failed_for_too_long() {
    let mut world = World::new(1);
    let (id, start) = (world.place("a", AccessMode::SingleNodeWriter, false), Timestamp(1));
    world.claim_at(&id, start);
    fail(&mut world.volume, &Step::Attach("a".into()), "quota");
    let (cause, end) =
        ("failed to attach the volume: quota".to_owned(), start.plus(ATTACH_DEADLINE));
    assert_eq!(world.claim_at(&id, end), Decision::Waiting(cause.clone()));
    assert_eq!(world.claim_at(&id, end.plus(Nanos(1))), Decision::Refused(cause));
}

#[test]
fn a_host_with_a_new_node_id_keeps_its_attachment() {
    let (mut world, _) = with_writer(AccessMode::MultiNodeMultiWriter);
    let old = Attachment {
        state: AttachmentState::Detaching,
        external_node_id: "host-a".to_owned(),
        ..Attachment::default()
    };
    world.volume.attachments.insert("old".into(), old);
    assert!(is_shared_attachment(&world.volume, &"old".into()));
    assert!(!is_shared_attachment(&world.volume, &"a".into()));
}
