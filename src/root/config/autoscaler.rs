//! Resolves the `autoscaler` block. No message repeats a credential.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::PathBuf;

use stead_autoscaler::prometheus::Prometheus;
use stead_autoscaler::settings::{Plugin, Settings as Resolved, SourceKind, TargetKind};
use stead_model::Nanos;

use super::error::ConfigError;
use super::settings::Settings;

const MIN_PERIOD: Nanos = Nanos::from_millis(100);

pub(super) fn resolve(settings: &Settings) -> Result<Resolved, ConfigError> {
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
                Prometheus::new(&plugin.config).map_err(|(key, reason)| {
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
    let defaults = Resolved::default();
    Ok(Resolved {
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
    settings.blocks(&format!("autoscaler.{kind}")).into_iter().map(plugin).collect()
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
