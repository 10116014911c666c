//! The calls to the Hetzner Cloud API. None is retried here: the caller first checks whether a
//! failed call took effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::redirect::Policy;
use reqwest::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use stead_api::decode::from_value;
use stead_api_client::{Ignored, views};
use stead_sys::error;
use stead_sys::http_client::{HttpClientConfig, TlsVerify};
use stead_sys::sort::Order as _;
use stead_sys::text::{escape_controls, excerpt};
use url::Url;

use super::pace::Pace;
use super::{Group, Template, actions};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 8 << 20;
const MAX_MESSAGE_CHARS: usize = 300;
/// Pages of 50 items.
const MAX_PAGES: u64 = 40;

/// The fields of a server that the autoscaler uses. A response that lacks the labels or the
/// protection is invalid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Server {
    pub id: u64,
    pub name: String,
    pub status: String,
    pub labels: BTreeMap<String, String>,
    /// IDs of the attached volumes.
    #[serde(default)]
    pub volumes: Vec<u64>,
    pub protection: Protection,
}

/// The operations that Hetzner refuses for a server.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
pub struct Protection {
    pub delete: bool,
}

views! { "snake_case"
    struct Page { meta: Meta }
    struct Meta { pagination: Pagination }
    struct Pagination { next_page: Option<Ignored> }
    struct Resource { id: Option<u64> }
    struct Rejection { error: Cause }
    struct Cause { code: String, message: Option<String>, details: Value }
    /// The `details` of the code `invalid_input`.
    struct InvalidInput { fields: Vec<Field> }
    struct Field { name: String, messages: Vec<String> }
}

/// Reads a successful response. The error omits the cause, which could quote a password.
pub(super) fn view<T: DeserializeOwned>(json: Value) -> Result<T, ApiError> {
    from_value(json).map_err(|_| ApiError::Uncertain("Hetzner returned unexpected JSON".to_owned()))
}

/// Failure of a call. The texts never contain the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ApiError {
    /// The call had no effect, and a retry would fail too.
    #[error("{0}")]
    Rejected(String),
    /// The call may have had an effect, and a retry may succeed.
    #[error("{0}")]
    Uncertain(String),
}

/// A client for one project. Cheap to clone; clones share connections.
#[derive(Clone)]
pub struct Api {
    http: reqwest::Client,
    endpoint: Url,
    pub(super) token: String,
    pace: Arc<Pace>,
}

stead_sys::redacted_debug!(Api);

impl Api {
    /// Creates a client without a token. Takes about 100 ms.
    pub async fn new(endpoint: &str) -> Result<Self, String> {
        let endpoint = Url::parse(&format!("{}/", endpoint.trim_end_matches('/')));
        let endpoint = endpoint.map_err(|cause| format!("invalid Hetzner endpoint: {cause}"))?;
        let http = HttpClientConfig::default().client(TlsVerify::Certified, Policy::none()).await;
        let http = http.map_err(|it| error::chain(&it))?;
        Ok(Self { http, endpoint, token: String::new(), pace: Arc::default() })
    }

