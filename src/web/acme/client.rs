//! The connection to an ACME CA: HTTP transport, the account, and renewal information.

use std::fmt;
use std::pin::Pin;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine as _};
use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt as _, Full};
use instant_acme::{BodyWrapper, BytesResponse, CertificateIdentifier, Error, ExternalAccountKey};
use reqwest::redirect::Policy;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use sha2::{Digest as _, Sha256};
use stead_routes::acme_settings::{AcmeSettings, Secret};
use stead_sys::http_client::{HttpClientConfig, TlsVerify};
use stead_sys::{error, tasks, text_file};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

use crate::explain::{OrderError, Problem};
use crate::stored::{Account, Certificate, Failure, Renewal};
use crate::{DAY, HOUR, MINUTE};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Bounds of the retry delay that a CA can request.
const PAUSE: (i64, i64) = (1, 8 * DAY);
/// Bounds of the interval between two requests for a renewal window.
const RENEWAL_INTERVAL: (i64, i64) = (MINUTE, 12 * HOUR);

/// Builds the client for the CA and the DNS providers.
pub(crate) async fn http_client(settings: &AcmeSettings) -> Result<reqwest::Client, OrderError> {
    provider_client(settings).await.map_err(OrderError::Unreachable)
}

/// Like [`http_client`], for use outside an order.
pub(crate) async fn provider_client(settings: &AcmeSettings) -> Result<reqwest::Client, String> {
    let ca_certificates = settings.ca_file.iter().cloned().collect();
    let config = HttpClientConfig { ca_certificates, ..HttpClientConfig::default() };
    let client = config.client(TlsVerify::Certified, Policy::none()).await;
    client.map_err(|cause| error::chain(&cause))
}

/// Sends a request, and reads a response of bounded size.
pub(crate) async fn send(
    request: reqwest::RequestBuilder,
) -> Result<http::Response<Bytes>, String> {
    let failed = |cause: reqwest::Error| error::chain(&cause.without_url());
    let mut response = request.timeout(REQUEST_TIMEOUT).send().await.map_err(failed)?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(format!("the response is longer than {MAX_RESPONSE_BYTES} bytes"));
        }
        body.extend_from_slice(&chunk);
    }
    let mut complete = http::Response::new(Bytes::from(body));
    *complete.status_mut() = response.status();
    *complete.headers_mut() = std::mem::take(response.headers_mut());
    Ok(complete)
}

/// Returns a credential's value.
pub(crate) async fn reveal(secret: &Secret) -> Result<String, String> {
    match secret {
        Secret::Text(text) => Ok(text.trim().to_owned()),
        Secret::File(path) => {
            let file = path.clone();
            let text = tasks::blocking(move || text_file::read(file)).await;
            let text =
                text.map_err(|cause| format!("failed to read {}: {cause}", path.display()))?;
            Ok(text.trim().to_owned())
        }
    }
}

/// Returns a key that is written in either Base64 alphabet.
pub(crate) async fn reveal_key(secret: &Secret) -> Result<Vec<u8>, String> {
    let text = reveal(secret).await?.replace('-', "+").replace('_', "/");
    let key = BASE64_STANDARD_NO_PAD.decode(text.trim_end_matches('='));
    key.map_err(|_| "invalid key: expected Base64".to_owned())
}

/// A response with a retry delay. `instant-acme` drops the headers of an error response, so the
/// transport reports it.
#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
struct Throttled {
    until: i64,
    detail: String,
}

impl Throttled {
    fn of(response: &http::Response<Bytes>, now: i64) -> Option<Self> {
        let header = response.headers().get(http::header::RETRY_AFTER);
        let pause = header.and_then(|value| {
            let text = value.to_str().ok()?.trim();
            let date = || Some(OffsetDateTime::parse(text, &Rfc2822).ok()?.unix_timestamp() - now);
            text.parse().ok().or_else(date)
        });
        let pause: i64 = match response.status() {
            StatusCode::TOO_MANY_REQUESTS => pause.unwrap_or(HOUR),
            status if status.is_client_error() || status.is_server_error() => pause?,
            _ => return None,
        };
        let body: serde_json::Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let detail = body["detail"].as_str();
        Some(Self {
            until: now + pause.clamp(PAUSE.0, PAUSE.1),
            detail: detail.map_or_else(|| response.status().to_string(), str::to_owned),
        })
    }
}

/// A server error without a problem document, such as a maintenance page.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Unavailable(StatusCode);

