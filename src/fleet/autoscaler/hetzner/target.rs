//! Parses the block `target "hcloud-server"` of a policy. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use stead_model::{Nanos, duration};
use stead_sys::text::excerpt;

use super::labels::{CLUSTER_LABEL, NAME_LABEL, is_label_key, is_label_value};
use super::user_data::MAX_USER_DATA_BYTES;
use super::{Agent, Binary, Template};
use crate::nodes::{Removal, Selector};
use crate::target::Pool;

pub(super) const KEYS: [&str; 28] = [
    "datacenter",
    "hcloud_b64_user_data_encoded",
    "hcloud_datacenter",
    "hcloud_firewalls",
    "hcloud_group_id",
    "hcloud_image",
    "hcloud_labels",
    "hcloud_location",
    "hcloud_networks",
    "hcloud_placement_group",
    "hcloud_public_net_enable_ipv4",
    "hcloud_public_net_enable_ipv6",
    "hcloud_server_type",
    "hcloud_ssh_keys",
    "hcloud_user_data",
    "hcloud_user_data_file",
    "node_class",
    "node_drain_deadline",
    "node_drain_ignore_system_jobs",
    "node_pool",
    "node_purge",
    "node_selector_strategy",
    "stead_binary_sha256",
    "stead_binary_url",
    "stead_join",
    "stead_join_address",
    "stead_join_timeout",
    "stead_replace_after",
];
const DEFAULT_IMAGE: &str = "debian-12";
const DEFAULT_DRAIN_DEADLINE: Nanos = Nanos::from_secs(15 * 60);
const MAX_DRAIN_DEADLINE: Nanos = Nanos::from_secs(24 * 3600);
const DEFAULT_JOIN_TIMEOUT: Nanos = Nanos::from_secs(10 * 60);
const MAX_JOIN_TIMEOUT: Nanos = Nanos::from_secs(3600);
/// Garbage collection removes a node that is down for a day.
const MAX_REPLACE_AFTER: Nanos = Nanos::from_secs(12 * 3600);
/// Limit of each value except the user data.
const MAX_VALUE_BYTES: usize = 2048;
/// A host name has 63 characters, of which the suffix takes 11.
const MAX_NAME_PREFIX_BYTES: usize = 52;

/// A parsed target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub group_id: String,
    pub template: Template,
    /// A file on the leader that replaces the template's `user_data`.
    pub user_data_file: Option<String>,
    pub selector: Selector,
    pub removal: Removal,
    /// Keys without a meaning.
    pub ignored: Vec<String>,
}

impl Target {
    /// Parses the attributes of the block. An error never quotes the user data or a URL.
    pub fn parse(config: &BTreeMap<String, String>) -> Result<Self, String> {
        let is_long = |(key, value): &(&String, &String)| {
            *key != "hcloud_user_data" && value.len() > MAX_VALUE_BYTES
        };
        if let Some((key, _)) = config.iter().find(is_long) {
            let key = excerpt(key);
            return Err(format!("invalid {key}: expected at most {MAX_VALUE_BYTES} bytes"));
        }
        Self::replace_after(config)?;
        let values = Values(config);
        let group_id = values.required("hcloud_group_id", "workers")?;
        if !is_label_value(&group_id) {
            return Err(invalid("hcloud_group_id", &group_id, LABEL_SYNTAX));
        }
        let key = "node_selector_strategy";
        let selector = values.get(key).unwrap_or("least_busy");
        let unknown = config.keys().filter(|key| !KEYS.contains(&key.as_str()));
        Ok(Self {
            group_id,
            template: values.template()?,
            user_data_file: values.text("hcloud_user_data_file"),
            selector: Selector::parse(selector)
                .ok_or_else(|| invalid(key, selector, Selector::EXPECTED))?,
            removal: Removal {
                deadline: values.duration(
                    "node_drain_deadline",
                    DEFAULT_DRAIN_DEADLINE,
                    MAX_DRAIN_DEADLINE,
                )?,
                ignores_system_jobs: values.flag("node_drain_ignore_system_jobs", false)?,
                purges: values.flag("node_purge", false)?,
            },
            ignored: unknown.map(|key| excerpt(key)).collect(),
        })
    }

