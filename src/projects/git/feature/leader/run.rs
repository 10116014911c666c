//! Runs one deployment to its end.
//!
//! ```text
//! Apply: fetch, validate, build, pull, upload │ journal │ change ──▶ Verify ──▶ deployed
//!              └──▶ failed                                  └───────────┴──▶ RollBack ──▶ failed
//! ```
//!
//! Each phase can be repeated, so a new leader starts the journaled one again.

use std::time::Duration;

use stead_alert::{Alert, Event};
use stead_feature::{Store, fail, now};
use stead_http::audit;
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::JobKey;
use stead_operation::Lease;
use stead_project::UserApi;
use stead_sys::backoff::Backoff;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;
use stead_view::git::{Deployment, Log, short_commit};
use tokio::sync::MutexGuard;

use super::{health, jobs, project};
use crate::feature::record::{self, Journal, Phase, Record, shorten};
use crate::feature::{Git, invalid};
use crate::source::{self, Source};

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Starts of a phase, after transient errors and crashes. A rollback is retried without a limit.
const MAX_ATTEMPTS: u32 = 8;
const MAX_MESSAGE_BYTES: usize = 500;
const MAX_LINE_BYTES: usize = 1000;
/// Size of a log as JSON.
const MAX_LOG_BYTES: usize = 56 << 10;

/// A deployment in progress.
pub(super) struct Run<'a> {
    pub git: &'a Git,
    pub store: &'a Store,
    /// The settings at the start. Its grant authorizes exactly these.
    pub record: Record,
    pub journal: Journal,
    pub deployment: Deployment,
    log: Log,
    /// The second in which the log was last stored.
    flushed: i64,
}

pub(super) async fn drive(git: &Git, store: &Store, record: Record) -> NodeApiResult<()> {
    let deployment = record.history.first().cloned().unwrap_or_default();
    let log = store.get(&record.log_path(deployment.number))?.unwrap_or_default();
    let journal = record.journal.clone().unwrap_or_default();
    let mut run = Run { git, store, record, journal, deployment, log, flushed: 0 };
    while run.deployment.status == Deployment::DEPLOYING {
        run.journal.attempts = run.journal.attempts.saturating_add(1);
        run.save().await?;
        let result = Box::pin(run.perform()).await;
        run.advance(result).await;
    }
    run.report().await;
    run.save().await
}

