//! The Raft state machine: applies committed entries and publishes the resulting state.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::{Stream, StreamExt as _};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use stead_state::disk::Loaded;
use stead_state::{State, Watch};
use stead_sys::tasks::yield_to_ready;

use super::apply::{BatchReplies, StateDelta};
use super::batch::{Batch, BatchWork};
use super::format::{MembershipRecord, StoredLogId};
use super::state_writer::{APPLIED, AppliedMeta, MEMBERSHIP, StateWriter};
use super::types::{LogId, Snapshot, SnapshotMeta, StoredMembership, Types};

/// Maximum entries applied before the state is published.
const MAX_APPLY_BATCH: usize = 256;

/// The replicated state, with its log position, its watch and its disk writer.
#[derive(Debug)]
pub(crate) struct StateMachine {
    state: State,
    published: Arc<Mutex<AppliedState>>,
    watch: Watch,
    state_writer: Option<StateWriter>,
}

/// A published state and its log position.
#[derive(Debug, Clone, Default)]
struct AppliedState {
    applied: Option<LogId>,
    membership: Arc<StoredMembership>,
    /// The state as of `applied`.
    state: Arc<State>,
    /// Whether a snapshot was built, installed or loaded from disk.
    has_snapshot: bool,
}

impl AppliedState {
    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: (*self.membership).clone() }
    }

    fn applied_meta(&self) -> AppliedMeta {
        AppliedMeta { applied: self.applied, membership: Arc::clone(&self.membership) }
    }
}

fn lock(published: &Mutex<AppliedState>) -> MutexGuard<'_, AppliedState> {
    published.lock().unwrap_or_else(PoisonError::into_inner)
}

impl StateMachine {
    /// Returns an empty state machine that is not persisted.
    pub(crate) fn in_memory(watch: Watch) -> Self {
        let published = AppliedState { state: watch.state(), ..AppliedState::default() };
        Self {
            state: State::new(),
            published: Arc::new(Mutex::new(published)),
            watch,
            state_writer: None,
        }
    }

    /// Returns a state machine for the state loaded from disk.
    pub(crate) fn loaded(
        loaded: Loaded,
        state_writer: StateWriter,
        watch: Watch,
    ) -> Result<Self, serde_json::Error> {
        let stored = |key: &str| loaded.meta.get(key).map_or("null", String::as_str);
        let applied: Option<StoredLogId> = stead_sys::json::from_str(stored(APPLIED))?;
        let membership: Option<MembershipRecord> = stead_sys::json::from_str(stored(MEMBERSHIP))?;
        let published = AppliedState {
            applied: applied.map(LogId::from),
            membership: Arc::new(membership.unwrap_or_default().into()),
            state: watch.state(),
            has_snapshot: applied.is_some(),
        };
        Ok(Self {
            state: loaded.state,
            published: Arc::new(Mutex::new(published)),
            watch,
            state_writer: Some(state_writer),
        })
    }

    /// Applies a batch, or adopts its speculative result. In that case the replaced state is stored
    /// in `outdated` for the caller to free.
    fn apply_batch(
        &mut self,
        batch: &Batch,
        delta: &mut StateDelta,
        outdated: &mut Option<Arc<State>>,
    ) -> io::Result<BatchReplies> {
        let _timer = stead_sys::metrics::Timer::start("nomad.raft.fsm.apply");
        match batch.take(|speculation| speculation.is_valid(&lock(&self.published).state, delta))? {
            BatchWork::Pending(commands) => Ok(delta.apply(&mut self.state, commands)),
            BatchWork::Speculated(speculation) => {
                (self.state, *delta, *outdated) =
                    (speculation.state, speculation.delta, Some(speculation.base));
                Ok(speculation.replies)
            }
        }
    }

