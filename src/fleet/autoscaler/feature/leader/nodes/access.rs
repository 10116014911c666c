//! Obtains the credentials and files that a server's creation needs. Each is read when it is used,
//! so a replaced token applies at once.

use std::collections::BTreeMap;

use http::Method;
use stead_feature::Store;
use stead_feature::calls::read_json;
use stead_http::Body;
use stead_model::{VariableKey, duration};
use stead_sys::error::{self, ErrorKind};
use stead_sys::tasks::blocking;
use stead_sys::text_file;
use stead_view::JoinToken;

use super::Nodes;
use crate::hetzner::{Access, Api, ApiError, Join, Target, Template, Token, user_data};
use crate::settings::Plugin;

/// The item of the variable that holds the token.
const TOKEN_ITEM: &str = "token";

impl Nodes {
    /// Returns the label of the agent's `target` block, by which any leader finds its own copy.
    pub(super) fn plugin_label(&self, plugin: &Plugin) -> Result<String, String> {
        let mut targets = self.settings.targets.iter();
        let found = targets.find(|(_, known)| known.config == plugin.config);
        found.map(|(label, _)| label.clone()).ok_or_else(|| missing_plugin("hcloud-server"))
    }

    /// Returns the client for the agent's `target` block with this label.
    pub(super) async fn api_of(&self, store: &Store, label: &str) -> Result<Api, String> {
        let plugin = self.settings.targets.get(label);
        let access = Access::parse(&plugin.ok_or_else(|| missing_plugin(label))?.config)?;
        self.api(store, &access).await
    }

    pub(super) async fn api(&self, store: &Store, access: &Access) -> Result<Api, String> {
        let token = match &access.token {
            Token::Text(token) => token.clone(),
            Token::File(path) => read_file("hcloud_token_file", path).await?,
            Token::Variable(path) => read_variable(store, path)?,
        };
        let cached = self.memory().clients.get(&access.endpoint).cloned();
        if let Some(api) = cached {
            return api.with_token(&token);
        }
        let api = Api::new(&access.endpoint).await?;
        self.memory().clients.insert(access.endpoint.clone(), api.clone());
        api.with_token(&token)
    }

    /// Returns the user data of the server `name`, with a new join token for clients.
    pub(super) async fn user_data(
        &self,
        template: &Template,
        name: &str,
    ) -> Result<String, ApiError> {
        let Some(agent) = &template.agent else {
            return user_data(template, name, None).map_err(ApiError::Rejected);
        };
        let ttl = duration::format(template.join_timeout);
        let path = format!("operator/join-token?role=client&ttl={ttl}");
        let created = match self.cx.call_api(Method::PUT, &path, Body::empty()).await {
            Ok(body) => read_json::<JoinToken>(body).await,
            Err(error) => Err(error),
        };
        let JoinToken { token, address, .. } = match created {
            Ok(created) => created,
            Err(error) if error.kind != ErrorKind::Invalid => {
                return Err(ApiError::Uncertain(format!("failed to create a join token: {error}")));
            }
            // The cluster has the operator's certificates, which only the user data can provide.
            Err(_) if self.has_own_certificates() && !template.user_data.is_empty() => {
                return user_data(template, name, None).map_err(ApiError::Rejected);
            }
            Err(error) => {
                return Err(ApiError::Rejected(format!("failed to create a join token: {error}")));
            }
        };
        let is_loopback =
            address.parse::<std::net::SocketAddr>().is_ok_and(|it| it.ip().is_loopback());
        if is_loopback && agent.join_address.is_none() {
            return Err(ApiError::Rejected(format!(
                "a new server cannot reach the leader at {address}; hint: set `bind_addr` in the \
                 agent's configuration, or stead_join_address in the policy"
            )));
        }
        let join = Join { address: &address, token: &token, region: &self.cx.config.region };
        user_data(template, name, Some(join)).map_err(ApiError::Rejected)
    }

    /// Whether RPC is enabled without the built-in CA.
    fn has_own_certificates(&self) -> bool {
        self.cx.others.is_some() && !self.cx.config.data_dir.join("tls/ca-key.pem").exists()
    }
}

/// Returns the target's template, with the content of `hcloud_user_data_file`.
pub(super) async fn template(
    target: &Target,
    config: &BTreeMap<String, String>,
) -> Result<Template, String> {
    let mut template = target.template.clone();
    if let Some(path) = &target.user_data_file {
        let text = read_file("hcloud_user_data_file", path).await?;
        template.user_data = Target::decode_file(config, text);
        user_data(&template, "", None)?;
    }
    Ok(template)
}

fn missing_plugin(label: &str) -> String {
    format!(
        "the leader has no `target \"{label}\"` in its `autoscaler` block; hint: give every server \
         the same block"
    )
}

async fn read_file(key: &str, path: &str) -> Result<String, String> {
    let file = path.to_owned();
    let text = blocking(move || text_file::read(file)).await;
    text.map_err(|cause| format!("failed to read {key} `{path}`: {cause}"))
}

fn read_variable(store: &Store, path: &str) -> Result<String, String> {
    let missing = || {
        format!(
            "the variable `{path}` has no item `{TOKEN_ITEM}`; hint: run `stead var put {path} \
             {TOKEN_ITEM}=<API token>`"
        )
    };
    let state = store.0.state();
    let sealed = state.variable(&VariableKey::new("default", path)).ok_or_else(missing)?;
    let variable = store.0.open_variable(&state, sealed).map_err(|cause| error::chain(&cause))?;
    variable.items.0.get(TOKEN_ITEM).cloned().ok_or_else(missing)
}
