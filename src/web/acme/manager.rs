//! Runs the planner's actions. The leader runs one manager, and drops it when it loses leadership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use stead_routes::acme_settings::{AcmeSettings, ChallengeKind};
use tokio::sync::Mutex;

use crate::challenges::{Findings, Listeners};
use crate::client::{self, Session};
use crate::dns::{self, Providers, Resolver};
use crate::explain::OrderError;
use crate::needs::Inputs;
use crate::order::{self, Order};
use crate::plan::{Action, Attempt, Outcome, Planner};
use crate::stored::{
    Account, Certificate, Failure, Items, LocalCa, Pending, Progress, Proof, Record, Request,
    Stored,
};
use crate::{DAY, HOUR, names, now, status};

/// Longest sleep. Timers do not follow the wall clock when it jumps or the host is suspended.
const MAX_SLEEP: i64 = HOUR;
/// Delay after the records could not be read.
const READ_RETRY: i64 = 5;

/// The cluster, as the manager uses it. Errors are complete messages.
pub trait Cluster: Send + Sync {
    /// Returns the current inputs, which include every completed write.
    fn inputs(&self) -> Result<Inputs, String>;

    /// Waits until the inputs may have changed since this method last returned. Returns `false` at
    /// shutdown. Cancellation-safe.
    fn changed(&self) -> BoxFuture<'_, bool>;

    /// Writes a variable, or deletes it if `items` is `None`.
    fn write(&self, path: String, items: Option<Items>) -> BoxFuture<'_, Result<(), String>>;

    /// Returns the local CA, and creates it on first use.
    fn local_ca(&self) -> BoxFuture<'_, Result<LocalCa, String>>;

    /// Returns the ports that the proxies hold, after a short wait for any that are starting.
    fn listeners(&self) -> BoxFuture<'_, Listeners>;

    /// Waits until every node that serves the ingress answers the stored challenges.
    fn await_served(&self) -> BoxFuture<'_, Result<(), String>>;
}

/// Keeps the certificates current, until the future is dropped or no more changes can come.
pub async fn run(cluster: &dyn Cluster) {
    let context = Context { cluster, providers: Providers::default(), session: Mutex::default() };
    let (mut planner, mut warned) = (Planner::default(), BTreeMap::new());
    let mut running = FuturesUnordered::new();
    loop {
        let wake_at = match cluster.inputs() {
            Ok(inputs) => {
                let step = planner.step(&inputs, now());
                warn_about_expiry(&inputs.stored, &mut warned);
                let (context, settings) = (&context, Arc::new(inputs.settings));
                for (name, action) in step.actions {
                    running.push(context.perform(Arc::clone(&settings), name, action).boxed());
                }
                step.wake_at.unwrap_or(i64::MAX)
            }
            Err(error) => {
                tracing::warn!(error, "failed to read the certificates");
                now() + READ_RETRY
            }
        };
        if running.is_empty() {
            *context.session.lock().await = None;
        }
        let pause = wake_at.saturating_sub(now()).clamp(0, MAX_SLEEP).unsigned_abs();
        let mut finished = tokio::select! {
            has_changed = cluster.changed() => if has_changed { None } else { return },
            () = stead_sys::cluster_clock::sleep(Duration::from_secs(pause)) => None,
            Some(finished) = running.next() => Some(finished),
        };
        while let Some((name, outcome)) = finished {
            planner.finish(&name, outcome, now());
            finished = running.next().now_or_never().flatten();
        }
    }
}

/// Logs a daily warning for each of the operator's certificates that expires soon.
fn warn_about_expiry(stored: &Stored, warned: &mut BTreeMap<String, i64>) {
    let now = now();
    warned.retain(|_, at| *at > now - DAY);
    for (name, own) in &stored.own {
        if let Some(Failure { message, hint }) = status::expiry_warning(&own.0, now)
            && !warned.contains_key(name)
        {
            tracing::warn!(name, cause = message, hint, "certificate needs to be replaced");
            warned.insert(name.clone(), now);
        }
    }
}

/// State that the running actions share.
pub(crate) struct Context<'a> {
    pub(crate) cluster: &'a dyn Cluster,
    pub(crate) providers: Providers,
    /// Held while a session opens, so that concurrent orders register one account.
    session: Mutex<Option<(AcmeSettings, Session)>>,
}

