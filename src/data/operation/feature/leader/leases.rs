//! Acquires, extends and releases leases. `stead_server::lease` enforces them.

use std::time::Duration;

use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_state::records::RECORD_TOPIC;
use stead_state::{State, Table, Topic};
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use tokio::sync::MutexGuard;

use super::holds;
use crate::Lease;
use crate::feature::Engine;
use crate::health::VERDICT_TIME;
use crate::machine::{Admission, admission, urgent_admission};

/// Time for the features of a new leader to resume their operations.
const RESUME_TIME: Duration = Duration::from_mins(2);

impl Engine {
    /// Releases the leases from before this term that no operation resumes. A leader of an earlier
    /// release ends an operation, but leaves its lease. The jobs that it is known to hold stay stopped, because the state of
    /// their data is unknown. Never returns.
    pub(in crate::feature) async fn release_orphans(&self, store: &Store) {
        let mut ids = store.0.state().invalid_records::<Lease>("");
        ids.extend(Lease::all(&store.0.state()).into_iter().map(|lease| lease.id));
        let mut running = self.running.subscribe();
        for id in ids {
            let resumed = async { drop(running.wait_for(|all| all.contains_key(&id)).await) };
            if tokio::time::timeout(RESUME_TIME, resumed).await.is_err()
                && let Err(error) = self.release(&Store(store.0.for_holder(&id)), &id, true).await
            {
                tracing::warn!(%id, %error, "failed to release a lease without an operation");
            }
        }
        std::future::pending::<()>().await;
    }

    /// Waits until every running operation has finished or is stuck, and delays new ones until the
    /// guard is dropped. A backup reads the volumes meanwhile.
    pub async fn exclude(&self, store: &Store) -> MutexGuard<'_, ()> {
        let turn = self.turn.lock().await;
        // A cancelled acquisition may still be committed.
        store.0.await_commands().await;
        let changes = store.0.watch().wait_for(&[RECORD_TOPIC]);
        while admission(&Lease::all(&store.0.state()), &Lease::default()) == Admission::Wait {
            changes.changed().await;
        }
        self.overtaking.lock().await.clear();
        turn
    }

    /// Returns the leases of the urgent operations that have started in spite of [`Self::exclude`],
    /// including those that have finished. Only the holder of its guard may call this.
    pub async fn overtaking(&self) -> Vec<Lease> {
        self.overtaking.lock().await.values().cloned().collect()
    }

    pub(super) async fn acquire(&self, store: &Store, wanted: Lease) -> NodeApiResult<()> {
        let is_new = Lease::find(&store.0.state(), &wanted.id).is_none();
        let _turn = if is_new { Some(self.await_verdicts(store, &wanted).await?) } else { None };
        self.extend(store, wanted).await
    }

    /// Like [`Self::exclude`], and also waits for the verdict on a change. That has no lease meanwhile,
    /// and the `wanted` one would prevent its rollback. A lease without jobs may later get any.
    async fn await_verdicts(
        &self,
        store: &Store,
        wanted: &Lease,
    ) -> NodeApiResult<MutexGuard<'_, ()>> {
        let (features, mut deadline) = (self.features()?, None);
        let is_judged = |state: &State| {
            let mut keys = state
                .jobs()
                .map(|job| job.key())
                .filter(|it| wanted.jobs.is_empty() || wanted.jobs.contains(it));
            keys.any(|key| {
                Lease::of_job(state, &key).is_none()
                    && matches!(features.activity(store, &key), Ok(Some(_)))
            })
        };
        loop {
            let turn = self.exclude(store).await;
            let left = deadline
                .get_or_insert_with(|| clock::monotonic() + VERDICT_TIME)
                .saturating_duration_since(clock::monotonic());
            if left.is_zero() || !is_judged(&store.0.state()) {
                return Ok(turn);
            }
            drop(turn);
            store
                .wait_for(&[Topic::Table(Table::Variables)], left, |state| {
                    (!is_judged(state)).then_some(())
                })
                .await;
        }
    }

    /// Returns whether an urgent operation on the job would spoil a backup, or the verdict on a change.
    #[doc(hidden)]
    pub fn would_overtake(&self, store: &Store, key: &stead_model::JobKey) -> bool {
        let is_judged =
            self.features().is_ok_and(|it| matches!(it.activity(store, key), Ok(Some(_))));
        self.turn.try_lock().is_err()
            || (is_judged && Lease::of_job(&store.0.state(), key).is_none())
    }

    pub(super) async fn acquire_urgently(&self, store: &Store, wanted: Lease) -> NodeApiResult<()> {
        self.admit(&Store(store.0.urgent()), wanted.clone(), urgent_admission).await?;
        if self.turn.try_lock().is_err() {
            self.overtaking.lock().await.insert(wanted.id.clone(), wanted);
        }
        Ok(())
    }

    /// Adds to an operation's lease. Afterwards, no command that it forbids is in flight.
    pub async fn extend(&self, store: &Store, wanted: Lease) -> NodeApiResult<()> {
        self.admit(store, wanted, admission).await
    }

    async fn admit(
        &self,
        store: &Store,
        mut wanted: Lease,
        decide: fn(&[Lease], &Lease) -> Admission,
    ) -> NodeApiResult<()> {
        let _admitting = self.admitting.lock().await;
        // A cancelled acquisition may still be committed.
        store.0.await_commands().await;
        let leases = Lease::all(&store.0.state());
        match decide(&leases, &wanted) {
            Admission::Granted => {}
            Admission::Wait => return Err(fail(ErrorKind::Unavailable, "an operation is running")),
            Admission::Refused(text) => return Err(fail(ErrorKind::Conflict, text)),
        }
        let stored = leases.into_iter().find(|lease| lease.id == wanted.id);
        if let Some(stored) = stored.clone() {
            wanted.jobs.extend(stored.jobs);
            wanted.volumes.extend(stored.volumes);
            wanted.nodes.extend(stored.nodes);
            (wanted.is_stuck, wanted.holds) = (stored.is_stuck, stored.holds);
        }
        if stored.as_ref() != Some(&wanted) {
            put(store, &wanted).await?;
        }
        store.0.await_commands().await;
        Ok(())
    }

    /// Suppresses the alerts about the jobs of an operation until its lease is released.
    pub async fn mute(&self, lease: &Lease) {
        for key in &lease.jobs {
            self.alerts.mute_job(&key.namespace, &key.id).await;
        }
    }

    pub(super) async fn release(
        &self,
        store: &Store,
        id: &str,
        stays_stopped: bool,
    ) -> NodeApiResult<()> {
        let state = store.0.state();
        if Lease::find(&state, id).is_none() && state.check_records::<Lease>(id).is_ok() {
            return Ok(());
        }
        let lease = Lease::find(&state, id).unwrap_or_default();
        holds::end(store, &lease, stays_stopped).await?;
        for key in &lease.jobs {
            self.alerts.unmute_job(&key.namespace, &key.id).await;
        }
        Ok(store.0.release_lease(id).await?)
    }
}

pub(super) async fn mark(store: &Store, id: &str, is_stuck: bool) -> NodeApiResult<()> {
    let outdated = Lease::find(&store.0.state(), id).filter(|it| it.is_stuck != is_stuck);
    let Some(mut lease) = outdated else { return Ok(()) };
    lease.is_stuck = is_stuck;
    put(store, &lease).await
}

pub(super) async fn put(store: &Store, lease: &Lease) -> NodeApiResult<()> {
    Ok(store.0.put_record(&lease.id, lease, None).await.map(drop)?)
}
