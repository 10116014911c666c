//! Takes a proposal to its decision: holds it, installs it, or starts its operation.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use stead_feature::{Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_model::{Index, Job, JobKey, NodeId, Timestamp, job_meta};
use stead_operation::Lease;
use stead_operation::health::VERDICT_TIME;
use stead_plan::api::{Plan, Started, Status};
use stead_plan::point::{Image, Point};
use stead_plan::risk::{self, Caution, Consent, Decision, Origin, Risk};
use stead_plan::version::Version;
use stead_project::{Record, draft, points};
use stead_server::gate::Gate;
use stead_sys::clock;
use stead_sys::error::ErrorKind;
use stead_view::short_image;

use crate::journal::{self, Journal};
use crate::review::{self, Reviewed};
use crate::{Changes, alerts};

const IDLE_TIMEOUT: Duration = Duration::from_hours(1);

/// The change of one job.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Part {
    /// The version to which a rollback returns.
    pub before: Option<Version>,
    pub after: Version,
    /// The modify index of the job from which `after` is derived.
    pub index: Index,
    /// The groups that must not run during [`Steps::switch`].
    pub restarted: BTreeSet<String>,
}

impl Part {
    /// Returns the note of the new version, with the images that it changes.
    fn describe(&self) -> String {
        let old = self.before.as_ref().map(|it| it.images.as_slice()).unwrap_or_default();
        let new = self
            .after
            .images
            .iter()
            .filter(|it| it.find_in(old).is_none_or(|old| !old.is_same(it)));
        let names = new.map(|it| short_image(it.reference.rsplit('/').next().unwrap_or_default()));
        let names = Vec::from_iter(names.collect::<BTreeSet<_>>()).join(", ");
        if names.is_empty() {
            self.after.note.clone()
        } else {
            format!("{} ({names})", self.after.note)
        }
    }

    /// Whether the job or the variables on which the plan relies are gone, as after a `down`.
    pub(crate) fn has_lost_its_base(&self, store: &Store) -> NodeApiResult<bool> {
        let key = self.after.job.key();
        if self.index > 0 {
            return Ok(store.0.state().job(&key).is_none());
        }
        Ok(self.after.definition.is_some()
            && draft::service_without_values(&Record::read(store, &key)?, &self.after)?.is_some())
    }

    /// Pairs a version with the one that it replaces. That of a deleted project counts only if its
    /// files had the same source.
    pub fn new(record: &Record, after: Version, index: Index) -> NodeApiResult<Self> {
        let source = |it: &Version| it.definition.as_ref().map(|it| it.source.clone());
        let is_related =
            |it: &Version| index > 0 || record.current().is_some() || source(it) == source(&after);
        let mut before = draft::installed(record)?.filter(is_related);
        if let Some(Version { variables, .. }) = &mut before {
            let paths = after.variables.keys();
            *variables = paths.map(|it| (it.clone(), variables.remove(it).flatten())).collect();
        }
        Ok(Self { before, after, index, restarted: BTreeSet::new() })
    }
}

/// A `PUT` request to a node, which can be repeated.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Step {
    pub node: NodeId,
    pub path: String,
    pub body: Value,
}

/// The work of a source that must happen in step with the phases.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Steps {
    /// Fetches the images, while the old version runs.
    pub pull: Vec<Step>,
    /// Changes files in a volume, after the snapshot.
    pub switch: Vec<Step>,
    /// Undoes `switch`.
    pub revert: Vec<Step>,
}

/// A wanted change. Its parts succeed or fail together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct Proposal {
    pub id: String,
    pub origin: Origin,
    pub consent: Consent,
    pub parts: Vec<Part>,
    pub steps: Steps,
    /// The data that an undo puts back. The first point that has a volume counts.
    pub points: Vec<Point>,
    /// See [`Caution::is_new`]. A project's record has its own.
    pub is_new_source: bool,
    /// Whether new code gets no verdict.
    pub keeps_failure: bool,
    /// See [`stead_plan::api::Request::wait_seconds`].
    pub wait_seconds: u32,
    /// Whether a schedule has started this image update, so that no person follows it.
    pub is_scheduled: bool,
    /// See [`Point::ahead`]. The change then only takes a snapshot.
    pub ahead: Option<Image>,
    /// Whether the snapshot or the replaced data is deleted at the end.
    pub no_trash: bool,
    /// The page of the web UI on which a held change is confirmed, such as `updates`.
    pub page: String,
}

impl Proposal {
    pub(crate) fn jobs(&self) -> Vec<Job> {
        self.parts.iter().map(|it| it.after.job.clone()).collect()
    }

    /// Returns the risks of the grants that a commit adds. A push alone never gets those.
    #[doc(hidden)]
    pub fn new_grants(&self) -> Vec<Risk> {
        let parts = self.parts.iter().filter(|_| self.origin == Origin::Commit);
        let risks = |it: &Part| {
            let old = it.before.as_ref().map(|it| &it.job);
            stead_plan::compare::new_grants(old, &it.after.job, self.is_new_source)
        };
        parts.flat_map(risks).collect()
    }

    pub(crate) fn is_unattended(&self) -> bool {
        matches!(self.origin, Origin::Commit | Origin::Update)
    }
}

/// Adds the risks of new grants. A risk that is listed already gets the hint of its grant.
fn add_grants(risks: &mut Vec<Risk>, grants: Vec<Risk>) {
    for grant in grants {
        match risks.iter_mut().find(|it| it.id() == grant.id()) {
            Some(known) => known.hint = grant.hint,
            None => risks.push(grant),
        }
    }
}