    /// Publishes the applied state. Runs before the proposers receive their replies.
    fn publish(
        &self,
        applied: Option<LogId>,
        membership: Option<StoredMembership>,
        delta: StateDelta,
    ) {
        let state = Arc::new(self.state.clone());
        let applied_meta = {
            let mut published = lock(&self.published);
            published.applied = applied.or(published.applied);
            if let Some(membership) = membership {
                published.membership = Arc::new(membership);
            }
            published.state = Arc::clone(&state);
            published.applied_meta()
        };
        if let Some(state_writer) = &self.state_writer {
            if delta.is_replaced {
                state_writer.queue_all(Arc::clone(&state), applied_meta);
            } else {
                let rows = delta.changes.iter().map(|change| change.row.clone());
                state_writer.queue_rows(Arc::clone(&state), rows, applied_meta);
            }
        }
        if delta.is_replaced {
            self.watch.replace(Arc::clone(&state));
        }
        self.watch.publish(state, &delta.changes, delta.batches);
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = Arc<State>;
    type SnapshotBuilder = StateSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let published = lock(&self.published);
        Ok((published.applied, (*published.membership).clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.ready_chunks(MAX_APPLY_BATCH);
        while let Some(chunk) = entries.next().await {
            let mut delta = StateDelta::default();
            let mut responses: Vec<(ApplyResponder<Types>, BatchReplies)> = Vec::new();
            let (mut last, mut membership, mut outdated) = (None, None, None);
            for entry in chunk {
                let (entry, responder) = entry?;
                last = Some(entry.log_id);
                let replies = match entry.payload {
                    EntryPayload::Blank => BatchReplies::default(),
                    EntryPayload::Normal(batch) => {
                        self.apply_batch(&batch, &mut delta, &mut outdated)?
                    }
                    EntryPayload::Membership(config) => {
                        membership = Some(StoredMembership::new(last, config));
                        BatchReplies::default()
                    }
                };
                responses.extend(responder.map(|responder| (responder, replies)));
            }
            self.publish(last, membership, delta);
            for (responder, replies) in responses {
                responder.send(replies);
            }
            if let Some(outdated) = outdated {
                // Let a single writer receive its reply before the old state is freed.
                yield_to_ready().await;
                drop(outdated);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> StateSnapshotBuilder {
        let published = lock(&self.published).clone();
        StateSnapshotBuilder {
            taken: published,
            published: Arc::clone(&self.published),
            state_writer: self.state_writer.clone(),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Arc<State>,
    ) -> Result<(), io::Error> {
        self.state = State::clone(&snapshot);
        let applied_meta = {
            let mut published = lock(&self.published);
            *published = AppliedState {
                applied: meta.last_log_id,
                membership: Arc::new(meta.last_membership.clone()),
                state: Arc::clone(&snapshot),
                has_snapshot: true,
            };
            published.applied_meta()
        };
        if let Some(state_writer) = &self.state_writer {
            state_writer.queue_all(Arc::clone(&snapshot), applied_meta);
            // openraft purges the log up to the snapshot, so the state must be durable.
            state_writer.sync().await?;
        }
        self.watch.replace(snapshot);
        Ok(())
    }

    /// Returns the latest state, which is at least as new as the last snapshot built. A snapshot is
    /// only a pointer to a state.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let published = lock(&self.published);
        Ok(published
            .has_snapshot
            .then(|| Snapshot { meta: published.meta(), snapshot: Arc::clone(&published.state) }))
    }
}

/// Builds a snapshot by syncing the state to disk, after which the log can be purged.
#[derive(Debug)]
pub(crate) struct StateSnapshotBuilder {
    taken: AppliedState,
    published: Arc<Mutex<AppliedState>>,
    state_writer: Option<StateWriter>,
}

impl RaftSnapshotBuilder<Types> for StateSnapshotBuilder {
    type SnapshotData = Arc<State>;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        if let Some(state_writer) = &self.state_writer {
            state_writer.sync().await?;
        }
        lock(&self.published).has_snapshot = true;
        Ok(Snapshot { meta: self.taken.meta(), snapshot: Arc::clone(&self.taken.state) })
    }
}

#[cfg(test)]
mod tests {
    use stead_model::{Timestamp, sparse_json};
    use stead_state::{Command, Operation};

    use super::*;
    use crate::types::Entry;

    /// Returns a batch that sets the cluster ID, applied speculatively to the published state. Only
    /// the first ID takes effect.
    fn set_cluster_id(name: &str, watch: &Watch) -> Batch {
        let command = Command { time: Timestamp(1), intent: Operation::SetClusterId(name.into()) };
        let text = sparse_json::text(&command).unwrap();
        let batch = Batch::new(vec![command], &[text]);
        batch.speculate(watch.state());
        batch
    }

    async fn commit(machine: &mut StateMachine, batches: &[Batch]) {
        let log_id = StoredLogId { term: 1, node: 1, index: 1 }.into();
        let entry = |batch: &Batch| Entry { log_id, payload: EntryPayload::Normal(batch.clone()) };
        let entries: Vec<_> = batches.iter().map(|batch| Ok((entry(batch), None))).collect();
        machine.apply(futures::stream::iter(entries)).await.unwrap();
    }

    fn seen(watch: &Watch) -> (u64, Option<String>) {
        (watch.state().index(), watch.state().cluster_id().map(ToString::to_string))
    }

    #[tokio::test]
    async fn stale_speculation_is_reapplied() {
        for together in [1, 2] {
            let watch = Watch::new(Arc::default());
            let mut machine = StateMachine::in_memory(watch.clone());
            let batches = [set_cluster_id("first", &watch), set_cluster_id("second", &watch)];
            assert_eq!(seen(&watch), (0, None), "nothing is committed yet");
            for chunk in batches.chunks(together) {
                commit(&mut machine, chunk).await;
            }
            assert_eq!(seen(&watch), (2, Some("first".to_owned())), "{together} at a time");
        }
    }

    #[tokio::test]
    async fn speculation_does_not_overwrite_an_installed_snapshot() {
        let (here, there) = (Watch::new(Arc::default()), Watch::new(Arc::default()));
        commit(&mut StateMachine::in_memory(there.clone()), &[set_cluster_id("theirs", &there)])
            .await;
        let mut machine = StateMachine::in_memory(here.clone());
        let batch = set_cluster_id("ours", &here);
        machine.install_snapshot(&AppliedState::default().meta(), there.state()).await.unwrap();
        commit(&mut machine, &[batch]).await;
        assert_eq!(seen(&here), (2, Some("theirs".to_owned())));
    }

    #[test]
    fn batch_without_json_is_not_speculated() {
        let batch = Batch::new(vec![Command { time: Timestamp(1), intent: Operation::Noop }], &[]);
        batch.speculate(Arc::default());
        assert!(
            matches!(batch.take(|_| false), Ok(BatchWork::Pending(commands)) if commands.len() == 1)
        );
    }

    #[test]
    fn speculation_is_valid_only_for_its_base_state() {
        let watch = Watch::new(Arc::default());
        let after = |state: Arc<State>| {
            set_cluster_id("any", &watch)
                .take(|speculation| speculation.is_valid(&state, &StateDelta::default()))
                .unwrap()
        };
        assert!(matches!(after(watch.state()), BatchWork::Speculated(_)));
        assert!(
            matches!(after(Arc::default()), BatchWork::Pending(commands) if commands.len() == 1)
        );
    }
}
