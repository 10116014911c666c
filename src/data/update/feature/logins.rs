//! The cluster's logins for registries. A node reads them whenever it contacts a registry, and never
//! writes them to its disk. No HTTP route returns a password.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use serde_json::{Value, json};
use stead_alert::{Alert, Event};
use stead_feature::calls::within;
use stead_feature::{Context, NodeMethod, RpcError, ServedBy, Store, fail};
use stead_http::node_api::NodeApiResult;
use stead_image::{ClusterLogin, Digest, RegistryError};
use stead_sys::error::{Error, ErrorKind};
use stead_sys::sort::Order as _;

const PREFIX: &str = "registry-logins/";
const METHOD: &str = "registry-logins";
const READ_TIMEOUT: Duration = Duration::from_secs(2);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(15);

fn path(registry: &str) -> String {
    format!("{PREFIX}{}", Digest::of(registry.as_bytes()).hex())
}

fn parse(registry: &str) -> NodeApiResult<String> {
    let text = "invalid registry: expected a host name, such as ghcr.io or docker.io";
    ClusterLogin::registry_of(registry).ok_or_else(|| fail(ErrorKind::Invalid, text))
}

fn all(store: &Store) -> NodeApiResult<Vec<ClusterLogin>> {
    Ok(store.list(PREFIX)?.into_values().collect())
}

pub(super) fn list(store: &Store) -> NodeApiResult<Value> {
    let mut all = all(store)?;
    all.order_by(|a, b| a.registry.cmp(&b.registry));
    Ok(all.iter().map(|it| json!({ "Registry": it.registry, "Username": it.username })).collect())
}

/// Stores a login unless its registry rejects it.
pub(super) async fn put(cx: &Context, mut login: ClusterLogin) -> NodeApiResult<Value> {
    login.registry = parse(&login.registry)?;
    let ClusterLogin { registry, username, password, .. } = &login;
    if username.is_empty() || username.contains(':') || password.is_empty() {
        let text = "invalid login: expected a user name without `:`, and a password or token";
        return Err(fail(ErrorKind::Invalid, text));
    }
    let verify = async { Some(cx.node.as_ref()?.images()?.verify_login(&login).await) };
    let doubt = match tokio::time::timeout(VERIFY_TIMEOUT, Box::pin(verify)).await {
        Ok(Some(Ok(()))) => None,
        Ok(Some(Err(error))) if matches!(error.cause(), RegistryError::Unauthorized { .. }) => {
            let text = format!("the registry {registry} rejects this user name or password");
            let hint = "most registries need an access token that may read images";
            return Err(Error::new(ErrorKind::Invalid, text).hint(hint).into());
        }
        Ok(Some(Err(error))) => Some(error.to_string()),
        Ok(None) => Some("the leader runs no containers".to_owned()),
        Err(_) => Some("the registry did not respond".to_owned()),
    };
    cx.store()?.put(&path(registry), &login).await?;
    let warning = doubt.map(|it| format!("Pull an image to test the login, because {it}."));
    Ok(json!({ "Warnings": warning.as_slice() }))
}

pub(super) async fn remove(store: &Store, registry: &str) -> NodeApiResult<()> {
    let registry = parse(registry)?;
    if !store.contains(&path(&registry)) {
        return Err(fail(ErrorKind::NotFound, format!("there is no login for {registry}")));
    }
    store.delete(&path(&registry)).await
}

/// Sends one alert for each version of a login that a registry rejects.
pub(super) async fn report(cx: &super::Updates, registry: &str) -> NodeApiResult<()> {
    let registry = parse(registry)?;
    let key = stead_model::VariableKey::new(
        stead_model::acl::MAINTENANCE_NAMESPACE,
        path(&registry).as_str(),
    );
    let version = cx.store()?.0.state().variable(&key).map_or(0, |it| it.metadata.modify_index);
    let title = format!("The registry {registry} rejects its stored login");
    let detail = "Public images are still pulled, but private ones are not.\nRun `stead image login` with a new token.";
    let alert = Alert::new(Event::UpdateFailed, &format!("registry {registry}"), &title, detail);
    cx.alerts.notify(alert, &version.to_string()).await;
    Ok(())
}

pub(super) fn node_method() -> NodeMethod {
    NodeMethod::new(METHOD, ServedBy::AnyServer, |server, _, (): ()| {
        std::future::ready(all(&Store(server)).map_err(|it| RpcError::new(it.kind, it.text)))
    })
}

async fn read(cx: &Context) -> NodeApiResult<Vec<ClusterLogin>> {
    if let Ok(store) = cx.store() {
        return all(&store);
    }
    let call = async {
        cx.node()?.following().await;
        cx.call_rpc(METHOD, &(), READ_TIMEOUT).await
    };
    within(READ_TIMEOUT, "no server responds", call).await?
}

/// Connects the node's image store. Without a server, it uses the logins that it last read.
pub(super) fn provide(cx: &Arc<Context>) {
    let Some(node) = &cx.node else { return };
    let Some(images) = node.images() else { return };
    // The context owns the store.
    let weak = Arc::downgrade(cx);
    images.on_rejected_login(Box::new(move |registry| {
        let (Some(cx), registry) = (weak.upgrade(), registry.to_owned()) else { return };
        cx.tasks.clone().spawn("registry login", async move {
            // The node's log has it too.
            drop(cx.call_leader::<Value>("updates/login", &registry, VERIFY_TIMEOUT).await);
        });
    }));
    let (cx, last) = (Arc::downgrade(cx), Arc::new(Mutex::new(Vec::new())));
    images.use_logins(Box::new(move || {
        let (cx, last) = (cx.upgrade(), Arc::clone(&last));
        async move {
            let Some(cx) = cx else { return Vec::new() };
            let current = read(&cx).await;
            let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
            match current {
                Ok(logins) => *last = logins,
                Err(error) => tracing::debug!(%error, "failed to read the registry logins"),
            }
            Vec::clone(&last)
        }
        .boxed()
    }));
}