/// Converts a response with a status of 500 or above, which `instant-acme` would parse as JSON.
fn server_error(response: &http::Response<Bytes>) -> Error {
    let problem = stead_sys::json::from_slice::<instant_acme::Problem>(response.body()).ok();
    let unavailable = || Error::Other(Box::new(Unavailable(response.status())));
    problem.filter(|it| it.r#type.is_some()).map_or_else(unavailable, Error::Api)
}

struct Transport(reqwest::Client);

impl instant_acme::HttpClient for Transport {
    fn request(
        &self,
        request: http::Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let (parts, body) = request.into_parts();
        let request = self.0.request(parts.method, parts.uri.to_string()).headers(parts.headers);
        Box::pin(async move {
            let Ok(body) = body.collect().await;
            let body = body.to_bytes();
            let request = if body.is_empty() { request } else { request.body(body) };
            let response = send(request).await.map_err(|cause| Error::Other(cause.into()))?;
            match Throttled::of(&response, crate::now()) {
                Some(throttled) => Err(Error::Other(Box::new(throttled))),
                None if response.status().is_server_error() => Err(server_error(&response)),
                None => Ok(BytesResponse::from(response.map(Full::new))),
            }
        })
    }
}

impl From<instant_acme::Problem> for Problem {
    fn from(problem: instant_acme::Problem) -> Self {
        let specific = problem.subproblems.into_iter().next().filter(|it| it.r#type.is_some());
        let (kind, detail) =
            specific.map_or((problem.r#type, problem.detail), |it| (it.r#type, it.detail));
        let kind = kind.unwrap_or_default().rsplit(':').next().unwrap_or_default().to_owned();
        Self { detail: detail.unwrap_or_else(|| kind.clone()), kind }
    }
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(problem) => Self::Rejected(problem.into()),
            Error::Other(cause) => match cause.downcast::<Throttled>() {
                Ok(throttled) => {
                    Self::Throttled { until: throttled.until, detail: throttled.detail }
                }
                Err(cause) if cause.is::<Unavailable>() => Self::Unavailable(cause.to_string()),
                Err(cause) => Self::Unreachable(cause.to_string()),
            },
            Error::Json(cause) => Self::Unreachable(format!("the response is not ACME: {cause}")),
            other => Self::Unreachable(other.to_string()),
        }
    }
}

/// An account at the configured CA.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) http: reqwest::Client,
    pub(crate) account: instant_acme::Account,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Session").field(&self.account.id()).finish()
    }
}

