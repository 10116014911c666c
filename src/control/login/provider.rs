//! The identity provider of an auth method, with a cache of its metadata and keys.
//!
//! The documents are fetched when a login needs them: at first use, when they have expired, and when
//! no key verifies a signature, because the provider may have rotated its keys. At most one fetch
//! runs at a time, and a minimum interval separates two, whatever callers send.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use stead_model::Timestamp;
use stead_model::acl::Secret;
use stead_model::acl::login::{AuthMethod, AuthMethodConfig};
use stead_sys::clock;
use stead_sys::tasks::TaskSet;
use tokio::sync::{OnceCell, Semaphore};
use url::Url;

use crate::fetch::Fetcher;
use crate::jwt::{KeySet, Unverified, claims};
use crate::oidc::{DISCOVERY_PATH, Metadata};
use crate::{Claims, LoginError};

/// Time for which a key that the provider has withdrawn may still be accepted.
const CACHE_TTL: Duration = Duration::from_mins(10);
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum number of concurrent code exchanges with one provider. Further ones wait in order.
const MAX_EXCHANGES: usize = 16;
/// Nomad's prefix of most JWT errors.
const SIGNATURE_ERROR: &str = "unable to verify signature of JWT token";

/// The providers that have been used, by the name of their auth method. Empty until the first login.
#[derive(Debug, Default)]
pub struct Providers(Mutex<BTreeMap<String, Arc<Provider>>>);

impl Providers {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Provider>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the provider of `method`. A changed method gets a new one, with an empty cache.
    pub fn get(&self, method: AuthMethod, client_secret: Secret, tasks: &TaskSet) -> Arc<Provider> {
        let mut providers = self.lock();
        if let Some(provider) = providers.get(&method.name).filter(|one| one.method == method) {
            return Arc::clone(provider);
        }
        let provider = Arc::new(Provider {
            config: method.config.clone().unwrap_or_default(),
            method,
            client_secret,
            exchanges: Semaphore::new(MAX_EXCHANGES),
            tasks: tasks.clone(),
            fetcher: OnceCell::new(),
            cached: Mutex::default(),
            last_fetch: Arc::default(),
        });
        providers.insert(provider.method.name.clone(), Arc::clone(&provider));
        provider
    }

    /// Drops the provider of a deleted method.
    pub fn remove(&self, name: &str) {
        self.lock().remove(name);
    }
}

/// Verifies logins for one version of an auth method.
#[derive(Debug)]
pub struct Provider {
    pub(crate) method: AuthMethod,
    pub(crate) config: AuthMethodConfig,
    pub(crate) client_secret: Secret,
    pub(crate) exchanges: Semaphore,
    tasks: TaskSet,
    fetcher: OnceCell<Fetcher>,
    /// The last successful fetch. Never held across an await, so a slow fetch does not delay the
    /// logins that the cached keys verify.
    cached: Mutex<Option<(Instant, Arc<Documents>)>>,
    /// The last fetch. Held during the next one.
    last_fetch: Arc<tokio::sync::Mutex<Option<(Instant, Fetched)>>>,
}

type Fetched = Result<Arc<Documents>, LoginError>;

/// The public documents of a provider.
#[derive(Debug)]
pub(crate) struct Documents {
    /// Present if the keys were found by discovery.
    pub(crate) metadata: Option<Metadata>,
    keys: KeySet,
}

impl Provider {
    /// Returns the auth method.
    pub fn method(&self) -> &AuthMethod {
        &self.method
    }

    /// Verifies a JWT and returns its claims. The method must be of type JWT: an OIDC method often
    /// has no `BoundAudiences`, and would then accept the tokens of the provider's other clients.
    pub async fn verify_jwt(self: &Arc<Self>, token: &str) -> Result<Claims, LoginError> {
        self.require_type(AuthMethod::JWT)?;
        let rejected =
            |error| LoginError::Rejected(format!("unable to validate provided token: {error}"));
        let verified = self.verify(token.trim()).await?;
        let claims = verified.map_err(|error| rejected(format!("{SIGNATURE_ERROR}: {error}")))?;
        claims::check_issuer(&claims, &self.config.bound_issuer).map_err(rejected)?;
        Ok(claims)
    }

    pub(crate) fn require_type(&self, expected: &str) -> Result<(), LoginError> {
        let AuthMethod { name, kind, .. } = &self.method;
        if kind == expected {
            return Ok(());
        }
        Err(LoginError::Invalid(format!("auth-method \"{name}\" has type {kind}, not {expected}")))
    }

