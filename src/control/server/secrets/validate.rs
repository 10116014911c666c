//! Validation of variable paths, sizes and locks. The messages follow Nomad's.
//! Pure: no I/O, clock or randomness.

use stead_model::consul::{self, KV_PREFIX};
use stead_model::reason::Refusal;
use stead_model::vault::SECRET_PREFIX;
use stead_model::{Items, Nanos, VariableKey};

/// Maximum total size of all names and values, in bytes.
const MAX_SIZE: usize = 64 * 1024;
/// The same for a Vault secret.
const MAX_SECRET_SIZE: usize = 512 * 1024;
const MAX_PATH: usize = 128;

/// Validates a variable's path.
pub fn check_path(key: &VariableKey) -> Result<(), String> {
    let path = key.path.as_ref();
    if let Some(name) = path.strip_prefix(KV_PREFIX).or_else(|| path.strip_prefix(SECRET_PREFIX)) {
        if &*key.namespace != "default" {
            return Err(format!(
                "the variables below \"{KV_PREFIX}\" and \"{SECRET_PREFIX}\" belong in the \
                 namespace \"default\""
            ));
        }
        return consul::check_key(name);
    }
    // Unlike in Nomad, a job with dots in its ID can have variables. HTTP clients would rewrite a
    // segment that is only dots.
    let allows_dots =
        path.starts_with("nomad/jobs/") && !path.split('/').any(|part| matches!(part, "." | ".."));
    let is_allowed =
        |c: char| c.is_ascii_alphanumeric() || "-_~/".contains(c) || (c == '.' && allows_dots);
    if !(1..=MAX_PATH).contains(&path.len()) || !path.chars().all(is_allowed) {
        return Err(format!("{} \"{path}\"", Refusal::InvalidPath));
    }
    let parts: Vec<&str> = path.split('/').collect();
    match parts.as_slice() {
        ["nomad", "jobs", ..] | ["nomad", "job-templates", _] => Ok(()),
        ["nomad", sentinel, ..] if sentinel.starts_with("sentinel") => Ok(()),
        ["nomad", "job-templates", ..] => Err(format!(
            "\"{path}\" is reserved: job templates belong at \"nomad/job-templates/<name>\""
        )),
        ["nomad", ..] => Err(
            "only paths at \"nomad/jobs\" or \"nomad/job-templates\" and below are valid paths under the top-level \
             \"nomad\" directory"
                .to_owned(),
        ),
        _ => Ok(()),
    }
}

/// Validates the items of the variable at `key`. Consul keys and Vault secrets may be larger.
pub fn check_content(key: &VariableKey, items: &Items) -> Result<(), String> {
    if key.path.starts_with(KV_PREFIX) {
        return consul::decode_items(items).map(drop);
    }
    if !key.path.starts_with(SECRET_PREFIX) {
        return check_items(items);
    }
    let size: usize = items.0.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size > MAX_SECRET_SIZE {
        return Err(format!("secret has {size} bytes; the limit is {MAX_SECRET_SIZE}"));
    }
    Ok(())
}

/// Validates the total size of a variable's items.
pub fn check_items(items: &Items) -> Result<(), String> {
    let size: usize = items.0.iter().map(|(name, value)| name.len() + value.len()).sum();
    if size > MAX_SIZE {
        return Err(format!(
            "variables are limited to 64KiB in total size, this one has {size} bytes"
        ));
    }
    Ok(())
}

/// Validates the TTL and delay of a lock, and returns every violation.
pub fn check_lock(ttl: Nanos, lock_delay: Nanos) -> Vec<String> {
    let mut errors = Vec::new();
    if !(Nanos::from_secs(10)..=Nanos::from_secs(24 * 3600)).contains(&ttl) {
        errors.push("TTL must be between 10 seconds and 24 hours".to_owned());
    }
    if lock_delay < Nanos::ZERO {
        errors.push("lock delay must be positive".to_owned());
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nomad_prefix_is_reserved() {
        let check = |path: &str| check_path(&VariableKey::new("default", path));
        let long = "a".repeat(MAX_PATH);
        for path in ["a", "a/b~c_d-e/F0", "nomads/x", "nomad/jobs", "nomad/jobs/a/b/c/d", &long] {
            assert_eq!(check(path), Ok(()), "{path}");
        }
        for path in ["", "a b", "a.b", "ä", "nomad", "nomad/other", "nomad/job-templates"] {
            assert!(check(path).is_err(), "{path}");
        }
        assert!(check("nomad/job-templates/a/b").is_err() && check(&(long + "a")).is_err());
    }

    #[test]
    fn dots_are_allowed_in_the_paths_of_jobs() {
        let check = |path: &str| check_path(&VariableKey::new("default", path));
        assert_eq!(check("nomad/jobs/wiki.example.org/web.v2"), Ok(()));
        for path in ["nomad/jobs/..", "nomad/jobs/a/./b", "nomad/jobs/../a.b", "apps/a.b"] {
            assert!(check(path).is_err(), "{path}");
        }
    }

    #[test]
    fn consul_keys_and_vault_secrets_have_their_own_rules() {
        let large = Items([("value".to_owned(), "x".repeat(500 << 10))].into());
        for prefix in [KV_PREFIX, SECRET_PREFIX] {
            let path = format!("{prefix}ä b/{}.yml", "a".repeat(MAX_PATH));
            let key = VariableKey::new("default", path.as_str());
            assert_eq!((check_path(&key), check_content(&key, &large)), (Ok(()), Ok(())));
            assert!(check_path(&VariableKey::new("team", path)).is_err());
            assert!(check_path(&VariableKey::new("default", prefix)).is_err());
        }
        assert!(check_content(&VariableKey::new("default", "app"), &large).is_err());
    }

    #[test]
    fn size_counts_names_and_values() {
        let items = |value: usize| Items([("name".to_owned(), "x".repeat(value))].into());
        assert_eq!(check_items(&items(MAX_SIZE - 4)), Ok(()));
        assert!(check_items(&items(MAX_SIZE - 3)).is_err());
    }
}