impl Session {
    /// Uses the `stored` account, or registers one. Also returns the record if it has changed.
    pub(crate) async fn open(
        settings: &AcmeSettings,
        stored: Option<&Account>,
    ) -> Result<(Self, Option<Account>), OrderError> {
        let http = http_client(settings).await?;
        let builder = instant_acme::Account::builder_with_http(Box::new(Transport(http.clone())));
        let mailto = settings.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = mailto.as_deref();
        let credentials =
            stored.and_then(|stored| stead_sys::json::from_str(&stored.credentials).ok());
        if let (Some(stored), Some(credentials)) = (stored, credentials) {
            let account = builder.from_credentials(credentials).await?;
            let mut changed = None;
            if stored.email != settings.email {
                // A rejected address must not stop renewals.
                match account.update_contacts(contact.as_slice()).await {
                    Ok(()) => {
                        changed = Some(Account { email: settings.email.clone(), ..stored.clone() });
                    }
                    Err(error) => {
                        tracing::warn!(%error, "failed to update the ACME contact address");
                    }
                }
            }
            return Ok((Self { http, account }, changed));
        }
        let mut binding = None;
        if let Some(external) = &settings.external_account {
            let key = reveal_key(&external.hmac_key).await.map_err(|cause| {
                OrderError::Setup(Failure::new(cause, "correct `ingress.acme.eab_hmac_key`"))
            })?;
            binding = Some(ExternalAccountKey::new(external.key_id.clone(), &key));
        }
        let new = instant_acme::NewAccount {
            contact: contact.as_slice(),
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let directory = settings.directory.clone().unwrap_or_default();
        let (account, credentials) =
            builder.create(&new, directory.clone(), binding.as_ref()).await?;
        tracing::info!(account = account.id(), "registered an ACME account");
        let credentials = serde_json::to_string(&credentials).map_err(Error::Json)?;
        let record = Account { directory, email: settings.email.clone(), credentials };
        Ok((Self { http, account }, Some(record)))
    }

    /// Fetches the CA's suggestion (RFC 9773), and returns it with the seconds until the next fetch.
    pub(crate) async fn renewal(&self, certificate: &Certificate) -> (Option<Renewal>, i64) {
        let Some(id) = identifier(certificate) else { return (None, RENEWAL_INTERVAL.1) };
        match self.account.renewal_info(&id).await {
            Ok((info, pause)) => {
                let window = info.suggested_window;
                let at =
                    pick(certificate, window.start.unix_timestamp(), window.end.unix_timestamp());
                let pause = i64::try_from(pause.as_secs()).unwrap_or(i64::MAX);
                let renewal = at.map(|at| Renewal { serial: certificate.serial.clone(), at });
                (renewal, pause.clamp(RENEWAL_INTERVAL.0, RENEWAL_INTERVAL.1))
            }
            Err(Error::Unsupported(_)) => (None, RENEWAL_INTERVAL.1),
            Err(error) => {
                tracing::debug!(name = certificate.name, %error, "failed to fetch the renewal window");
                (None, HOUR)
            }
        }
    }
}

/// Returns the identifier of a certificate in ARI requests and in `replaces`.
pub(crate) fn identifier(certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let leaf = CertificateDer::from_pem_slice(certificate.pair.chain.as_bytes()).ok()?;
    CertificateIdentifier::try_from(&leaf).ok().map(CertificateIdentifier::into_owned)
}

/// Picks a time in the window. The serial number selects it, so every leader picks the same.
fn pick(certificate: &Certificate, start: i64, end: i64) -> Option<i64> {
    let share = i64::from(Sha256::digest(&certificate.serial)[0]);
    let latest = certificate.not_after - (certificate.not_after - certificate.not_before) / 10;
    (end > start).then(|| latest.min(start + (end - start) * share / 256))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the error of a registration at a CA that sends `response`.
    async fn error_after(response: &str) -> OrderError {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let directory = format!("http://{}/dir", listener.local_addr().unwrap());
        let serve = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        rustls::crypto::ring::default_provider().install_default().unwrap_or_default();
        let transport = Transport(reqwest::Client::builder().no_proxy().build().unwrap());
        let builder = instant_acme::Account::builder_with_http(Box::new(transport));
        let new = instant_acme::NewAccount {
            contact: &[],
            terms_of_service_agreed: true,
            only_return_existing: false,
        };
        let ((), result) = tokio::join!(serve, builder.create(&new, directory, None));
        OrderError::from(result.err().unwrap())
    }

    #[tokio::test]
    async fn an_error_page_is_a_fault_of_the_ca() {
        for body in ["<h1>Maintenance</h1>", "", "{}"] {
            let error = error_after(&format!("HTTP/1.1 503 No\r\n\r\n{body}")).await;
            assert_eq!(error, OrderError::Unavailable("503 Service Unavailable".to_owned()));
        }
        let error = error_after("HTTP/1.1 500 No\r\n\r\n{\"type\": \"a:serverInternal\"}").await;
        assert!(matches!(error, OrderError::Rejected(_)) && error.is_harmless());
    }

    #[tokio::test]
    async fn a_rate_limit_reaches_the_caller_with_its_end() {
        let before = crate::now();
        let response = "HTTP/1.1 429 No\r\nretry-after: 600\r\n\r\n{\"detail\": \"too many\"}";
        let error = error_after(response).await;
        let OrderError::Throttled { until, detail } = error else { panic!("{error:?}") };
        assert!((before + 600..=crate::now() + 600).contains(&until) && detail == "too many");
    }

    #[test]
    fn retry_after_is_read_in_both_forms() {
        const NOW: i64 = 1_800_000_000;
        for (status, header, pause) in [
            (429, "120", Some(120)),
            (429, "Fri, 15 Jan 2027 09:00:00 GMT", Some(HOUR)),
            (429, "soon", Some(HOUR)),
            (429, "99999999999", Some(8 * DAY)),
            (503, "-5", Some(1)),
            (503, "", None),
            (200, "120", None),
        ] {
            let response = http::Response::builder().status(status).header("retry-after", header);
            let throttled = Throttled::of(&response.body(Bytes::new()).unwrap(), NOW);
            assert_eq!(throttled.map(|it| it.until - NOW), pause, "{status} {header}");
        }
    }
}
