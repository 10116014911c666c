//! The Raft state machine: applies committed entries and publishes the resulting state.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::{Stream, StreamExt as _};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use stead_state::disk::Loaded;
use stead_state::{State, Watch};
use stead_sys::tasks::after_the_ready;

use super::apply::{Answers, Effects};
use super::batch::{Batch, Work};
use super::format::{PlacedCircle, Position};
use super::state_writer::{APPLIED, Facts, Keeper, MEMBERSHIP};
use super::types::{LogId, Snapshot, SnapshotMeta, StoredMembership, Types};

/// Maximum entries applied before the state is published.
const TOGETHER: usize = 256;

/// The replicated state, with its log position, its watch and its disk writer.
#[derive(Debug)]
pub(crate) struct Machine {
    state: State,
    place: Arc<Mutex<Place>>,
    watch: Watch,
    keeper: Option<Keeper>,
}

/// A published state and its log position.
#[derive(Debug, Clone, Default)]
struct Place {
    applied: Option<LogId>,
    membership: Arc<StoredMembership>,
    /// The state as of `applied`.
    state: Arc<State>,
    /// Whether a snapshot was built, installed or loaded from disk.
    has_snapshot: bool,
}

impl Place {
    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: (*self.membership).clone() }
    }

    fn facts(&self) -> Facts {
        Facts { applied: self.applied, membership: Arc::clone(&self.membership) }
    }
}