impl Context<'_> {
    async fn perform(
        &self,
        settings: Arc<AcmeSettings>,
        name: String,
        action: Action,
    ) -> (String, Outcome) {
        let outcome = self.try_perform(&settings, &name, action).await.unwrap_or_else(|error| {
            tracing::warn!(name, error, "failed to store the state of a certificate");
            Outcome::WriteFailed
        });
        (name, outcome)
    }

    async fn try_perform(
        &self,
        settings: &AcmeSettings,
        name: &str,
        action: Action,
    ) -> Result<Outcome, String> {
        match action {
            Action::Save(progress) => {
                self.put(&progress).await?;
                if let (Some(failure), None) = (&progress.failure, progress.unused_since) {
                    let Failure { message, hint } = failure;
                    tracing::warn!(
                        name,
                        cause = message,
                        hint,
                        "certificate cannot be ordered yet"
                    );
                }
            }
            Action::Accept(progress) => {
                if let Some(progress) = progress {
                    self.put(&progress).await?;
                }
                self.delete::<Request>(name).await?;
            }
            Action::Remove => {
                self.delete::<Certificate>(name).await?;
                self.delete::<Progress>(name).await?;
                tracing::debug!(name, "removed an unused certificate");
            }
            Action::CleanUp(pending) => self.withdraw(settings, &pending, None).await?,
            Action::IssueLocal(progress) => {
                let issued = self.cluster.local_ca().await?.issue(name, now());
                self.put(&issued.map_err(|error| error.to_string())?).await?;
                self.put(&progress).await?;
                tracing::info!(name, "issued a certificate from the local CA");
            }
            Action::FetchRenewal(certificate, progress) => {
                return self.fetch_renewal(settings, &certificate, progress).await;
            }
            Action::Probe => return Ok(Outcome::Probed(self.probe(settings, name).await)),
            Action::Order(attempt) => self.attempt(settings, *attempt).await?,
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn put(&self, record: &impl Record) -> BoxFuture<'_, Result<(), String>> {
        let (path, items) = record.encode();
        self.cluster.write(path, Some(items))
    }

    fn delete<R: Record>(&self, name: &str) -> BoxFuture<'_, Result<(), String>> {
        self.cluster.write(R::path_of(name), None)
    }

    async fn session(&self, settings: &AcmeSettings) -> Result<Session, OrderError> {
        let mut cached = self.session.lock().await;
        if let Some((_, session)) = cached.as_ref().filter(|(used, _)| used == settings) {
            return Ok(session.clone());
        }
        let failed = |cause| order::setup(cause, order::RETRIES);
        let accounts = self.cluster.inputs().map_err(failed)?.stored.accounts;
        let stored = settings.directory.as_ref().and_then(|directory| accounts.get(directory));
        let (session, changed) = Session::open(settings, stored).await?;
        if let Some(account) = changed {
            self.put(&account).await.map_err(failed)?;
        }
        *cached = Some((settings.clone(), session.clone()));
        Ok(session)
    }

    async fn probe(&self, settings: &AcmeSettings, name: &str) -> Findings {
        let resolver = Resolver::new(settings).await;
        let record = dns::record_name(&resolver, settings, name).await;
        let mut findings = Findings { record, ..Findings::default() };
        if !names::is_wildcard(name) && settings.challenges != [ChallengeKind::Dns] {
            findings.addresses = resolver.addresses(name).await;
            findings.listeners = self.cluster.listeners().await;
        }
        findings
    }

    async fn fetch_renewal(
        &self,
        settings: &AcmeSettings,
        certificate: &Certificate,
        progress: Progress,
    ) -> Result<Outcome, String> {
        let (renewal, pause) = match self.session(settings).await {
            Ok(session) => session.renewal(certificate).await,
            Err(_) => (None, HOUR),
        };
        if renewal.is_some() && renewal != progress.renewal {
            self.put(&Progress { renewal, ..progress }).await?;
        }
        Ok(Outcome::FetchAgain(now() + pause))
    }

    async fn attempt(&self, settings: &AcmeSettings, mut attempt: Attempt) -> Result<(), String> {
        let name = attempt.progress.name.clone();
        let mut errors = Vec::new();
        for kind in attempt.challenges.clone() {
            if !errors.is_empty() {
                attempt.progress.orders.push(now());
            }
            self.put(&attempt.progress).await?;
            tracing::info!(name, challenge = kind.as_str(), "ordering a certificate");
            let error = match self.order(settings, &attempt, kind).await {
                Ok(certificate) => {
                    self.put(&certificate).await?;
                    let expires = status::format_time(certificate.not_after);
                    tracing::info!(
                        name,
                        issuer = certificate.issuer,
                        expires,
                        "obtained a certificate"
                    );
                    return self.put(&attempt.succeeded(kind, &certificate, now())).await;
                }
                Err(error) => error,
            };
            let Failure { message, hint } = error.explain(&name, kind, &attempt.findings);
            let challenge = kind.as_str();
            tracing::warn!(
                name,
                challenge,
                cause = message,
                hint,
                "failed to obtain a certificate"
            );
            let tries_next = error.depends_on_challenge();
            errors.push((kind, error));
            if !tries_next {
                break;
            }
        }
        self.put(&attempt.failed(&errors, now())).await
    }

    async fn order(
        &self,
        settings: &AcmeSettings,
        attempt: &Attempt,
        kind: ChallengeKind,
    ) -> Result<Certificate, OrderError> {
        let session = self.session(settings).await?;
        let result =
            Order { context: self, settings, session: &session, attempt, kind }.run().await;
        if !matches!(&result, Err(OrderError::Rejected(it)) if it.kind == "accountDoesNotExist") {
            return result;
        }
        // A private CA has lost its data. Only the first order that notices deletes the account.
        let mut cached = self.session.lock().await;
        if cached.take_if(|(_, it)| it.account.id() == session.account.id()).is_some() {
            let deleted = self.delete::<Account>(&attempt.progress.directory).await;
            deleted.map_err(|cause| order::setup(cause, order::RETRIES))?;
        }
        drop(cached);
        let session = self.session(settings).await?;
        Order { context: self, settings, session: &session, attempt, kind }.run().await
    }

    /// Removes a challenge's TXT record, if it has one, and then the stored challenge.
    pub(crate) async fn withdraw(
        &self,
        settings: &AcmeSettings,
        pending: &Pending,
        http: Option<&reqwest::Client>,
    ) -> Result<(), String> {
        if let Proof::Txt { record, value } = &pending.proof
            && let Some(zone) = settings.zone_of(record)
        {
            let http = match http {
                Some(http) => Ok(http.clone()),
                None => client::http_client(settings).await,
            };
            let txt = dns::Txt { zone, record, value };
            let removed = match http {
                Ok(http) => self.providers.change(&txt, dns::Change::Remove, &http).await.err(),
                Err(_) => Some(Failure::new("failed to build the HTTP client", "")),
            };
            if let Some(Failure { message, .. }) = removed {
                tracing::warn!(record, cause = message, "a TXT record may be left in the zone");
            }
        }
        self.delete::<Pending>(&pending.name).await
    }
}
