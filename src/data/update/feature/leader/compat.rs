//! Continues an update that a leader of 0.2.0 or 0.3.0 has begun, as a change.

use std::collections::BTreeSet;

use serde::Deserialize;
use stead_change::Proposal;
use stead_change::journal::{COPY_PREFIX, Data, Journal, Paths, Scope};
use stead_compose::record::Applied;
use stead_feature::Store;
use stead_http::node_api::NodeApiResult;
use stead_operation::LeasedVolume;
use stead_plan::api::{Progress, Status};
use stead_view::UpdateRun;

use super::run::Update;
use crate::feature::JOURNAL;
use crate::record::Phase;

/// The fields that 0.3.0 has added to the journal.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Additions {
    /// Empty for all groups.
    groups: BTreeSet<String>,
    locked: BTreeSet<LeasedVolume>,
    shared_copy: SharedCopy,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SharedCopy {
    update: String,
    paths: Paths,
}

pub(super) async fn take_over(
    store: &Store,
    update: &Update,
    proposal: &Proposal,
) -> NodeApiResult<Progress> {
    let Additions { mut groups, locked, shared_copy } = store.get(JOURNAL)?.unwrap_or_default();
    let (old, is_undo) = (update.journal.clone(), update.is_undo);
    if groups.is_empty() && !old.volumes.is_empty() {
        groups.extend(
            proposal
                .parts
                .iter()
                .flat_map(|it| &it.after.job.task_groups)
                .map(|it| it.name.clone()),
        );
    }
    groups.retain(|_| proposal.parts.iter().all(|it| !it.after.job.is_parent()));
    // Each phase can be repeated.
    let phase = match old.phase {
        Phase::Halt | Phase::Restore | Phase::Revert | Phase::Verify if is_undo => Phase::Stop,
        Phase::Restore | Phase::Revert => Phase::Halt,
        Phase::Watch => Phase::Deploy,
        phase => phase,
    };
    let status = status(update);
    let UpdateRun { id, namespace, job_id: job, changes, explanation: text, started_at, .. } =
        old.run;
    let scope = Scope {
        namespace,
        job,
        renewed: changes.into_iter().map(|it| it.group).collect(),
        stopped: groups.clone(),
        halted: groups,
        nodes: old.nodes.into_iter().collect(),
        paths: old.volumes.values().flatten().cloned().collect(),
        deployed: (phase == Phase::Halt).then_some((old.create_index, old.version)),
        ..Scope::default()
    };
    let data = Data {
        copy: format!("{COPY_PREFIX}{id}"),
        own: old.volumes,
        locked,
        shared: shared_copy.paths,
        shared_copy: format!("{COPY_PREFIX}shared-{}", shared_copy.update),
        shared_names: old.shared,
        is_undo,
        ..Data::default()
    };
    let (origin, applied) = (proposal.origin, (status == Status::Applied).then(Applied::default));
    let journal = Journal {
        progress: Progress {
            id,
            origin,
            status,
            text,
            started: started_at.0,
            applied,
            is_judged: true,
            ..Progress::default()
        },
        phase,
        scopes: vec![scope],
        data,
        observe: old.observe,
        rolls_back: !is_undo,
        begun_at: Some(0),
        returned_at: (!is_undo && !old.failure.is_empty()).then_some(0),
        failure: old.failure,
        no_trash: update.no_trash,
        ..Journal::default()
    };
    journal.create(store, proposal).await.map(|()| Progress::default())
}

fn status(Update { journal: old, is_undo, .. }: &Update) -> Status {
    match old.run.status.as_str() {
        _ if old.phase != Phase::Finish => Status::Running,
        UpdateRun::ROLLED_BACK if !is_undo => Status::RolledBack,
        UpdateRun::APPLIED | UpdateRun::ROLLED_BACK => Status::Applied,
        _ if old.keeps_snapshot => Status::Abandoned,
        _ => Status::Refused,
    }
}
