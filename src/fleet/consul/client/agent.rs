//! Endpoints of the local Consul agent: its description, services, checks and login.

use std::collections::BTreeMap;
use std::time::Duration;

use reqwest::Method;
use reqwest::header::CONTENT_TYPE;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use stead_model::consul::{AgentService, HealthCheck, HealthStatus, ServiceAddress};
use stead_model::service::Weights;

pub use super::sync::AgentState;
use super::{Client, Error, Reply, send};
use crate::config::Secret;

/// Start of the ID of every check that Nomad registers.
pub const CHECK_PREFIX: &str = "_nomad-check-";

/// The response of `agent/self`, whose fields vary with Consul's version.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct AgentInfo(pub Value);

impl AgentInfo {
    /// Returns the string at a JSON pointer such as `/Config/Version`, or an empty one.
    pub fn text(&self, pointer: &str) -> &str {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns the name of the agent's node.
    pub fn node_name(&self) -> &str {
        self.text("/Config/NodeName")
    }

    /// Returns the agent's datacenter.
    pub fn datacenter(&self) -> &str {
        self.text("/Config/Datacenter")
    }
}

/// A service to register, with its checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ServiceDefinition {
    /// Unique on the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// The service's name.
    pub name: String,
    /// Service tags.
    pub tags: Vec<String>,
    /// Advertised address.
    pub address: String,
    /// Advertised port, or 0 for none.
    pub port: u16,
    /// Further addresses by tag.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// Free-form metadata.
    pub meta: BTreeMap<String, String>,
    /// Weights in SRV records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weights: Option<Weights>,
    /// Whether other clients may change the tags.
    pub enable_tag_override: bool,
    /// Checks of the service.
    pub checks: Vec<CheckDefinition>,
}

/// A check to register.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckDefinition {
    /// Unique on the node.
    #[serde(rename = "CheckID")]
    pub id: String,
    /// The other fields under Consul's names, such as `HTTP` and `Interval`. Consul rejects a field
    /// that its version lacks, so those with default values are left out.
    #[serde(flatten)]
    pub fields: BTreeMap<String, Value>,
}

impl Client {
    /// Returns the agent's description.
    pub async fn agent_info(&self) -> Result<AgentInfo, Error> {
        self.get(&["agent", "self"]).await
    }

    /// Returns the agent's services by ID.
    pub async fn agent_services(&self) -> Result<BTreeMap<String, AgentService>, Error> {
        self.get(&["agent", "services"]).await
    }

    /// Returns the agent's checks by ID.
    pub async fn agent_checks(&self) -> Result<BTreeMap<String, HealthCheck>, Error> {
        self.get(&["agent", "checks"]).await
    }

    /// Registers or updates a service. Checks that it had before remain.
    pub async fn register(&self, service: &ServiceDefinition) -> Result<(), Error> {
        self.write(Method::PUT, &["agent", "service", "register"], &json!(service)).await.map(drop)
    }

    /// Removes a service and its checks.
    pub async fn deregister(&self, id: &str) -> Result<(), Error> {
        let path = ["agent", "service", "deregister", id];
        self.write(Method::PUT, &path, &json!({})).await.map(drop)
    }

    /// Removes a check.
    pub async fn deregister_check(&self, id: &str) -> Result<(), Error> {
        self.write(Method::PUT, &["agent", "check", "deregister", id], &json!({})).await.map(drop)
    }

    /// Reports the result of a TTL check.
    pub async fn update_ttl(
        &self,
        id: &str,
        status: HealthStatus,
        output: &str,
    ) -> Result<(), Error> {
        let body = json!({ "Status": status, "Output": output });
        self.write(Method::PUT, &["agent", "check", "update", id], &body).await.map(drop)
    }

    /// Exchanges a JWT for a token. `meta` becomes part of the token's description.
    pub async fn login(
        &self,
        auth_method: &str,
        jwt: &str,
        meta: &BTreeMap<String, String>,
    ) -> Result<Secret, Error> {
        let body = json!({ "AuthMethod": auth_method, "BearerToken": jwt, "Meta": meta });
        // Consul rejects a login that carries a token.
        let anonymous = self.with_token(Secret::default());
        let token: Value = anonymous.write(Method::POST, &["acl", "login"], &body).await?.json()?;
        let secret = token["SecretID"].as_str().map(|secret| Secret::from(secret.to_owned()));
        secret.ok_or_else(|| Error::Response("the login returned no token".to_owned()))
    }

    /// Deletes this client's token, which a login created.
    pub async fn logout(&self) -> Result<(), Error> {
        self.write(Method::POST, &["acl", "logout"], &json!({})).await.map(drop)
    }

    async fn write(&self, method: Method, path: &[&str], body: &Value) -> Result<Reply, Error> {
        let request = self.request(method, path, &[], Duration::ZERO).await?;
        send(request.header(CONTENT_TYPE, "application/json").body(body.to_string())).await
    }
}