    /// Returns the time for which a node must be away before its server is replaced. 0 means never.
    pub(crate) fn replace_after(config: &BTreeMap<String, String>) -> Result<Duration, String> {
        let key = "stead_replace_after";
        Ok(Values(config).duration(key, Nanos::ZERO, MAX_REPLACE_AFTER)?.to_std())
    }

    /// Returns the user data in the content of `hcloud_user_data_file`. A file that is not in base64
    /// is used as it is, as in earlier releases.
    pub(crate) fn decode_file(config: &BTreeMap<String, String>, text: String) -> String {
        let is_encoded = Values(config).flag("hcloud_b64_user_data_encoded", false) == Ok(true);
        decode_base64(&text).filter(|_| is_encoded).unwrap_or(text)
    }

    /// Returns a host name that consists of the group's ID and 40 bits of `random`.
    pub fn server_name(&self, random: u64) -> String {
        let prefix = self.group_id.chars().take(MAX_NAME_PREFIX_BYTES);
        let prefix: String = prefix
            .map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' })
            .collect();
        format!("{prefix}-{:010x}", random & 0xff_ffff_ffff)
    }
}

const LABEL_SYNTAX: &str =
    "at most 63 letters, digits, `-`, `_` and `.`, with a letter or digit at both ends";

fn decode_base64(text: &str) -> Option<String> {
    let text: String = text.split_ascii_whitespace().collect();
    String::from_utf8(STANDARD.decode(text).ok()?).ok()
}

fn invalid(key: &str, value: &str, expected: &str) -> String {
    format!("invalid {key} `{}`: expected {expected}", excerpt(value))
}

/// The attributes of the block. An empty value counts as absent.
struct Values<'a>(&'a BTreeMap<String, String>);

