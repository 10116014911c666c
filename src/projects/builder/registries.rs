//! Gives BuildKit the node's registry settings: credentials, mirrors, certificates and proxies.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use serde_json::{Map, Value, json};
use stead_image::Store;
use stead_sys::escape::TomlString;

use crate::Secret;

/// Returns the `[registry]` tables of `buildkitd.toml`. TOML reads JSON's strings and arrays.
pub(crate) fn tables(store: &Store) -> Vec<String> {
    let (config, sources) = store.registry_settings();
    let mut hosts: BTreeMap<String, BTreeMap<&str, Value>> = BTreeMap::new();
    let mut set =
        |host: &str, key, value| drop(hosts.entry(host.to_owned()).or_default().insert(key, value));
    for entry in &config.insecure {
        let (scheme, host) = entry.split_once("://").unwrap_or(("", entry));
        set(host, "http", json!(scheme != "https"));
        set(host, "insecure", json!(scheme != "http"));
    }
    for mirror in &sources.mirrors {
        let all = sources.mirrors.iter().filter(|it| it.registry() == mirror.registry());
        set(mirror.registry(), "mirrors", all.map(stead_image::Mirror::location).collect());
        if let Some(host) = mirror.plain_host() {
            set(host, "http", json!(true));
            set(&mirror.location(), "http", json!(true));
        }
    }
    let mut lines = Vec::new();
    for (host, keys) in hosts {
        lines.push(format!("[registry.{}]", TomlString(&host)));
        lines.extend(keys.iter().map(|(key, value)| format!("{key} = {value}")));
    }
    lines
}

/// Copies the node's CA certificates into the new directory `dir`. Blocks.
pub(crate) fn copy_certificates(store: &Store, dir: &Path) -> io::Result<()> {
    fs::create_dir_all(dir)?;
    let system = ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt"];
    let own = store.registry_settings().0.way.ca_certificates.iter().map(Path::new);
    for (at, file) in
        own.chain(system.into_iter().map(Path::new).find(|it| it.exists())).enumerate()
    {
        fs::copy(file, dir.join(format!("{at}.pem")))?;
    }
    Ok(())
}

/// Returns the variables that select the proxy, and the certificates in `certificates`.
pub(crate) fn environment(store: &Store, certificates: &Path) -> BTreeMap<String, String> {
    let way = &store.registry_settings().0.way;
    let mut variables =
        BTreeMap::from([("SSL_CERT_DIR".to_owned(), certificates.display().to_string())]);
    for (name, own) in
        [("HTTP_PROXY", &way.proxy), ("HTTPS_PROXY", &way.proxy), ("NO_PROXY", &way.no_proxy)]
    {
        let inherited = || std::env::var(name).or_else(|_| std::env::var(name.to_lowercase())).ok();
        variables.extend(own.clone().or_else(inherited).map(|value| (name.to_owned(), value)));
    }
    variables
}

/// Returns a Docker `config.json` with the credentials of the node, the cluster and the caller.
pub(crate) fn credentials(store: &Store, cluster: &Value, caller: &Secret) -> io::Result<Secret> {
    let (config, sources) = store.registry_settings();
    let node: Value = match &config.docker_config {
        Some(path) => stead_sys::json::from_str(&stead_sys::text_file::read(path)?)?,
        None => Value::Null,
    };
    let caller: Value = serde_json::from_slice(&caller.0).unwrap_or_default();
    let mut helpers = node["credHelpers"].as_object().cloned().unwrap_or_default();
    let mut auths = Map::new();
    for (host, entry) in
        [&node, cluster, &caller].into_iter().filter_map(|it| it["auths"].as_object()).flatten()
    {
        if entry.as_object().is_some_and(|entry| !entry.is_empty()) {
            auths.insert(host.clone(), entry.clone());
            // An empty helper gives `auths` the precedence that it has in a pull.
            helpers.insert(host.clone(), "".into());
        }
    }
    let helper = node["credsStore"].as_str().or(sources.credential_helper.as_deref());
    let merged = json!({ "auths": auths, "credHelpers": helpers, "credsStore": helper });
    Ok(Secret(merged.to_string().into_bytes()))
}
