//! Proposes a change to the leader, has its risks confirmed, and follows it.

pub(crate) mod history;
pub(crate) mod steady;

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use serde::de::DeserializeOwned;
use stead_api_client::Call;
use stead_compose::calls::Adapter;
use stead_compose::deploy::ApiError;
use stead_plan::api::{self, Plan, Progress, Request, RunRequest, Started, Status};
use stead_plan::risk::{Consent, Risk};
use stead_plan::store::Effect;
use stead_sys::clock;

use crate::compose::check_routes;
use crate::exit::Failure;
use crate::output;
use crate::project::{Record, wait};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which failed requests are retried, as during an election or a restart.
const RETRY_TIME: Duration = Duration::from_mins(1);
/// A phase that takes longer is printed.
const SLOW_PHASE: Duration = Duration::from_secs(8);

/// The reasons for which a deployment can fail although the leader accepts its change.
#[derive(Clone, Copy)]
pub(crate) struct Exceptions<'a> {
    /// The services that were failing before.
    pub(crate) broken: &'a BTreeSet<String>,
    /// Whether the owner waits longer than the health checks.
    pub(crate) has_grace: bool,
}

impl Record<'_> {
    async fn about<T: DeserializeOwned>(self, call: Call<T>) -> Result<T, ApiError> {
        call.with("job", &self.job.id)
            .namespace(&self.job.namespace)
            .send(&Adapter(self.client))
            .await
    }

    /// Returns `None` from an agent of 0.3.0 or earlier.
    async fn offer<T: DeserializeOwned>(
        self,
        call: Call<T>,
        request: &Request,
    ) -> Result<Option<T>, ApiError> {
        let is_missing = |error: &ApiError| matches!(error.status, Some(404 | 405));
        match self.about(call.body(request)).await {
            Err(error)
                if is_missing(&error)
                    && self.about(api::changes()).await.is_err_and(|it| is_missing(&it)) =>
            {
                Ok(None)
            }
            found => found.map(Some),
        }
    }

    /// Returns the services that are held at an image, or `None` from an agent of 0.4.0 or earlier.
    pub(crate) async fn holds(self) -> Option<Vec<stead_plan::hold::Hold>> {
        self.about(api::holds()).await.ok()
    }

    /// Plans a change, and prints its risks. Returns `None` from an older agent.
    pub(crate) async fn review(self, request: &Request) -> Result<Option<Plan>, ApiError> {
        let plan = self.offer(api::plan_change(), request).await?;
        plan.iter().flat_map(|it| &it.risks).for_each(print_risk);
        Ok(plan)
    }

    /// Starts a change, and waits until its job is registered. Prints the risks that were not `shown`.
    /// Returns `None` from an older agent.
    pub(crate) async fn propose(
        self,
        request: &Request,
        shown: &[Risk],
    ) -> Result<Option<Started>, Failure> {
        let Some(Started { plan, progress }) = self.offer(api::start_change(), request).await?
        else {
            return Ok(None);
        };
        plan.risks.iter().filter(|it| !shown.contains(it)).for_each(print_risk);
        let progress = self.follow(progress, |it| it.applied.is_some()).await?;
        Ok(Some(Started { plan, progress }))
    }

    /// Has the leader take a snapshot if a one-off container has new code, and waits for it.
    pub(crate) async fn prepare_run(self, request: &RunRequest) -> Result<(), Failure> {
        let Started { plan, progress } = match self.about(api::prepare_run().body(request)).await {
            // An agent of 0.4.0 or earlier.
            Err(error) if matches!(error.status, Some(404 | 405)) => return Ok(()),
            started => started?,
        };
        if !progress.id.is_empty() {
            plan.risks.iter().for_each(print_risk);
            output::note(self.follow(progress, |_| false).await?.text);
            for store in plan.stores.iter().filter(|it| matches!(it.effect, Effect::LeftOut(_))) {
                output::note(format!("  {}: {}", store.name, store.describe()));
            }
        }
        Ok(())
    }

    /// Waits for the end of a change, and returns its result. Fails unless the new version stays.
    pub(crate) async fn verdict(self, progress: &Progress) -> Result<String, Failure> {
        let result = self.follow(progress.clone(), |_| false).await;
        if progress.is_judged {
            crate::trash::warn_if_directory_replaced();
        }
        result.map(|it| it.text)
    }

    /// Runs `watch`, which reports on the services, until the change has its verdict.
    pub(crate) async fn judged(
        self,
        progress: &Progress,
        Exceptions { broken, has_grace }: Exceptions<'_>,
        watch: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let (mut verdict, mut watch) = (Box::pin(self.verdict(progress)), Box::pin(watch));
        let (verdict, watched) = tokio::select! {
            verdict = &mut verdict => (Ok(verdict?), watch.await),
            watched = &mut watch => (verdict.await, watched),
        };
        if verdict.is_ok()
            && watched.is_err()
            && progress.is_judged
            && (has_grace || !broken.is_empty())
            && wait::is_up_apart_from(self, broken).await
        {
            for name in broken {
                output::note(format!(
                    "warning: service \"{name}\" was failing before this change\nhint: `stead app logs {}` shows its output",
                    self.job.id
                ));
            }
            return check_routes(self.client, self.job).await;
        }
        match (verdict, watched) {
            (Err(own), Err(other)) => {
                Err(Failure { text: format!("{}\n{}", other.text, own.text), ..own })
            }
            (Ok(_), Err(other)) if !progress.id.is_empty() => {
                let text = format!(
                    "{}\nThe change stays; `stead undo {}` returns to the previous version",
                    other.text, self.job.id
                );
                Err(Failure { text, ..other })
            }
            (verdict, watched) => verdict.and(watched),
        }
    }

    async fn follow(
        self,
        mut progress: Progress,
        is_due: fn(&Progress) -> bool,
    ) -> Result<Progress, Failure> {
        let (mut since, mut last_response) = (Some(clock::monotonic()), clock::monotonic());
        while progress.status == Status::Running && !is_due(&progress) {
            tokio::time::sleep(POLL_INTERVAL).await;
            let all = match self.about(api::changes()).await {
                Ok(all) => all,
                Err(error) if last_response.elapsed() > RETRY_TIME => return Err(error.into()),
                Err(_) => continue,
            };
            let found = all.into_iter().find(|it| it.id == progress.id);
            let found = found.ok_or_else(|| Failure::new("The change is no longer recorded"))?;
            last_response = clock::monotonic();
            if found.text != progress.text {
                since = Some(last_response);
            } else if found.applied.is_none()
                && since.take_if(|it| it.elapsed() > SLOW_PHASE).is_some()
            {
                output::note(format!(
                    "Still {}; `stead operation cancel {:.8}` ends the change",
                    found.text, found.id
                ));
            }
            progress = found;
        }
        let (name, text) = (&self.job.id, &progress.text);
        Err(match progress.status {
            Status::Running | Status::Applied => return Ok(progress),
            Status::Held => {
                Failure::new("Nothing was changed").hint("pass -yes to confirm the risks")
            }
            Status::Refused => Failure::new(format!("Error: {text}\nNothing was changed")),
            Status::Superseded => Failure::new(format!("Error: {text}")),
            Status::RolledBack | Status::Failed | Status::Abandoned => {
                Failure::new(format!("The change has failed: {text}"))
                    .hint(format!("`stead history {name}` lists the versions"))
            }
        })
    }
}

pub(crate) fn print_risk(Risk { message, hint, .. }: &Risk) {
    output::note(format!("risk: {message}\nhint: {hint}"));
}

pub(crate) fn can_ask() -> bool {
    std::io::stdin().is_terminal()
}

pub(crate) fn confirm(prompt: &str) -> Result<(), Failure> {
    output::confirm(prompt)?.then_some(()).ok_or_else(|| Failure::new("Nothing was changed"))
}

/// Asks about each risk, if a person is there.
pub(crate) fn consent(risks: &[Risk], yes: bool) -> Result<Consent, Failure> {
    if yes || !can_ask() {
        return Ok(if yes { Consent::All } else { Consent::Absent });
    }
    risks.iter().try_for_each(|it| confirm(&format!("{}. Continue? [y/N]", it.message)))?;
    Ok(Consent::Given(risks.iter().map(Risk::id).collect()))
}