    /// Returns a client that authenticates with `token`.
    pub fn with_token(&self, token: &str) -> Result<Self, String> {
        let token = token.trim();
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("invalid Hetzner token: expected one word".to_owned());
        }
        Ok(Self { token: token.to_owned(), ..self.clone() })
    }

    /// Returns the servers that count towards the size of `group`, sorted by ID.
    pub async fn servers(&self, group: &Group) -> Result<Vec<Server>, ApiError> {
        let selector = group.selector();
        let query = [("label_selector", selector.as_str())];
        let mut servers = self.list::<Server>("servers", &query).await?;
        servers.retain(|server| group.contains(server));
        servers.order_by_key(|server| server.id);
        servers.dedup_by_key(|server| server.id);
        Ok(servers)
    }

    /// Returns the project's server with this name.
    pub async fn server(&self, name: &str) -> Result<Option<Server>, ApiError> {
        let servers = self.list::<Server>("servers", &[("name", name)]).await?;
        Ok(servers.into_iter().find(|server| server.name == name))
    }

    /// Returns all pages of the collection `kind`.
    pub(super) async fn list<T: DeserializeOwned>(
        &self,
        kind: &str,
        filter: &[(&str, &str)],
    ) -> Result<Vec<T>, ApiError> {
        let (action, mut all) = (format!("list {kind}"), Vec::new());
        for page in 1..=MAX_PAGES {
            let page = page.to_string();
            let mut query = vec![("sort", "id"), ("per_page", "50"), ("page", page.as_str())];
            query.extend_from_slice(filter);
            let body = self.call(&action, Method::GET, kind, &query, None).await?;
            let invalid =
                |_| ApiError::Uncertain(format!("Hetzner returned an invalid list of {kind}"));
            all.extend(stead_sys::json::from_ref::<Vec<T>>(&body[kind]).map_err(invalid)?);
            if view::<Page>(body)?.meta.pagination.next_page.is_none() {
                return Ok(all);
            }
        }
        Err(ApiError::Rejected(format!("failed to {action}: more than {MAX_PAGES} pages")))
    }

    /// Creates the server `name`. Names are unique in a project, so a repeat creates nothing.
    pub async fn create(
        &self,
        group: &Group,
        name: &str,
        template: &Template,
        user_data: &str,
    ) -> Result<(), ApiError> {
        self.start_creation(group, name, template, user_data).await.map(drop)
    }

    /// Like [`Self::create`], but returns the IDs of the actions that decide the result.
    pub async fn start_creation(
        &self,
        group: &Group,
        name: &str,
        template: &Template,
        user_data: &str,
    ) -> Result<Vec<u64>, ApiError> {
        let ssh_keys = self.ids("ssh_keys", &template.ssh_keys).await?;
        let mut labels = template.labels.clone();
        labels.extend(group.labels(name));
        let firewalls = self.ids("firewalls", &template.firewalls).await?;
        let firewalls: Vec<Value> = firewalls.iter().map(|id| json!({"firewall": id})).collect();
        let networks = self.ids("networks", &template.networks).await?;
        let placement = self.ids("placement_groups", template.placement_group.as_slice()).await?;
        let mut body = json!({
            "name": name,
            "server_type": template.server_type,
            "image": template.image,
            "labels": labels,
            "user_data": user_data,
            "ssh_keys": ssh_keys,
            "networks": networks,
            "firewalls": firewalls,
            "public_net": {"enable_ipv4": template.has_ipv4, "enable_ipv6": template.has_ipv6},
        });
        if let Some(location) = &template.location {
            body["location"] = json!(location);
        }
        if let Some(id) = placement.first() {
            body["placement_group"] = json!(id);
        }
        // The response holds a root password.
        let created = self.call("create the server", Method::POST, "servers", &[], Some(body));
        actions::started(created.await?)
    }

    /// Deletes a server, and waits for the result.
    pub async fn delete(&self, id: u64) -> Result<(), ApiError> {
        let path = format!("servers/{id}");
        self.perform("delete the server", Method::DELETE, &path, None).await
    }

    /// Resolves the names among `items` in the collection `kind`.
    async fn ids(&self, kind: &str, items: &[String]) -> Result<Vec<u64>, ApiError> {
        let mut ids = Vec::new();
        for item in items {
            if let Ok(id) = item.parse() {
                ids.push(id);
                continue;
            }
            let action = format!("find `{}` among the {kind}", excerpt(item));
            let query = [("name", item.as_str())];
            let body = self.call(&action, Method::GET, kind, &query, None).await?;
            let missing = || ApiError::Rejected(format!("failed to {action} of the project"));
            ids.push(view::<Resource>(body[kind][0].clone())?.id.ok_or_else(missing)?);
        }
        Ok(ids)
    }

    pub(super) async fn call(
        &self,
        action: &str,
        method: Method,
        path: &str,
        query: &[(&str, &str)],
        body: Option<Value>,
    ) -> Result<Value, ApiError> {
        let uncertain = |cause: &str| ApiError::Uncertain(format!("failed to {action}: {cause}"));
        let transport = |cause: reqwest::Error| uncertain(&error::chain(&cause.without_url()));
        let mut url = self.endpoint.join(path).map_err(|cause| uncertain(&cause.to_string()))?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let mut request = self.http.request(method, url).bearer_auth(&self.token);
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
        }
        self.pace.wait().await;
        let mut response = request.timeout(REQUEST_TIMEOUT).send().await.map_err(transport)?;
        self.pace.record(response.status(), response.headers());
        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(transport)? {
            if bytes.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(uncertain("the response is too long"));
            }
            bytes.extend_from_slice(&chunk);
        }
        let body =
            if bytes.is_empty() { Ok(Value::Null) } else { stead_sys::json::from_slice(&bytes) };
        if response.status().is_success() {
            return body.map_err(|_| uncertain("the response is not JSON"));
        }
        Err(failure(action, response.status(), body.unwrap_or_default(), &self.token))
    }
}

/// Describes the error of a response or an action, after the words `start`.
pub(super) fn explain(start: &str, error: Cause, token: &str) -> String {
    let (code, message) = (&*error.code, error.message.as_deref().unwrap_or("no reason given"));
    let mut parts = vec![format!("{start} {code}: {message}")];
    let InvalidInput { fields } = from_value(error.details).unwrap_or_default();
    for Field { name, messages } in fields {
        parts.extend(messages.iter().map(|message| format!("({name}: {message})")));
    }
    let cause = parts.join(" ").replace(token, "<redacted>");
    let cause: String = escape_controls(&cause, &[]).chars().take(MAX_MESSAGE_CHARS).collect();
    let hint = match code {
        "unauthorized" | "token_readonly" => "; hint: use an API token with read and write access",
        "resource_limit_exceeded" => "; hint: raise the project's limit, or lower `max`",
        "resource_unavailable" | "placement_error" => {
            "; hint: choose another hcloud_server_type or hcloud_location"
        }
        _ => "",
    };
    format!("{cause}{hint}")
}

/// Classifies an error response.
pub(super) fn failure(action: &str, status: StatusCode, body: Value, token: &str) -> ApiError {
    let Rejection { error } = from_value(body).unwrap_or_default();
    let start = format!("Hetzner responded with {}", status.as_u16());
    let text = format!("failed to {action}: {}", explain(&start, error.clone(), token));
    let is_temporary =
        matches!(
            &*error.code,
            "conflict" | "locked" | "maintenance" | "uniqueness_error" | "timeout"
        ) || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT);
    if status.is_client_error() && !is_temporary {
        ApiError::Rejected(text)
    } else {
        ApiError::Uncertain(text)
    }
}
