//! The paths of an agent that tasks must not see. Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use serde_json::Value;

use crate::{Config, Options};

/// Certificates are public, and a setting may name the system's bundle.
const PUBLIC_FILES: [&str; 2] = ["ca_file", "cert_file"];

/// Returns the configuration's own paths, the files that it names, and the agent's directories.
pub fn private_paths(
    files: &[(String, String)],
    options: &Options,
    config: &Config,
) -> Vec<PathBuf> {
    let mut paths = options.config.clone();
    paths.extend(files.iter().map(|(name, _)| PathBuf::from(name)));
    paths.push(config.data_dir.clone());
    paths.extend(config.autoscaler.policy_dir.clone());
    if let Some(client) = &config.client {
        let node = &client.node;
        paths.extend(
            [&node.state_dir, &node.alloc_dir, &node.dynamic_volumes.dir].map(Clone::clone),
        );
        paths.extend(client.registry.docker_config.clone());
        let named = node.host_env.iter().filter(|it| stead_model::credential::is_name(it.0));
        let named = named.filter(|(name, value)| !name.ends_with("PWD") && value.starts_with('/'));
        paths.extend(named.map(|(_, value)| PathBuf::from(value)));
    }
    for (name, value) in crate::changes::merge(files).unwrap_or_default().values() {
        add_files(name, value, &mut paths);
    }
    paths
}

fn add_files(name: &str, value: &Value, paths: &mut Vec<PathBuf>) {
    let is_private = (name.ends_with("_file") || name.to_ascii_lowercase().ends_with("usersfile"))
        && !PUBLIC_FILES.iter().any(|end| name.ends_with(end));
    match value {
        // Its keys are the operator's, and its values are meant for jobs.
        _ if name.starts_with("client.meta") => {}
        Value::String(path) if is_private => paths.push(path.into()),
        Value::Array(items) => items.iter().for_each(|item| add_files(name, item, paths)),
        Value::Object(map) => map.iter().for_each(|(key, item)| add_files(key, item, paths)),
        _ => {}
    }
}
