//! Validation of `identity`, `vault` and `secret` blocks. Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::Task;
use stead_model::task::{Secret, WorkloadIdentity};

use crate::admission::MultiError;

pub(super) fn identities(task: &Task, errors: &mut MultiError) {
    for identity in task.identity.iter().chain(&task.identities) {
        errors.nest(&format!("Identity \"{}\" is invalid", identity.name), &one(identity));
    }
}

pub(super) fn one(identity: &WorkloadIdentity) -> MultiError {
    let mut errors = MultiError::default();
    let name = identity.name.as_str();
    let known = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let valid = (1..=128).contains(&name.len()) && name.chars().all(known);
    errors.check(valid || !identity.service_name.is_empty(), || {
        format!("invalid name \"{name}\". Must match regex ^[a-zA-Z0-9-_]{{1,128}}$")
    });
    errors.check(identity.audience.iter().all(|audience| !audience.is_empty()), || {
        "an empty string is an invalid audience".to_owned()
    });
    match identity.change_mode.as_str() {
        "" | "noop" | "restart" => {}
        "signal" => errors.check(!identity.change_signal.is_empty(), || {
            "change_signal must be specified when using change_mode=\"signal\"".to_owned()
        }),
        other => errors.push(format!("invalid change_mode \"{other}\"")),
    }
    errors.check(identity.change_mode == "signal" || identity.change_signal.is_empty(), || {
        "can only use change_signal=\"\" with change_mode=\"signal\"".to_owned()
    });
    errors.check(identity.file || identity.filepath.is_empty(), || {
        "file parameter must be true in order to specify filepath".to_owned()
    });
    errors.check(identity.ttl.0 >= 0, || format!("ttl must be >= 0 but found {}", identity.ttl.0));
    errors.check(name != "default" || identity.ttl.0 == 0, || {
        "ttl for default identity not yet supported".to_owned()
    });
    errors
}

pub(super) fn vault(task: &Task, errors: &mut MultiError) {
    let Some(vault) = stead_model::vault::Block::of(task) else { return };
    let mut found = MultiError::default();
    match vault.change_mode.as_str() {
        "noop" | "restart" => {}
        "signal" => found.check(!vault.change_signal.is_empty(), || {
            "Signal must be specified when using change mode \"signal\"".to_owned()
        }),
        other => found.push(format!("Unknown change mode \"{other}\"")),
    }
    errors.nest("Vault validation failed", &found);
}

pub(super) fn secrets(task: &Task, errors: &mut MultiError) {
    let mut seen = BTreeSet::new();
    for secret in task.secrets.iter().map(Secret::of) {
        let name = &secret.name;
        errors.check(seen.insert(name.clone()), || format!("Duplicate secret \"{name}\" found"));
        errors.check(secret.provider != "vault" || task.vault.is_some(), || {
            format!("Secret \"{name}\" has provider \"vault\" but no vault block")
        });
        errors.nest(&format!("Secret \"{name}\" is invalid"), &self::secret(&secret));
    }
}

fn secret(secret: &Secret) -> MultiError {
    let mut errors = MultiError::default();
    let name = &secret.name;
    let known = |c: char| c.is_ascii_alphanumeric() || c == '_';
    errors.check((1..=128).contains(&name.len()) && name.chars().all(known), || {
        "secret name must match regex ^[a-zA-Z0-9_]{1,128}$".to_owned()
    });
    errors.check(!secret.provider.is_empty(), || "secret provider cannot be empty".to_owned());
    errors.check(!secret.path.is_empty(), || "secret path cannot be empty".to_owned());
    let has_env = secret.env.as_ref().is_some_and(|env| !env.is_empty());
    let has_config = secret.config.as_ref().is_some_and(|config| !config.is_empty());
    match secret.provider.as_str() {
        "" => {}
        provider @ ("nomad" | "vault") => {
            errors.check(!has_env, || format!("{provider} provider cannot use the env block"));
        }
        plugin => errors.check(!has_config, || {
            format!("custom plugin provider {plugin} cannot use the config block")
        }),
    }
    errors
}
