//! The logins that a cluster stores for all of its nodes. They take precedence over a node's own.

use std::collections::BTreeMap;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::auth::Fetch;
use super::{Registries, RegistryError};
use crate::credentials::{self, Auth};
use crate::progress::Progress;
use crate::reference::{DEFAULT_REGISTRY, is_registry};
use crate::store::Store;

/// The credentials for one registry.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ClusterLogin {
    pub registry: String,
    pub username: String,
    pub password: String,
}

stead_sys::redacted_debug!(ClusterLogin, registry);

pub(super) type Source = Box<dyn Fn() -> BoxFuture<'static, Vec<ClusterLogin>> + Send + Sync>;

pub(super) type OnRejection = Box<dyn Fn(&str) + Send + Sync>;

impl ClusterLogin {
    /// Returns the registry of a host name, a URL or an image, as references spell it.
    pub fn registry_of(text: &str) -> Option<String> {
        let text = text.trim().to_ascii_lowercase();
        let host = match credentials::host(&text) {
            "hub.docker.com" => DEFAULT_REGISTRY,
            host => host,
        };
        let is_host = host.contains(['.', ':']) || host == "localhost";
        (is_host && is_registry(host)).then(|| host.to_owned())
    }

    pub(super) fn auth(&self) -> Auth {
        Auth::Basic { username: self.username.clone(), password: self.password.clone() }
    }
}

impl Registries {
    pub(super) async fn cluster_logins(&self) -> Vec<ClusterLogin> {
        match self.logins.get() {
            Some(source) => source().await,
            None => Vec::new(),
        }
    }
}

#[doc(hidden)]
impl Store {
    /// Sets the function that returns the current logins. Only the first call has an effect.
    pub fn use_logins(&self, source: Source) {
        self.inner.registries.logins.get_or_init(|| source);
    }

    /// Sets the function that receives a registry when it first rejects a stored login.
    pub fn on_rejected_login(&self, report: OnRejection) {
        self.inner.registries.transport.on_rejection.get_or_init(|| report);
    }

    /// Returns the cluster's logins as a Docker `config.json`.
    pub async fn cluster_docker_config(&self) -> serde_json::Value {
        let mut auths = BTreeMap::new();
        for it in self.inner.registries.cluster_logins().await {
            let is_hub = it.registry == DEFAULT_REGISTRY;
            let key =
                if is_hub { super::helper::DOCKER_HUB_ADDRESS.to_owned() } else { it.registry };
            auths.insert(
                key,
                BTreeMap::from([("username", it.username), ("password", it.password)]),
            );
        }
        serde_json::json!({ "auths": auths })
    }

    /// Fails unless the registry accepts the login, as `docker login` does.
    pub async fn verify_login(&self, login: &ClusterLogin) -> Result<(), RegistryError> {
        let (registries, auth, progress) = (&self.inner.registries, login.auth(), Progress::none());
        let client = registries.client(&login.registry, String::new(), &auth, &progress).await?;
        client.request("", Fetch::get("application/json")).await.map(drop).map_err(|it| it.error)
    }
}
