//! State that all pulls share: the HTTP clients and the token cache.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use reqwest::header::HeaderValue;
use reqwest::redirect::Policy;
use reqwest::{Client, Url};
use stead_sys::http_client::{ClientBuildError, HttpClientConfig, TlsVerify};
use tokio::sync::OnceCell;

use super::RegistryConfig;
use super::error::{RegistryError, SanitizedText};
use super::hosts::InsecureHosts;
use crate::credentials::Auth;

/// Maximum size of the token cache. A full cache is cleared, which costs one extra request per
/// repository.
const MAX_CACHED_TOKENS: usize = 256;

/// Identifies a cached `Authorization` header. A header is sent only to the origin in its key.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct TokenKey {
    pub(super) origin: String,
    pub(super) repository: String,
    pub(super) auth: Auth,
}

pub(super) struct Transport {
    config: HttpClientConfig,
    pub(super) insecure: InsecureHosts,
    verifying: OnceCell<Client>,
    unverifying: OnceCell<Client>,
    /// The last `Authorization` header that each repository accepted. Leaf lock.
    tokens: Mutex<HashMap<TokenKey, HeaderValue>>,
    /// The last stored login that each registry has rejected. Leaf lock.
    rejected: Mutex<HashMap<String, Auth>>,
    pub(super) on_rejection: std::sync::OnceLock<super::logins::OnRejection>,
}

impl Transport {
    pub(super) fn new(config: &RegistryConfig) -> Self {
        Self {
            config: config.way.clone(),
            insecure: InsecureHosts::new(&config.insecure),
            verifying: OnceCell::new(),
            unverifying: OnceCell::new(),
            tokens: Mutex::default(),
            rejected: Mutex::default(),
            on_rejection: std::sync::OnceLock::new(),
        }
    }

    /// Returns the client for `url`. It follows no redirects, and verifies the certificate unless
    /// that very server is listed as insecure.
    pub(super) async fn client(&self, url: &Url) -> Result<&Client, RegistryError> {
        let (client, verify) = if url.scheme() == "https" && self.insecure.contains(url) {
            (&self.unverifying, TlsVerify::Anybody)
        } else {
            (&self.verifying, TlsVerify::Certified)
        };
        let built = client.get_or_try_init(|| self.config.client(verify, Policy::none())).await;
        built.map_err(|error| match error {
            ClientBuildError::File { path, source } => RegistryError::File { path, source },
            error => RegistryError::Client(SanitizedText::new(&error)),
        })
    }

    /// Reports a stored login, unless that was done before.
    pub(super) fn report_rejection(&self, registry: &str, auth: &Auth) {
        let known = self
            .rejected
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(registry.to_owned(), auth.clone());
        if known.as_ref() != Some(auth) {
            tracing::warn!(registry, "registry rejected the stored login; pulling anonymously");
            self.on_rejection.get().inspect(|report| report(registry));
        }
    }

    fn tokens(&self) -> MutexGuard<'_, HashMap<TokenKey, HeaderValue>> {
        self.tokens.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn token(&self, key: &TokenKey) -> Option<HeaderValue> {
        self.tokens().get(key).cloned()
    }

    pub(super) fn store_token(&self, key: TokenKey, authorization: HeaderValue) {
        let mut tokens = self.tokens();
        if tokens.len() >= MAX_CACHED_TOKENS {
            tokens.clear();
        }
        tokens.insert(key, authorization);
    }
}
