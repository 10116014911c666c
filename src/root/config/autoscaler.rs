//! Resolves the `autoscaler` block. No message repeats a credential.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use http::header::{HeaderMap, HeaderName, HeaderValue};
use stead_model::Nanos;
use stead_sys::sort::CollectMap as _;
use url::Url;

use super::error::Result;
use super::settings::Settings;

const MIN_PERIOD: Nanos = Nanos::from_millis(100);
const PROMETHEUS_KEYS: [&str; 5] =
    ["address", "basic_auth_user", "basic_auth_password", "ca_cert", "skip_verify"];

/// The settings of one server. Those of the leader apply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutoscalerConfig {
    pub enabled: bool,
    /// Directory of policy files.
    pub policy_dir: Option<PathBuf>,
    pub default_cooldown: Nanos,
    pub default_evaluation_interval: Nanos,
    /// The `apm` blocks, by the name that a check gives as its `source`.
    pub sources: BTreeMap<String, Plugin>,
    /// The `target` blocks, by the label of a policy's `target` block.
    pub targets: BTreeMap<String, Plugin>,
}

impl Default for AutoscalerConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            policy_dir: None,
            default_cooldown: Nanos::from_secs(300),
            default_evaluation_interval: Nanos::from_secs(10),
            sources: BTreeMap::new(),
            targets: BTreeMap::new(),
        }
    }
}

impl AutoscalerConfig {
    /// Returns the kind of the source that a check names, if it exists.
    pub fn source(&self, name: &str) -> Option<SourceKind> {
        match self.sources.get(name) {
            Some(plugin) => SourceKind::of(&plugin.driver),
            None => SourceKind::of(name).filter(|kind| *kind == SourceKind::Cluster),
        }
    }
}

/// The implemented drivers of `apm` blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceKind {
    /// The cluster's own metrics.
    Cluster,
    Prometheus,
}

impl SourceKind {
    pub fn of(driver: &str) -> Option<Self> {
        match driver {
            "nomad-apm" | "nomad_apm" | "nomad" | "stead" => Some(Self::Cluster),
            "prometheus" => Some(Self::Prometheus),
            _ => None,
        }
    }
}

/// The implemented drivers of `target` blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetKind {
    Group,
    Hetzner,
}

impl TargetKind {
    /// The plugins for Hetzner Cloud have several names, such as `hcloud-server` and
    /// `nomad-hcloud-autoscaler`.
    pub fn of(driver: &str) -> Option<Self> {
        match driver {
            "nomad-target" | "nomad" => Some(Self::Group),
            _ if driver.contains("hcloud") || driver.contains("hetzner") => Some(Self::Hetzner),
            _ => None,
        }
    }
}

/// An `apm` or `target` block, as in nomad-autoscaler's configuration.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Plugin {
    /// Defaults to the block's label.
    pub driver: String,
    /// May contain credentials, so `Debug` prints only the keys.
    pub config: BTreeMap<String, String>,
}

impl fmt::Debug for Plugin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.config.keys();
        f.debug_struct("Plugin").field("driver", &self.driver).field("config", &keys).finish()
    }
}

/// The connection to a Prometheus server.
#[non_exhaustive]
#[expect(missing_debug_implementations, reason = "contains credentials")]
pub struct PrometheusConfig {
    pub address: Url,
    /// User name and password.
    pub basic_auth: Option<(String, Option<String>)>,
    pub headers: HeaderMap,
    pub ca_cert: Option<PathBuf>,
    pub skips_verify: bool,
}

impl PrometheusConfig {
    /// Reads the `config` of an `apm` block. The error is a key and the reason.
    pub fn new(config: &BTreeMap<String, String>) -> Result<Self, (String, &'static str)> {
        let mut headers = HeaderMap::new();
        for (key, value) in config {
            let invalid = |reason| (key.clone(), reason);
            match (key.as_str(), key.strip_prefix("header_")) {
                (_, Some(name)) => {
                    let header =
                        HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
                    let (name, mut value) =
                        header.ok_or_else(|| invalid("expected an HTTP header"))?;
                    value.set_sensitive(true);
                    headers.insert(name, value);
                }
                ("skip_verify", _) if value.parse::<bool>().is_err() => {
                    return Err(invalid("expected true or false"));
                }
                _ if PROMETHEUS_KEYS.contains(&key.as_str()) => {}
                _ => {
                    return Err(invalid(
                        "expected `address`, `basic_auth_user`, `basic_auth_password`, `ca_cert`, \
                         `skip_verify` or `header_<name>`",
                    ));
                }
            }
        }
        let get = |key: &str| config.get(key).filter(|value| !value.is_empty()).cloned();
        let address = get("address").and_then(|text| Url::parse(&text).ok());
        let address = address.filter(|url| matches!(url.scheme(), "http" | "https"));
        let expected = "expected a URL such as `http://127.0.0.1:9090`";
        Ok(Self {
            address: address.ok_or_else(|| ("address".to_owned(), expected))?,
            basic_auth: get("basic_auth_user").map(|user| (user, get("basic_auth_password"))),
            headers,
            ca_cert: get("ca_cert").map(PathBuf::from),
            skips_verify: get("skip_verify").is_some_and(|value| value == "true"),
        })
    }
}

