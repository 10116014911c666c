//! Parses the `config` of the agent's block `target "hcloud-server"`.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_sys::text::excerpt;

use super::DEFAULT_ENDPOINT;
use super::labels::{CLUSTER_LABEL, NAME_LABEL, is_label_key};

const DEFAULT_GROUP_LABEL: &str = "group-id";

/// The access to one project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    pub endpoint: String,
    pub token: Token,
    /// Key of the label that holds `hcloud_group_id`.
    pub group_label: String,
}

/// The source of the API token.
#[derive(Clone, PartialEq, Eq)]
pub enum Token {
    Text(String),
    /// Path of a file on the leader.
    File(String),
    /// Path of a variable in the default namespace, with the item `token`.
    Variable(String),
}

stead_sys::redacted_debug!(Token = "Token");

impl Access {
    /// Parses the settings. An error never quotes the token.
    pub fn parse(config: &BTreeMap<String, String>) -> Result<Self, String> {
        let get = |key: &str| config.get(key).filter(|value| !value.is_empty()).cloned();
        let tokens = (get("hcloud_token"), get("hcloud_token_file"), get("hcloud_token_variable"));
        let token = match tokens {
            (Some(text), None, None) => Token::Text(text),
            (None, Some(path), None) => Token::File(path),
            (None, None, Some(path)) => Token::Variable(path),
            _ => {
                return Err(
                    "expected exactly one of hcloud_token_variable, hcloud_token_file and \
                    hcloud_token; hint: set it in the agent's `autoscaler` block, under `target \
                    \"hcloud-server\" { config { … } }`"
                        .to_owned(),
                );
            }
        };
        let endpoint = get("hcloud_endpoint").unwrap_or_else(|| DEFAULT_ENDPOINT.to_owned());
        if !url::Url::parse(&endpoint).is_ok_and(|url| matches!(url.scheme(), "http" | "https")) {
            return Err("invalid hcloud_endpoint: expected an HTTP or HTTPS URL".to_owned());
        }
        let key = "hcloud_group_id_label_selector";
        let group_label = get(key).unwrap_or_else(|| DEFAULT_GROUP_LABEL.to_owned());
        if !is_label_key(&group_label) || [CLUSTER_LABEL, NAME_LABEL].contains(&&*group_label) {
            let label = excerpt(&group_label);
            return Err(format!("invalid {key} `{label}`: expected the key of an unused label"));
        }
        Ok(Self { endpoint, token, group_label })
    }
}