async fn start(store: &Store, journal: &Journal, proposal: &Proposal) -> NodeApiResult<()> {
    store.require(Gate::CHANGES)?;
    journal.create(store, proposal).await
}

impl Changes {
    /// Gives a change in progress some time to end. The caller must not hold the project's lock.
    pub(crate) async fn await_turn(store: &Store, key: &JobKey) {
        let watched =
            journal::running(store, key).unwrap_or_default().into_iter().find(Journal::yields);
        let age = watched.map(|it| Timestamp(clock::unix_nanos()).since(it.deployed_at).to_std());
        let timeout = VERDICT_TIME.saturating_sub(age.unwrap_or_default());
        let is_free = |all: Vec<Journal>| all.iter().all(|it| it.progress.origin == Origin::Update);
        store
            .wait_for(&journal::TOPICS, timeout, |_| {
                journal::running(store, key).map_or(true, is_free).then_some(())
            })
            .await;
    }

    /// Waits until every server could continue a change.
    pub async fn await_servers(store: &Store) {
        store.0.wait_until_open(Gate::CHANGES).await;
    }

    /// Waits until no change and no other operation has the job, for at most an hour.
    pub async fn await_idle(store: &Store, key: &JobKey) {
        store
            .wait_for(&journal::TOPICS, IDLE_TIMEOUT, |_| Self::is_idle(store, key).then_some(()))
            .await;
    }

    pub fn is_idle(store: &Store, key: &JobKey) -> bool {
        Lease::of_job(&store.0.state(), key).is_none()
            && journal::running(store, key).unwrap_or_default().iter().all(Journal::is_verifying)
    }

    /// Returns the plan of a proposal, and changes nothing.
    pub(crate) async fn plan(&self, store: &Store, mut proposal: Proposal) -> NodeApiResult<Plan> {
        Ok(Box::pin(review::review(self, store, &mut proposal)).await?.plan)
    }

    /// Starts a change, unless it is held. The caller holds the lock of a project, and passes its
    /// record. [`journal::follow`] waits for the result of a change that is running.
    pub async fn propose(
        &self,
        store: &Store,
        mut record: Option<&mut Record>,
        mut proposal: Proposal,
    ) -> NodeApiResult<Started> {
        let blocks = |it: &&Journal| {
            !it.yields() && (it.begun_at.is_some() || it.progress.origin == Origin::Update)
        };
        for Part { after, .. } in &proposal.parts {
            if let Some(other) = journal::running(store, &after.job.key())?.iter().find(blocks) {
                let text = other.lease().refusal(&format!("job {:?}", after.job.id));
                return Err(fail(ErrorKind::Conflict, text));
            }
        }
        let Reviewed { mut plan, mut journal, has_second_server, stray_files, has_failed } =
            Box::pin(review::review(self, store, &mut proposal)).await?;
        let grants = proposal.new_grants();
        // An earlier commit could have turned holding off.
        let must_hold = (!grants.is_empty() || has_second_server).then_some(true);
        add_grants(&mut plan.risks, grants);
        let running = proposal.parts.iter().filter_map(|it| it.before.as_ref());
        let caution = Caution {
            keeps_access: running.clone().any(|it| it.keeps_access),
            setting: running
                .filter_map(|it| job_meta::holds_risks(&it.job).value())
                .chain(must_hold)
                .max(),
            is_new: proposal.is_new_source || record.as_ref().is_some_and(|it| it.holds_risks()),
        };
        let decision = risk::decide(proposal.origin, &plan.risks, &proposal.consent, caution);
        if decision != Decision::Proceed && proposal.consent == Consent::Absent {
            alerts::of_risks(self, &proposal, &plan.risks, decision).await;
        }
        if decision == Decision::Hold {
            let texts: Vec<String> = plan.risks.iter().map(ToString::to_string).collect();
            journal.conclude(Status::Held, texts.join("\n"));
            return Ok(Started { plan, progress: journal.progress });
        }
        // `job upgrade -rollback` shows no risks.
        let is_confirmed = proposal.consent != Consent::Absent
            && (proposal.origin != Origin::Update || proposal.points.is_empty());
        for (key, ids) in stray_files.iter().filter(|_| is_confirmed) {
            points::confirm(store, key, ids).await?;
        }
        if proposal.ahead.is_some() && !journal.data.exists() {
            journal.progress.id.clear();
            journal.conclude(Status::Applied, "");
            return Ok(Started { plan, progress: journal.progress });
        }
        for (part, scope) in proposal.parts.iter_mut().zip(&journal.scopes) {
            if matches!(proposal.origin, Origin::Up | Origin::Edit) {
                part.after.note = part.describe();
            }
            let Some(before) = &part.before else { continue };
            // The files in a directory are not those of the record.
            part.after.keeps_access |= before.keeps_access && proposal.origin == Origin::Edit;
            crate::code::keep_images(self, store, &before.images, scope).await;
            if let Some(record) = record.as_deref_mut().filter(|_| before.definition.is_some()) {
                record.note_images(&before.images).await?;
                if has_failed {
                    record.note_current_failure().await?;
                }
            }
        }
        match (record, proposal.parts.as_slice()) {
            (Some(record), [part]) if !journal.progress.is_judged && !journal.data.exists() => {
                let applied =
                    Box::pin(draft::install(record, &part.after, "", Some(part.index))).await?;
                (journal.progress.id, journal.progress.applied) = (String::new(), Some(applied));
                journal.conclude(Status::Applied, "");
            }
            _ => start(store, &journal, &proposal).await?,
        }
        Ok(Started { plan, progress: journal.progress })
    }
}
