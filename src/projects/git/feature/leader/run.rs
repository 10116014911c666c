//! Prepares one commit, proposes it as a change, and logs the result.
//!
//! The preparation fetches, validates, builds, pulls and uploads. It changes nothing that runs, so a
//! new leader repeats it.

use std::time::Duration;

use stead_alert::{Alert, Event};
use stead_change::journal::{self, Journal};
use stead_change::{Changes, Proposal};
use stead_feature::{Store, fail, now};
use stead_http::audit;
use stead_http::node_api::NodeApiResult;
use stead_model::JobKey;
use stead_model::acl::Secret;
use stead_operation::feature::jobs::is_up;
use stead_plan::api::{Started, Status};
use stead_plan::risk::{Consent, Origin, Risk};
use stead_project::UserApi;
use stead_project::draft::Session;
use stead_sys::backoff::Backoff;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;
use stead_view::git::{Deployment, Log, short_commit};

use super::{causes, jobs, project};
use crate::dockerfile;
use crate::feature::record::{self, Current, Record, shorten};
use crate::feature::{Git, invalid};
use crate::source::{self, Source};

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Starts of a preparation, after transient errors and crashes.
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
    pub current: Current,
    pub deployment: Deployment,
    log: Log,
    /// The second in which the log was last stored.
    flushed: i64,
}

