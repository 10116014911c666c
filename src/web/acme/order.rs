//! One ACME order for one name, from its creation to the certificate.

use std::time::Duration;

use instant_acme::{
    AuthorizationStatus, ChallengeType, Error, Identifier, KeyAuthorization, NewOrder, OrderStatus,
    RetryPolicy,
};
use stead_routes::acme_settings::{AcmeSettings, ChallengeKind};
use stead_routes::table::{Challenge, KeyPair};

use crate::client::{self, Session};
use crate::dns::{self, Resolver};
use crate::explain::{OrderError, Problem};
use crate::manager::Context;
use crate::plan::Attempt;
use crate::stored::{Certificate, Failure, Pending, Proof, Source};
use crate::x509;

const POLLING: RetryPolicy = RetryPolicy::new()
    .initial_delay(Duration::from_millis(100))
    .backoff(1.5)
    .timeout(Duration::from_mins(3));

pub(crate) struct Order<'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) settings: &'a AcmeSettings,
    pub(crate) session: &'a Session,
    pub(crate) attempt: &'a Attempt,
    pub(crate) kind: ChallengeKind,
}

impl Order<'_> {
    /// Places the order. Its challenge is withdrawn whether or not it succeeds.
    pub(crate) async fn run(&self) -> Result<Certificate, OrderError> {
        let mut order = self.create().await?;
        let mut pending = None;
        let validated = self.validate(&mut order, &mut pending).await;
        if let Some(pending) = pending {
            // After a failure the record remains, and the planner withdraws it again.
            drop(self.context.withdraw(self.settings, &pending, Some(&self.session.http)).await);
        }
        validated?;
        let key = order.finalize().await?;
        let chain = order.poll_certificate(&POLLING).await?;
        let name = &self.attempt.progress.name;
        let unusable = |cause| OrderError::Unreachable(format!("unusable certificate: {cause}"));
        let mut certificate =
            x509::read(&chain, &key, Source::Acme).map_err(|cause| unusable(cause.to_string()))?;
        if !certificate.pair.names.contains(name) {
            return Err(unusable("it is for another name".to_owned()));
        }
        certificate.pair.names = vec![name.clone()];
        let directory = self.attempt.progress.directory.clone();
        Ok(Certificate { name: name.clone(), directory, ..certificate })
    }

    async fn create(&self) -> Result<instant_acme::Order, OrderError> {
        let identifiers = [Identifier::Dns(self.attempt.progress.name.clone())];
        let new = || match &self.settings.profile {
            Some(profile) => NewOrder::new(&identifiers).profile(profile),
            None => NewOrder::new(&identifiers),
        };
        let account = &self.session.account;
        if let Some(id) = self.attempt.replaces.as_ref().and_then(client::identifier) {
            // The CA may lack ARI, or already have a replacement from before a snapshot restore.
            match account.new_order(&new().replaces(id)).await.map_err(OrderError::from) {
                Err(
                    OrderError::Rejected(_)
                    | OrderError::Unreachable(_)
                    | OrderError::Unavailable(_),
                ) => {}
                result => return result,
            }
        }
        Ok(account.new_order(&new()).await?)
    }

    /// Proves control of the name. Sets `pending` as soon as there is something to withdraw.
    async fn validate(
        &self,
        order: &mut instant_acme::Order,
        pending: &mut Option<Pending>,
    ) -> Result<(), OrderError> {
        let mut authorizations = order.authorizations();
        let authorization = authorizations.next().await.transpose()?;
        if let Some(mut authorization) = authorization
            && authorization.status == AuthorizationStatus::Pending
        {
            let mut challenge = authorization
                .challenge(match self.kind {
                    ChallengeKind::Dns => ChallengeType::Dns01,
                    ChallengeKind::Http => ChallengeType::Http01,
                    ChallengeKind::TlsAlpn => ChallengeType::TlsAlpn01,
                })
                .ok_or_else(|| {
                    let message = format!("the CA does not offer {}", self.kind.as_str());
                    setup(message, "change `ingress.acme.challenges`")
                })?;
            let proof = self.proof(&challenge.token, &challenge.key_authorization())?;
            let name = self.attempt.progress.name.clone();
            self.present(pending.insert(Pending { name, proof })).await?;
            challenge.set_ready().await.map_err(|error| match error {
                Error::Api(problem) if problem.status.is_none_or(|status| status < 500) => {
                    OrderError::Invalid(problem.into())
                }
                other => other.into(),
            })?;
        }
        let summary = match order.poll_ready(&POLLING).await {
            Ok(OrderStatus::Ready) => return Ok(()),
            Ok(_) => Problem { kind: String::new(), detail: "the order is invalid".to_owned() },
            Err(Error::Api(problem)) => problem.into(),
            Err(error) => return Err(error.into()),
        };
        Err(OrderError::Invalid(challenge_error(order).await.unwrap_or(summary)))
    }

    fn proof(&self, token: &str, key: &KeyAuthorization) -> Result<Proof, OrderError> {
        Ok(match self.kind {
            ChallengeKind::Dns => {
                Proof::Txt { record: self.attempt.findings.record.clone(), value: key.dns_value() }
            }
            ChallengeKind::Http => Proof::Served(Challenge::Http {
                token: token.to_owned(),
                response: key.as_str().to_owned(),
            }),
            ChallengeKind::TlsAlpn => {
                let pair = alpn_certificate(&self.attempt.progress.name, key.digest().as_ref());
                let failed =
                    |cause| setup(format!("failed to generate a certificate: {cause}"), RETRIES);
                Proof::Served(Challenge::TlsAlpn(pair.map_err(failed)?))
            }
        })
    }

    /// Stores the proof, and waits until the CA can see it.
    async fn present(&self, pending: &Pending) -> Result<(), OrderError> {
        self.context.put(pending).await.map_err(|cause| setup(cause, RETRIES))?;
        match &pending.proof {
            Proof::Served(_) => {
                let served = self.context.cluster.await_served().await;
                served.map_err(|cause| setup(cause, "check the nodes with `stead ingress status`"))
            }
            Proof::Txt { record, value } => {
                let Some(zone) = self.settings.zone_of(record) else { return Ok(()) };
                let txt = dns::Txt { zone, record, value };
                let added =
                    self.context.providers.change(&txt, dns::Change::Add, &self.session.http);
                added.await.map_err(OrderError::Setup)?;
                let resolver = Resolver::new(self.settings).await;
                txt.await_propagation(&resolver).await.map_err(OrderError::Setup)
            }
        }
    }
}

pub(crate) const RETRIES: &str = "wait; stead retries";

pub(crate) fn setup(message: String, hint: &str) -> OrderError {
    OrderError::Setup(Failure::new(message, hint))
}

async fn challenge_error(order: &mut instant_acme::Order) -> Option<Problem> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let state = authorization.refresh().await.ok()?;
    state.challenges.iter().find_map(|challenge| challenge.error.clone()).map(Problem::from)
}

/// Generates the certificate for TLS-ALPN-01 (RFC 8737).
fn alpn_certificate(name: &str, digest: &[u8]) -> Result<KeyPair, rcgen::Error> {
    let names = vec![name.to_owned()];
    let mut params = rcgen::CertificateParams::new(names.clone())?;
    params.custom_extensions = vec![rcgen::CustomExtension::new_acme_identifier(digest)];
    let key = rcgen::KeyPair::generate()?;
    Ok(KeyPair { names, chain: params.self_signed(&key)?.pem(), key: key.serialize_pem() })
}
