//! Translates the old names in `client.options` that Nomad still reads.
//! Pure: no I/O, clock or randomness.

use serde_json::Value;

use super::lenient;
use super::settings::Settings;

type Convert = fn(&Value) -> Option<Value>;

/// Each old option, the setting that replaces it, and the conversion of its value.
const OPTIONS: [(&str, &str, Convert); 12] = [
    ("docker.auth.config", "plugin.docker.config.auth.config", text),
    ("docker.auth.helper", "plugin.docker.config.auth.helper", text),
    ("docker.caps.allowlist", "plugin.docker.config.allow_caps", list),
    ("docker.caps.whitelist", "plugin.docker.config.allow_caps", list),
    ("docker.cleanup.image", "plugin.docker.config.gc.image", flag),
    ("docker.cleanup.image.delay", "plugin.docker.config.gc.image_delay", duration),
    ("docker.privileged.enabled", "plugin.docker.config.allow_privileged", flag),
    ("docker.volumes.enabled", "plugin.docker.config.volumes.enabled", flag),
    ("driver.blacklist", "client.options.driver.denylist", text),
    ("driver.whitelist", "client.options.driver.allowlist", text),
    ("env.blacklist", "client.options.env.denylist", text),
    ("user.blacklist", "client.options.user.denylist", text),
];

/// Moves each old option to its setting, unless that is set too.
pub(super) fn translate(settings: &mut Settings) {
    for (option, path, convert) in OPTIONS {
        let old = format!("client.options.{option}");
        let value = settings.get(&old).and_then(convert);
        if let Some(value) = value.filter(|_| settings.nested(path).is_none()) {
            settings.rename(&old, path, value);
        }
    }
}

fn text(value: &Value) -> Option<Value> {
    lenient::text(value).map(Value::from)
}

fn flag(value: &Value) -> Option<Value> {
    lenient::flag(value).map(Value::from)
}

fn duration(value: &Value) -> Option<Value> {
    lenient::duration(value).and_then(|_| value.as_str()).map(Value::from)
}

fn list(value: &Value) -> Option<Value> {
    Some(value.as_str()?.split(',').map(str::trim).collect())
}