pub(super) async fn drive(git: &Git, store: &Store, record: Record) -> NodeApiResult<()> {
    let deployment = record.history.first().cloned().unwrap_or_default();
    let log = store.get(&record.log_path(deployment.number))?.unwrap_or_default();
    let current = record.current.clone().unwrap_or_default();
    let mut run = Run { git, store, record, current, deployment, log, flushed: 0 };
    if run.current.phase == "RollBack" && !run.record.deployed.is_empty() {
        run.deployment.commit.clone_from(&run.record.deployed);
        (run.current.request.commit, run.current.request.consent) =
            (Some(run.record.deployed.clone()), Consent::All);
        run.current.attempts = 0;
    }
    while run.deployment.status == Deployment::DEPLOYING {
        if journal::find(store, &run.current.change)?.is_some() {
            Box::pin(run.follow()).await?;
        } else {
            Box::pin(run.start()).await?;
        }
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

    pub(super) fn session(&self, key: JobKey) -> NodeApiResult<Session> {
        Session::granted(&Changes::of(self.git)?.projects, key, self.api()?.caller)
    }

    /// Returns a proposal without parts.
    pub(super) fn proposal(&self) -> Proposal {
        Proposal {
            id: self.current.change.clone(),
            origin: Origin::Commit,
            consent: self.current.request.consent.clone(),
            is_new_source: self.record.holds_risks,
            page: format!("git/{}@{}", self.record.name, self.record.namespace),
            ..Proposal::default()
        }
    }

    pub(super) async fn propose(
        &self,
        record: Option<&mut stead_project::Record>,
        mut proposal: Proposal,
    ) -> NodeApiResult<Started> {
        if !proposal.new_grants().is_empty() {
            // The grantor is an Admin, or admission would have removed the grants.
            if !self.current.request.is_management && !self.current.request.is_grantor {
                proposal.consent = Consent::Absent;
            } else if proposal.parts.iter().all(|it| it.before.is_none()) {
                // An Admin's first deployment is a submission like `compose up`.
                proposal.consent = Consent::All;
            }
        }
        self.save().await?;
        Box::pin(Changes::of(self.git)?.propose(self.store, record, proposal)).await
    }

    /// Makes one attempt to start the change.
    async fn start(&mut self) -> NodeApiResult<()> {
        Changes::await_servers(self.store).await;
        let attempts = self.current.attempts.saturating_add(1);
        (self.current.attempts, self.current.change) = (attempts, stead_sys::ids::uuid());
        self.save().await?;
        let result = if attempts > MAX_ATTEMPTS {
            Err(invalid("the deployment was interrupted too often"))
        } else {
            Box::pin(self.apply()).await
        };
        match result {
            Ok(Started { plan, progress }) if progress.status == Status::Held => {
                record::update(self.git, &self.record, |it| {
                    it.held = plan.risks.iter().map(Risk::id).collect();
                })
                .await?;
                self.log("Nothing was changed, because the commit needs a confirmation").await;
                self.deployment.message = shorten(&progress.text, 3 * MAX_MESSAGE_BYTES);
                Deployment::HELD.clone_into(&mut self.deployment.status);
            }
            Ok(Started { progress, .. }) if progress.status == Status::Applied => {
                self.succeed().await;
            }
            Ok(_) => {}
            Err(error)
                if matches!(error.kind, ErrorKind::Unavailable | ErrorKind::Busy)
                    && attempts < MAX_ATTEMPTS =>
            {
                self.log(&format!("Retrying: {error}")).await;
                tokio::time::sleep(RETRY.delay(attempts - 1)).await;
            }
            Err(error) => self.fail(&error.text, "Nothing was changed").await,
        }
        Ok(())
    }

    /// Logs the phases of the change, and its result.
    async fn follow(&mut self) -> NodeApiResult<()> {
        let (store, id, mut shown) = (self.store, self.current.change.clone(), String::new());
        let change = loop {
            let mut change = journal::follow(store, &id, |it| it.progress.text != shown).await?;
            if self.current.is_project && self.record.has_project(store)? {
                let created = |it: &mut Record| {
                    (it.has_created_project, it.values, it.domains) =
                        (true, Secret::default(), Vec::new());
                };
                record::update(self.git, &self.record, created).await?;
            }
            if change.progress.status != Status::Running {
                break change;
            }
            shown.clone_from(&change.progress.text);
            self.log(&format!("==> {shown}")).await;
            if change.is_verifying() {
                let verdict = journal::follow(store, &id, |_| false);
                tokio::select! {
                    biased;
                    ended = verdict => break ended?,
                    () = Box::pin(self.await_next_commit()) => {}
                }
                change.progress.status = Status::RolledBack;
                change.progress.text = stead_change::describe_rollback(&change, None);
                break change;
            }
        };
        let state = match change.progress.status {
            Status::Applied => {
                self.succeed().await;
                return Ok(());
            }
            Status::Superseded if change.begun_at.is_none() => {
                self.current.change.clear();
                return Ok(());
            }
            Status::Running | Status::Held | Status::Refused => "Nothing was changed",
            Status::Superseded => "The later change stays",
            Status::Failed => "There is no previous commit to run",
            Status::Abandoned => "The rollback failed too",
            Status::RolledBack => self.note_rollback(&change).await?,
        };
        causes::log(self, &change).await;
        self.fail(&change.progress.text, state).await;
        Ok(())
    }

    /// Waits until a person, a webhook or a poll has a commit other than this deployment's.
    async fn await_next_commit(&self) {
        let (store, path, topics) = (self.store, self.record.storage_path(), [self.record.topic()]);
        let request = || record::read(store, &path).ok().and_then(|it| it.request);
        let interval = match self.record.poll_seconds {
            seconds if seconds > 0 && !self.record.is_paused => Duration::from_secs(seconds),
            _ => Duration::MAX,
        };
        let mut remote = self.record.remote.clone();
        while store.wait_for(&topics, interval, |_| request()).await.is_none() {
            if remote
                .head(self.git)
                .await
                .is_ok_and(|it| it != self.deployment.commit && it != self.record.seen)
            {
                return;
            }
        }
    }

    /// Records the jobs that a rollback has stopped, and describes the state after it.
    async fn note_rollback(&self, change: &Journal) -> NodeApiResult<&'static str> {
        let state = self.store.0.state();
        let (stopped, running): (Vec<_>, Vec<_>) =
            change.scopes.iter().filter_map(|it| state.job(&it.key())).partition(|job| job.stop);
        let halted: Vec<_> =
            stopped.iter().map(|job| (job.id.clone(), job.job_modify_index)).collect();
        record::update(self.git, &self.record, |it| it.halted.extend(halted)).await?;
        Ok(match (running.is_empty(), running.iter().all(|job| is_up(&state, &job.key()))) {
            (true, _) => "The changed jobs are stopped",
            (false, false) if change.is_verifying() => "The previous commit is back",
            (false, false) => "The previous commit is back, but is not healthy",
            (false, true) if self.current.is_project => "The previous commit is running",
            (false, true) => "The previous versions are running",
        })
    }

    async fn succeed(&mut self) {
        self.log(&format!("Deployed {}", self.commit())).await;
        Deployment::DEPLOYED.clone_into(&mut self.deployment.status);
    }

    async fn fail(&mut self, cause: &str, state: &str) {
        self.log(&format!("Error: {cause}\n{state}")).await;
        self.deployment.message = format!("{}\n{state}", shorten(cause, MAX_MESSAGE_BYTES));
        Deployment::FAILED.clone_into(&mut self.deployment.status);
    }

    async fn apply(&mut self) -> NodeApiResult<Started> {
        let git = self.git;
        let _permit = git.checkouts.acquire().await;
        self.log(&format!("Fetching {}", self.record.remote.url)).await;
        // A newer head replaces the commit, as after a force push.
        let is_fixed = self.current.request.commit.is_some();
        let wanted = is_fixed.then_some(self.deployment.commit.as_str());
        let kind =
            if self.current.attempts < 3 { ErrorKind::Unavailable } else { ErrorKind::Invalid };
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
        let found = cpu_bound(|| source::find(&checkout, &self.record.path)).map_err(invalid)?;
        if !matches!(found, Source::Dockerfile { .. })
            && self.record.dockerfile != dockerfile::Settings::default()
        {
            self.warn("the port and the folders to keep apply only to a lone Dockerfile; hint: clear them").await;
        }
        let result = match found {
            Source::Compose(path) => Box::pin(project::apply(self, &checkout, &path, None)).await,
            Source::Dockerfile { context, file } => {
                let text = self.record.dockerfile.compose_file(&file);
                let path = context.join(dockerfile::COMPOSE_FILE);
                Box::pin(project::apply(self, &checkout, &path, Some(&text))).await
            }
            Source::Jobs(paths) => Box::pin(jobs::apply(self, &checkout, &paths)).await,
        };
        result.map_err(|it| fail(it.kind, it.text.replace(&*checkout.root.to_string_lossy(), ".")))
    }

    pub(super) async fn await_idle(&mut self, key: &JobKey) {
        if !Changes::is_idle(self.store, key) {
            self.log("Waiting for a restore, a move or another change").await;
            Changes::await_idle(self.store, key).await;
        }
    }

    pub(super) async fn save(&self) -> NodeApiResult<()> {
        let (deployment, current) = (self.deployment.clone(), self.current.clone());
        let change = |record: &mut Record| {
            if current.request.commit.is_none() && !record.seen.is_empty() {
                record.seen.clone_from(&deployment.commit);
            }
            if deployment.status == Deployment::DEPLOYED {
                record.deployed.clone_from(&deployment.commit);
                record.has_created_project = current.is_project;
                record.digests.clone_from(&current.digests);
            }
            record.current = (deployment.status == Deployment::DEPLOYING).then_some(current);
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
            let state = self.deployment.message.lines().last().unwrap_or_default();
            let (Record { name, id, .. }, number) = (&self.record, self.deployment.number);
            let title = format!("Commit {} of {name} failed", self.commit());
            let detail = format!("{state}.\nRun `stead git logs {name} {number}` for the cause.");
            let subject = format!("{} deployment {number}", self.record.alert_subject());
            self.git
                .alerts
                .notify(Alert::new(Event::DeploymentFailed, &subject, &title, &detail), id)
                .await;
        }
        if self.deployment.status != Deployment::DEPLOYED {
            event = event.failed();
        }
        self.git.audit(event);
    }

    /// Logs a warning, which the list of deployments also shows.
    pub(super) async fn warn(&mut self, text: &str) {
        self.log(&format!("Warning: {text}")).await;
        if !self.deployment.message.contains(text) {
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