fn lock(place: &Mutex<Place>) -> MutexGuard<'_, Place> {
    place.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Machine {
    /// Returns an empty state machine that is not persisted.
    pub(crate) fn in_memory(watch: Watch) -> Self {
        let place = Place { state: watch.state(), ..Place::default() };
        Self { state: State::new(), place: Arc::new(Mutex::new(place)), watch, keeper: None }
    }

    /// Returns a state machine for the state loaded from disk.
    pub(crate) fn loaded(
        loaded: Loaded,
        keeper: Keeper,
        watch: Watch,
    ) -> Result<Self, serde_json::Error> {
        let fact = |key: &str| loaded.meta.get(key).map_or("null", String::as_str);
        let applied: Option<Position> = serde_json::from_str(fact(APPLIED))?;
        let membership: Option<PlacedCircle> = serde_json::from_str(fact(MEMBERSHIP))?;
        let place = Place {
            applied: applied.map(LogId::from),
            membership: Arc::new(membership.unwrap_or_default().into()),
            state: watch.state(),
            has_snapshot: applied.is_some(),
        };
        Ok(Self {
            state: loaded.state,
            place: Arc::new(Mutex::new(place)),
            watch,
            keeper: Some(keeper),
        })
    }

    /// Applies a batch, or adopts its speculative result. In that case the replaced state is stored
    /// in `outdated` for the caller to free.
    fn carry_out(
        &mut self,
        batch: &Batch,
        done: &mut Effects,
        outdated: &mut Option<Arc<State>>,
    ) -> io::Result<Answers> {
        match batch.take(|ahead| ahead.holds(&lock(&self.place).state, done))? {
            Work::Due(commands) => Ok(done.apply(&mut self.state, commands)),
            Work::Ahead(ahead) => {
                (self.state, *done, *outdated) = (ahead.state, ahead.effects, Some(ahead.base));
                Ok(ahead.answers)
            }
        }
    }

    /// Publishes the applied state. Runs before the proposers receive their replies.
    fn publish(&self, applied: Option<LogId>, membership: Option<StoredMembership>, done: Effects) {
        let state = Arc::new(self.state.clone());
        let facts = {
            let mut place = lock(&self.place);
            place.applied = applied.or(place.applied);
            if let Some(membership) = membership {
                place.membership = Arc::new(membership);
            }
            place.state = Arc::clone(&state);
            place.facts()
        };
        if let Some(keeper) = &self.keeper {
            if done.is_replaced {
                keeper.note_whole(Arc::clone(&state), facts);
            } else {
                let rows = done.changes.iter().map(|change| change.row.clone());
                keeper.note(Arc::clone(&state), rows, facts);
            }
        }
        if done.is_replaced {
            self.watch.replace(Arc::clone(&state));
        }
        self.watch.publish(state, &done.changes, done.batches);
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = Arc<State>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let place = lock(&self.place);
        Ok((place.applied, (*place.membership).clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.ready_chunks(TOGETHER);
        while let Some(chunk) = entries.next().await {
            let mut done = Effects::default();
            let mut answered: Vec<(ApplyResponder<Types>, Answers)> = Vec::new();
            let (mut last, mut membership, mut outdated) = (None, None, None);
            for entry in chunk {
                let (entry, responder) = entry?;
                last = Some(entry.log_id);
                let answers = match entry.payload {
                    EntryPayload::Blank => Answers::default(),
                    EntryPayload::Normal(batch) => {
                        self.carry_out(&batch, &mut done, &mut outdated)?
                    }
                    EntryPayload::Membership(circle) => {
                        membership = Some(StoredMembership::new(last, circle));
                        Answers::default()
                    }
                };
                answered.extend(responder.map(|responder| (responder, answers)));
            }
            self.publish(last, membership, done);
            for (responder, answers) in answered {
                responder.send(answers);
            }
            if let Some(outdated) = outdated {
                // Let a single writer receive its reply before the old state is freed.
                after_the_ready().await;
                drop(outdated);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let place = lock(&self.place).clone();
        Builder { taken: place, place: Arc::clone(&self.place), keeper: self.keeper.clone() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Arc<State>,
    ) -> Result<(), io::Error> {
        self.state = State::clone(&snapshot);
        let facts = {
            let mut place = lock(&self.place);
            *place = Place {
                applied: meta.last_log_id,
                membership: Arc::new(meta.last_membership.clone()),
                state: Arc::clone(&snapshot),
                has_snapshot: true,
            };
            place.facts()
        };
        if let Some(keeper) = &self.keeper {
            keeper.note_whole(Arc::clone(&snapshot), facts);
            // openraft purges the log up to the snapshot, so the state must be durable.
            keeper.sync().await?;
        }
        self.watch.replace(snapshot);
        Ok(())
    }

    /// Returns the latest state, which is at least as new as the last snapshot built. A snapshot is
    /// only a pointer to a state.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let place = lock(&self.place);
        Ok(place
            .has_snapshot
            .then(|| Snapshot { meta: place.meta(), snapshot: Arc::clone(&place.state) }))
    }
}

/// Builds a snapshot by syncing the state to disk, after which the log can be purged.
#[derive(Debug)]
pub(crate) struct Builder {
    taken: Place,
    place: Arc<Mutex<Place>>,
    keeper: Option<Keeper>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = Arc<State>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        if let Some(keeper) = &self.keeper {
            keeper.sync().await?;
        }
        lock(&self.place).has_snapshot = true;
        Ok(Snapshot { meta: self.taken.meta(), snapshot: Arc::clone(&self.taken.state) })
    }
}

#[cfg(test)]
mod tests {
    use stead_model::{Timestamp, sparse_json};
    use stead_state::{Command, Intent};

    use super::*;
    use crate::types::Entry;

    /// Returns a batch that sets the cluster ID, applied speculatively to the published state. Only
    /// the first ID takes effect.
    fn naming(name: &str, watch: &Watch) -> Batch {
        let command = Command { time: Timestamp(1), intent: Intent::SetClusterId(name.into()) };
        let text = sparse_json::text(&command).unwrap();
        let batch = Batch::new(vec![command], &[text]);
        batch.speculate(watch.state());
        batch
    }

    async fn commit(machine: &mut Machine, batches: &[Batch]) {
        let log_id = Position { term: 1, node: 1, index: 1 }.into();
        let entry = |batch: &Batch| Entry { log_id, payload: EntryPayload::Normal(batch.clone()) };
        let entries: Vec<_> = batches.iter().map(|batch| Ok((entry(batch), None))).collect();
        machine.apply(futures::stream::iter(entries)).await.unwrap();
    }

    fn seen(watch: &Watch) -> (u64, Option<String>) {
        (watch.state().index(), watch.state().cluster_id().map(ToString::to_string))
    }

    #[tokio::test]
    async fn a_speculation_that_is_overtaken_is_applied_anew() {
        for together in [1, 2] {
            let watch = Watch::new(Arc::default());
            let mut machine = Machine::in_memory(watch.clone());
            let batches = [naming("first", &watch), naming("second", &watch)];
            assert_eq!(seen(&watch), (0, None), "nothing is committed yet");
            for chunk in batches.chunks(together) {
                commit(&mut machine, chunk).await;
            }
            assert_eq!(seen(&watch), (2, Some("first".to_owned())), "{together} at a time");
        }
    }

    #[tokio::test]
    async fn a_speculation_does_not_undo_a_snapshot_that_came_meanwhile() {
        let (here, there) = (Watch::new(Arc::default()), Watch::new(Arc::default()));
        commit(&mut Machine::in_memory(there.clone()), &[naming("theirs", &there)]).await;
        let mut machine = Machine::in_memory(here.clone());
        let batch = naming("ours", &here);
        machine.install_snapshot(&Place::default().meta(), there.state()).await.unwrap();
        commit(&mut machine, &[batch]).await;
        assert_eq!(seen(&here), (2, Some("theirs".to_owned())));
    }

    #[test]
    fn a_batch_without_a_text_keeps_its_commands() {
        let batch = Batch::new(vec![Command { time: Timestamp(1), intent: Intent::Noop }], &[]);
        batch.speculate(Arc::default());
        assert!(matches!(batch.take(|_| false), Ok(Work::Due(commands)) if commands.len() == 1));
    }

    #[test]
    fn a_speculation_holds_only_for_its_own_snapshot() {
        let watch = Watch::new(Arc::default());
        let after = |state: Arc<State>| {
            naming("any", &watch).take(|ahead| ahead.holds(&state, &Effects::default())).unwrap()
        };
        assert!(matches!(after(watch.state()), Work::Ahead(_)));
        assert!(matches!(after(Arc::default()), Work::Due(commands) if commands.len() == 1));
    }
}