impl Values<'_> {
    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn text(&self, key: &str) -> Option<String> {
        self.get(key).map(str::to_owned)
    }

    fn required(&self, key: &str, example: &str) -> Result<String, String> {
        self.text(key).ok_or_else(|| format!("missing {key}; hint: set it, such as \"{example}\""))
    }

    fn list(&self, key: &str) -> Vec<String> {
        let items = self.get(key).unwrap_or_default().split(',').map(str::trim);
        items.filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    fn flag(&self, key: &str, default: bool) -> Result<bool, String> {
        match self.get(key).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(default),
            Some("true" | "t" | "1") => Ok(true),
            Some("false" | "f" | "0") => Ok(false),
            Some(other) => Err(invalid(key, other, "`true` or `false`")),
        }
    }

    fn duration(&self, key: &str, default: Nanos, max: Nanos) -> Result<Nanos, String> {
        let Some(text) = self.get(key) else { return Ok(default) };
        let parsed = duration::parse(text).ok().filter(|it| (Nanos::ZERO..=max).contains(it));
        let expected = format!("a duration of at most {}, such as `5m`", duration::format(max));
        parsed.ok_or_else(|| invalid(key, text, &expected))
    }

    fn template(&self) -> Result<Template, String> {
        // The API has no data centers any more. The name of one starts with its location.
        let datacenter = self.get("hcloud_datacenter").and_then(|name| name.split('-').next());
        let key = "stead_join_timeout";
        let template = Template {
            server_type: self.required("hcloud_server_type", "cx23")?,
            image: self.get("hcloud_image").unwrap_or(DEFAULT_IMAGE).to_owned(),
            location: self.get("hcloud_location").or(datacenter).map(str::to_owned),
            ssh_keys: self.list("hcloud_ssh_keys"),
            networks: self.list("hcloud_networks"),
            firewalls: self.list("hcloud_firewalls"),
            placement_group: self.text("hcloud_placement_group"),
            labels: self.labels()?,
            has_ipv4: self.flag("hcloud_public_net_enable_ipv4", true)?,
            has_ipv6: self.flag("hcloud_public_net_enable_ipv6", false)?,
            user_data: self.user_data()?,
            agent: self.flag("stead_join", true)?.then(|| self.agent()).transpose()?,
            join_timeout: self.duration(key, DEFAULT_JOIN_TIMEOUT, MAX_JOIN_TIMEOUT)?,
        };
        if template.join_timeout < Nanos::from_secs(1) {
            return Err(invalid(key, self.get(key).unwrap_or_default(), "at least `1s`"));
        }
        if !template.has_ipv4 && !template.has_ipv6 && template.networks.is_empty() {
            return Err("a server without a public address needs hcloud_networks".to_owned());
        }
        Ok(template)
    }

    fn labels(&self) -> Result<BTreeMap<String, String>, String> {
        let key = "hcloud_labels";
        let parse = |pair: &String| {
            let (name, value) = pair.split_once('=').unwrap_or(("", ""));
            let (name, value) = (name.trim(), value.trim());
            if !is_label_key(name) || !(value.is_empty() || is_label_value(value)) {
                return Err(invalid(key, pair, &format!("`key=value`, each of {LABEL_SYNTAX}")));
            }
            if [CLUSTER_LABEL, NAME_LABEL].contains(&name) {
                return Err(invalid(key, pair, "a label that the autoscaler does not set itself"));
            }
            Ok((name.to_owned(), value.to_owned()))
        };
        self.list(key).iter().map(parse).collect()
    }

    fn user_data(&self) -> Result<String, String> {
        let mut text = self.0.get("hcloud_user_data").cloned().unwrap_or_default();
        if self.flag("hcloud_b64_user_data_encoded", false)? {
            text = decode_base64(&text).ok_or(
                "invalid hcloud_user_data: expected UTF-8 text in base64, because \
                 hcloud_b64_user_data_encoded is set",
            )?;
        }
        if text.len() > MAX_USER_DATA_BYTES {
            return Err(format!(
                "invalid hcloud_user_data: expected at most {MAX_USER_DATA_BYTES} bytes"
            ));
        }
        if !text.is_empty() && self.get("hcloud_user_data_file").is_some() {
            return Err("expected only one of hcloud_user_data and hcloud_user_data_file".into());
        }
        Ok(text)
    }

    fn agent(&self) -> Result<Agent, String> {
        let join_address = self.text("stead_join_address");
        let is_address = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
        if let Some(address) = join_address.as_ref().filter(|it| !it.chars().all(is_address)) {
            return Err(invalid("stead_join_address", address, "a host or `host:port`"));
        }
        Ok(Agent {
            datacenter: self.text("datacenter"),
            node_class: Pool::from_config(self.0).node_class,
            node_pool: self.text("node_pool"),
            join_address,
            binary: self.binary()?,
        })
    }

    fn binary(&self) -> Result<Option<Binary>, String> {
        let (url, sha256) = match (self.get("stead_binary_url"), self.get("stead_binary_sha256")) {
            (None, None) => return Ok(None),
            (Some(url), Some(sha256)) => (url, sha256),
            _ => return Err("expected both stead_binary_url and stead_binary_sha256".to_owned()),
        };
        let url = url::Url::parse(url).ok().filter(|it| matches!(it.scheme(), "http" | "https"));
        let url = url.ok_or("invalid stead_binary_url: expected an HTTP or HTTPS URL")?;
        if sha256.len() != 64 || !sha256.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(invalid("stead_binary_sha256", sha256, "the 64 digits from `sha256sum`"));
        }
        Ok(Some(Binary { url: url.into(), sha256: sha256.to_ascii_lowercase() }))
    }
}