impl<'a> Run<'a> {
    pub(super) fn api(&self) -> NodeApiResult<UserApi<'a>> {
        super::grantor_api(self.git, &self.record)
    }

    pub(super) fn commit(&self) -> String {
        short_commit(&self.deployment.commit).to_owned()
    }

    /// Performs the current phase. The text describes the state after a rollback.
    async fn perform(&mut self) -> NodeApiResult<&'static str> {
        match self.journal.phase {
            Phase::RollBack if self.journal.project_version.is_some() => {
                Box::pin(project::roll_back(self)).await
            }
            Phase::RollBack => Box::pin(jobs::roll_back(self)).await,
            Phase::Apply if self.journal.attempts > MAX_ATTEMPTS => {
                Err(invalid("the deployment was interrupted too often"))
            }
            Phase::Apply => Box::pin(self.apply()).await.map(|()| ""),
            Phase::Verify => Box::pin(health::verify(self)).await.map(|()| ""),
        }
    }

    async fn advance(&mut self, result: NodeApiResult<&'static str>) {
        let (phase, attempts) = (self.journal.phase, self.journal.attempts);
        let is_retried = |it: &NodeApiError| {
            matches!(it.kind, ErrorKind::Unavailable | ErrorKind::Busy)
                && (attempts < MAX_ATTEMPTS || phase == Phase::RollBack)
        };
        match (phase, result) {
            (_, Err(error)) if is_retried(&error) => {
                if attempts <= MAX_ATTEMPTS {
                    self.log(&format!("Retrying: {error}")).await;
                }
                if attempts == MAX_ATTEMPTS {
                    self.alert("cannot be rolled back yet", &error.text).await;
                }
                tokio::time::sleep(RETRY.delay(attempts.saturating_sub(1))).await;
            }
            (Phase::Apply, Ok(_)) => {
                (self.journal.phase, self.journal.attempts) = (Phase::Verify, 0);
            }
            (Phase::Verify, Ok(_)) => {
                self.log(&format!("Deployed {}", self.commit())).await;
                Deployment::DEPLOYED.clone_into(&mut self.deployment.status);
            }
            (Phase::Apply | Phase::Verify, Err(error)) => {
                self.log(&format!("Error: {error}")).await;
                self.deployment.message = shorten(&error.text, MAX_MESSAGE_BYTES);
                (self.journal.phase, self.journal.attempts) = (Phase::RollBack, 0);
                if self.journal.jobs.is_empty() {
                    self.fail("Nothing was changed").await;
                }
            }
            (Phase::RollBack, Ok(state)) => self.fail(state).await,
            (Phase::RollBack, Err(error)) => {
                self.fail(&format!("The rollback failed too: {error}")).await;
            }
        }
    }

    async fn fail(&mut self, state: &str) {
        self.log(state).await;
        self.deployment.message = format!("{}\n{}", self.deployment.message, shorten(state, 150));
        Deployment::FAILED.clone_into(&mut self.deployment.status);
    }

    async fn apply(&mut self) -> NodeApiResult<()> {
        let git = self.git;
        let _permit = git.checkouts.acquire().await;
        self.log(&format!("Fetching {}", self.record.remote.url)).await;
        // Until something is changed, a newer head replaces the commit, as after a force push.
        let is_fixed = self.journal.request.commit.is_some() || !self.journal.jobs.is_empty();
        let wanted = is_fixed.then_some(self.deployment.commit.as_str());
        let kind =
            if self.journal.attempts < 3 { ErrorKind::Unavailable } else { ErrorKind::Invalid };
        let checkout = self.record.remote.fetch(git, wanted).await.map_err(|it| fail(kind, it))?;
        self.deployment.commit.clone_from(&checkout.commit.id);
        self.deployment.author = shorten(&checkout.commit.author, 60);
        self.deployment.subject = shorten(&checkout.commit.subject, 120);
        self.save().await?;
        self.log(&format!("Commit {}: {}", self.commit(), self.deployment.subject)).await;
        if checkout.commit.has_submodules {
            self.warn("submodules are not fetched, so their directories are empty").await;
        }
        if checkout.uses_lfs() {
            self.warn("Git LFS files are not fetched, so they contain only a pointer").await;
        }
        let result =
            match cpu_bound(|| source::find(&checkout, &self.record.path)).map_err(invalid)? {
                Source::Compose(path) => Box::pin(project::apply(self, &checkout, &path)).await,
                Source::Jobs(paths) => Box::pin(jobs::apply(self, &checkout, &paths)).await,
            };
        result.map_err(|it| fail(it.kind, it.text.replace(&*checkout.root.to_string_lossy(), ".")))
    }

    /// Waits for backups and for operations on data, and delays new ones until the guard is dropped.
    pub(super) async fn exclude(&mut self, jobs: &[JobKey]) -> MutexGuard<'a, ()> {
        let (git, store) = (self.git, self.store);
        loop {
            self.await_leases(jobs).await;
            let mut turn = Box::pin(git.engine.exclude(store));
            let turn = if let Ok(turn) = tokio::time::timeout(RETRY.first(), &mut turn).await {
                turn
            } else {
                self.log("Waiting for a backup or another operation on data").await;
                turn.await
            };
            if jobs.iter().all(|key| Lease::of_job(&store.0.state(), key).is_none()) {
                return turn;
            }
        }
    }

    pub(super) async fn await_leases(&mut self, jobs: &[JobKey]) {
        let is_free = |state: &stead_state::State| {
            jobs.iter().all(|key| Lease::of_job(state, key).is_none()).then_some(())
        };
        if is_free(&self.store.0.state()).is_none() {
            self.log("Waiting for a restore, an image update or a move").await;
            self.store
                .wait_for(&[stead_state::records::RECORD_TOPIC], Duration::MAX, is_free)
                .await;
        }
    }

    /// Journals the versions of jobs before their first change.
    pub(super) async fn protect(&mut self, ids: &[String]) -> NodeApiResult<()> {
        let state = self.store.0.state();
        if self.journal.jobs.is_empty() {
            self.journal.since = state.index();
        }
        for id in ids {
            let job = state.job(&self.record.job_key(id)).filter(|job| !job.stop);
            let version = job.map(|job| job.version);
            self.journal.jobs.entry(id.clone()).or_insert(version);
        }
        self.save().await
    }

    pub(super) async fn save(&self) -> NodeApiResult<()> {
        let (deployment, journal) = (self.deployment.clone(), self.journal.clone());
        let change = |record: &mut Record| {
            if journal.request.commit.is_none() && !record.seen.is_empty() {
                record.seen.clone_from(&deployment.commit);
            }
            if deployment.status == Deployment::DEPLOYED {
                record.deployed.clone_from(&deployment.commit);
                record.has_created_project = journal.project_version.is_some();
                record.digests.clone_from(&journal.digests);
            }
            record.journal = (deployment.status == Deployment::DEPLOYING).then_some(journal);
            if let Some(first) = record.history.first_mut() {
                *first = deployment;
            }
        };
        record::update(self.git, &self.record, change).await.map(drop)
    }

    async fn report(&self) {
        let action = format!("Deploy commit {} of {}", self.commit(), self.record.name);
        let mut event = audit::Event::new(self.record.grantor.as_str(), action.as_str());
        if self.deployment.status == Deployment::FAILED {
            // The cause can quote a value, so only the log has it.
            self.alert("failed", self.deployment.message.lines().last().unwrap_or_default()).await;
            event = event.failed();
        }
        self.git.audit(event);
    }

    async fn alert(&self, outcome: &str, state: &str) {
        let (Record { name, id, .. }, number) = (&self.record, self.deployment.number);
        let title = format!("Commit {} of {name} {outcome}", self.commit());
        let detail = format!("{state}.\nThe cause is in `stead git logs {name} {number}`.");
        let subject = format!("{} deployment {number}", self.record.alert_subject());
        let alert = Alert::new(Event::DeploymentFailed, &subject, &title, &detail);
        self.git.alerts.notify(alert, &format!("{id} {outcome}")).await;
    }

    /// Logs a warning, which the list of deployments also shows.
    pub(super) async fn warn(&mut self, text: &str) {
        self.log(&format!("Warning: {text}")).await;
        if self.journal.phase != Phase::RollBack && !self.deployment.message.contains(text) {
            let all = format!("{}\n{text}", self.deployment.message);
            self.deployment.message = shorten(all.trim(), MAX_MESSAGE_BYTES);
        }
    }

    pub(super) async fn log(&mut self, text: &str) {
        self.flushed = 0;
        self.output(text).await;
    }

    /// Like [`Self::log`], but stores the log at most every two seconds.
    pub(super) async fn output(&mut self, text: &str) {
        let Log { lines, omitted } = &mut self.log;
        lines.extend(text.lines().map(|line| shorten(&line.replace('\t', "  "), MAX_LINE_BYTES)));
        if now().abs_diff(self.flushed) < 2 && lines.len() < 10_000 {
            return;
        }
        let mut bytes = 0;
        let excess = lines.iter().rposition(|line| {
            bytes += line.len() + line.matches(['"', '\\']).count() + 3;
            bytes > MAX_LOG_BYTES
        });
        *omitted += excess.map_or(0, |last| lines.drain(..=last).count());
        self.flushed = now();
        let path = self.record.log_path(self.deployment.number);
        if let Err(error) = self.store.put(&path, &self.log).await {
            tracing::warn!(%error, "failed to store the log of a deployment from git");
        }
    }
}