pub(super) fn resolve(settings: &Settings) -> Result<AutoscalerConfig> {
    let period = |path: &str, default: Nanos| match settings.duration(path)? {
        Some(period) if period < MIN_PERIOD => {
            Err(settings.invalid(path, "expected at least 100ms"))
        }
        period => Ok(period.unwrap_or(default)),
    };
    let policy_dir = settings.text("autoscaler.policy_dir").filter(|dir| !dir.is_empty());
    if policy_dir.as_ref().is_some_and(|dir| !dir.starts_with('/')) {
        return Err(settings.invalid("autoscaler.policy_dir", "expected an absolute path"));
    }
    let (sources, targets) = (plugins(settings, "apm"), plugins(settings, "target"));
    for (label, plugin) in &sources {
        let path = format!("autoscaler.apm.{label}");
        match SourceKind::of(&plugin.driver) {
            Some(SourceKind::Cluster) => {}
            Some(SourceKind::Prometheus) => {
                PrometheusConfig::new(&plugin.config).map_err(|(key, reason)| {
                    settings.invalid(&format!("{path}.config.{key}"), reason)
                })?;
            }
            None => {
                let expected = "expected `prometheus` or `nomad-apm`";
                return Err(settings.invalid(&format!("{path}.driver"), expected));
            }
        }
    }
    if let Some((label, _)) = targets.iter().find(|(_, it)| TargetKind::of(&it.driver).is_none()) {
        let path = format!("autoscaler.target.{label}.driver");
        return Err(settings.invalid(&path, "expected `hcloud-server` or `nomad-target`"));
    }
    let defaults = AutoscalerConfig::default();
    Ok(AutoscalerConfig {
        enabled: settings.flag("autoscaler.enabled").unwrap_or(false),
        policy_dir: policy_dir.map(PathBuf::from),
        default_cooldown: period("autoscaler.default_cooldown", defaults.default_cooldown)?,
        default_evaluation_interval: period(
            "autoscaler.default_evaluation_interval",
            defaults.default_evaluation_interval,
        )?,
        sources,
        targets,
    })
}

/// Returns the `apm` or `target` blocks by label.
fn plugins(settings: &Settings, kind: &str) -> BTreeMap<String, Plugin> {
    let plugin = |label: String| {
        let path = format!("autoscaler.{kind}.{label}");
        let driver = settings.text_or(None, &format!("{path}.driver"), &label);
        (label, Plugin { driver, config: settings.strings_below(&format!("{path}.config")) })
    };
    settings.blocks(&format!("autoscaler.{kind}")).into_iter().map(plugin).collect_map()
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn sources_are_validated_without_showing_credentials() {
        let with = |config: &str| {
            resolved(&format!(
                "autoscaler {{\n apm \"prometheus\" {{\n config = {{\n{config}\n}}\n}}\n}}"
            ))
        };
        let config =
            with("address = \"http://a:9090\"\nbasic_auth_password = \"hunter2\"").unwrap();
        assert_eq!(config.autoscaler.sources["prometheus"].config["address"], "http://a:9090");
        assert!(!config.autoscaler.enabled && !format!("{config:?}").contains("hunter2"));
        for (config, key) in [("address = \"hunter2:9090\"", "address"), ("pw = \"hunter2\"", "pw")]
        {
            let error = with(config).unwrap_err().to_string();
            assert!(error.starts_with("agent.hcl:4") && error.contains(key), "{error}");
            assert!(!error.contains("hunter2"), "{error}");
        }
        assert!(resolved("autoscaler {\n apm \"a\" {\n driver = \"datadog\"\n}\n}").is_err());
    }
}
