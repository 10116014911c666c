//! Runs one worker per policy while this server leads.
//!
//! A worker is never cancelled because its policy changed. It finishes its evaluation, and then
//! reads the policy again or exits.

mod groups;
mod history;
pub(super) mod nodes;
mod sources;
pub(super) mod status;
mod worker;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use stead_feature::Store;
use stead_state::{Table, Topic};
use tokio::sync::watch;

use super::Autoscaler;
use super::policies::{Key, Policies};
use crate::policy::Policy;

/// Polling also notices a directory that is created, replaced or reached through a symlink.
const FILE_POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn run(autoscaler: &Arc<Autoscaler>, store: &Store) {
    autoscaler.reports().clear();
    let (sender, policies) = watch::channel(Arc::default());
    tokio::join!(
        autoscaler.nodes.resume(store),
        follow_policies(autoscaler, store, sender),
        supervise(autoscaler, store, policies),
    );
}

/// Publishes the policies after each change of the jobs' policies or of the files.
async fn follow_policies(
    autoscaler: &Autoscaler,
    store: &Store,
    sender: watch::Sender<Arc<Policies>>,
) {
    let settings = &autoscaler.settings;
    let jobs = store.0.watch().wait_for(&[Topic::Table(Table::ScalingPolicies)]);
    let mut files = autoscaler.files.load().await;
    while !sender.is_closed() {
        let policies = Arc::new(Policies::collect(&store.0.state(), &files, settings));
        let before = sender.send_replace(Arc::clone(&policies));
        for error in policies.errors.iter().filter(|error| !before.errors.contains(error)) {
            tracing::warn!(error, "ignoring an invalid scaling policy");
        }
        history::delete_unused(store, &policies).await;
        let changed_files = async {
            if settings.policy_dir.is_none() {
                pending::<()>().await;
            }
            loop {
                tokio::time::sleep(FILE_POLL_INTERVAL).await;
                let loaded = autoscaler.files.load().await;
                if !Arc::ptr_eq(&loaded, &files) {
                    return loaded;
                }
            }
        };
        let changed = tokio::select! {
            () = jobs.changed() => autoscaler.files.load().await,
            loaded = changed_files => loaded,
        };
        files = changed;
    }
}

async fn supervise(
    autoscaler: &Autoscaler,
    store: &Store,
    mut policies: watch::Receiver<Arc<Policies>>,
) {
    let mut senders: BTreeMap<Key, watch::Sender<Option<Arc<Policy>>>> = BTreeMap::new();
    let mut workers = FuturesUnordered::new();
    loop {
        let current = Arc::clone(&*policies.borrow_and_update());
        for (key, sender) in &senders {
            let policy = current.valid.get(key).cloned();
            if *sender.borrow() != policy {
                sender.send_replace(policy);
            }
        }
        for (key, policy) in &current.valid {
            if !senders.contains_key(key) {
                let (sender, receiver) = watch::channel(Some(Arc::clone(policy)));
                senders.insert(key.clone(), sender);
                workers.push(worker::run(autoscaler, store, key.clone(), receiver));
            }
        }
        tokio::select! {
            changed = policies.changed() => if changed.is_err() { return },
            Some(key) = workers.next() => {
                senders.remove(&key);
                autoscaler.reports().remove(&key);
            }
        }
    }
}