    /// Verifies the signature, the times and `BoundAudiences`. The inner error rejects the token.
    pub(crate) async fn verify(
        self: &Arc<Self>,
        token: &str,
    ) -> Result<Result<Claims, String>, LoginError> {
        let token = match Unverified::parse(token, &self.config.signing_algs) {
            Ok(token) => token,
            Err(error) => return Ok(Err(error)),
        };
        let mut verified = token.verify(&self.documents().await?.keys);
        if matches!(verified, Ok(None)) {
            verified = token.verify(&self.refresh().await?.keys);
        }
        Ok(verified.and_then(|claims| {
            let claims = claims.ok_or("no key of the auth method verifies the signature")?;
            claims::check_times(&claims, &self.config, Timestamp(clock::unix_nanos()))?;
            claims::check_audience(&claims, &self.config.bound_audiences)?;
            Ok(claims)
        }))
    }

    fn cached(&self) -> MutexGuard<'_, Option<(Instant, Arc<Documents>)>> {
        self.cached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cached documents, or fetches them.
    pub(crate) async fn documents(self: &Arc<Self>) -> Fetched {
        let cached = self.cached().clone();
        match cached {
            Some((at, documents)) if clock::monotonic() < at + CACHE_TTL => Ok(documents),
            _ => self.refresh().await,
        }
    }

    /// Fetches the documents, or returns the result of a recent fetch.
    async fn refresh(self: &Arc<Self>) -> Fetched {
        let mut last = Arc::clone(&self.last_fetch).lock_owned().await;
        if let Some((at, result)) = &*last
            && clock::monotonic() < *at + MIN_FETCH_INTERVAL
        {
            return result.clone();
        }
        let provider = Arc::clone(self);
        let fetch = async move {
            let result = provider.fetch().await.map(Arc::new).map_err(LoginError::Provider);
            let now = clock::monotonic();
            match &result {
                Ok(documents) => *provider.cached() = Some((now, Arc::clone(documents))),
                Err(error) => {
                    let auth_method = provider.method.name.as_str();
                    tracing::warn!(auth_method, %error, "identity provider is unavailable");
                }
            }
            *last = Some((now, result.clone()));
            result
        };
        // A caller that disconnects must not cancel the fetch, which would bypass the interval.
        self.tasks.persist("identity provider fetch", fetch).await
    }

    /// Whether the keys come from `JWKSURL`. Static keys take precedence, and discovery is last.
    fn uses_jwks_url(&self) -> bool {
        self.method.kind == AuthMethod::JWT && !self.config.jwks_url.is_empty()
    }

    pub(crate) async fn fetcher(&self) -> Result<&Fetcher, String> {
        let build = || async {
            let certificates = if self.uses_jwks_url() {
                self.config.jwks_ca_cert.clone()
            } else {
                self.config.discovery_ca_pem.join("\n")
            };
            Fetcher::new(&certificates).await
        };
        self.fetcher.get_or_try_init(build).await
    }

    async fn fetch(&self) -> Result<Documents, String> {
        let config = &self.config;
        if self.method.kind == AuthMethod::JWT && !config.jwt_validation_pub_keys.is_empty() {
            let keys = KeySet::from_pem(&config.jwt_validation_pub_keys)?;
            return Ok(Documents { metadata: None, keys });
        }
        let fetcher = self.fetcher().await?;
        let parse = |url: &str| Url::parse(url).map_err(|error| format!("invalid URL: {error}"));
        let (metadata, jwks_url) = if self.uses_jwks_url() {
            (None, parse(&config.jwks_url)?)
        } else {
            let issuer = config.oidc_discovery_url.trim_end_matches('/');
            let json = fetcher.get(&parse(&format!("{issuer}{DISCOVERY_PATH}"))?, None).await;
            let metadata = json
                .and_then(|json| Metadata::parse(&json, issuer))
                .map_err(|error| format!("failed to fetch the OIDC discovery document: {error}"))?;
            let jwks_url = metadata.jwks_uri.clone();
            (Some(metadata), jwks_url)
        };
        let keys = fetcher.get(&jwks_url, None).await.and_then(|json| KeySet::from_jwks(&json));
        let keys = keys.map_err(|error| format!("failed to fetch the provider's keys: {error}"))?;
        Ok(Documents { metadata, keys })
    }
}
