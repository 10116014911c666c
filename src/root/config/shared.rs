//! The `ingress` settings that a cluster shares. Internal, with no stable API.
//!
//! A host's own files win. Listening addresses, certificates of clients and the other settings stay
//! with each host. Pure: no I/O, clock or randomness.

use std::net::SocketAddr;

use serde_json::Value;
use stead_routes::extensions::{ExtendedSettings, Written};
use stead_routes::settings::{WEB, WEBSECURE, is_private};

use super::error::Result;
use super::settings::Settings;
use super::syntax::{Setting, SourceLocation};

/// Paths below `ingress`, with their values.
pub type Flat = Vec<(Vec<String>, Value)>;

const OF_BLOCK: [&str; 9] = [
    "acme",
    "middleware",
    "private_ranges",
    "proxy_protocol_from",
    "tcp_proxies",
    "trusted_proxies",
    "ui_host",
    "ui_middlewares",
    "ui_private",
];
/// Stands for a private `address` of the source. It means `private` on a host without an address.
const PRIVATE_ADDRESS: &str = "private_address";
const OF_ENTRY_POINT: [&str; 6] = [
    "middlewares",
    "private",
    PRIVATE_ADDRESS,
    "proxy_protocol_from",
    "tcp_proxies",
    "trusted_proxies",
];
/// The settings of `acme` with which a node decides whether it needs port 80.
const ACME_OF_NODES: [&str; 3] = ["challenges", "directory", "local_domains"];

fn words(path: &[String]) -> Vec<&str> {
    path.iter().map(String::as_str).collect()
}

/// Whether the cluster has the setting at this path below `ingress`.
pub fn is_shared(path: &[String]) -> bool {
    match words(path)[..] {
        ["entry_point", _, key] => OF_ENTRY_POINT.contains(&key),
        [key, ..] => OF_BLOCK.contains(&key),
        [] => false,
    }
}

/// Whether only servers get a setting. These include the credentials.
pub fn is_for_servers(path: &[String]) -> bool {
    matches!(words(path)[..], ["acme", key, ..] if !ACME_OF_NODES.contains(&key))
}

/// Returns the settings that a host gives to its cluster.
pub fn offered(Written(written): &Written) -> Flat {
    let mut all: Flat = written.iter().filter(|it| is_shared(&it.0)).cloned().collect();
    for (path, value) in written {
        // The address stays with the host, but other hosts must not serve its sites to everyone.
        let address = value.as_str().and_then(|it| it.parse::<SocketAddr>().ok());
        if let ["entry_point", label, "address"] = words(path)[..]
            && address.is_some_and(|it| is_private(it.ip()))
        {
            let path = |key| ["entry_point", label, key].map(str::to_owned).to_vec();
            if all.iter().all(|it| it.0 != path("private")) {
                all.push((path(PRIVATE_ADDRESS), true.into()));
            }
        }
    }
    all.sort_by(|one, other| one.0.cmp(&other.0));
    all
}

/// Returns the name of the settings that are valid only together.
pub fn unit(path: &[String]) -> String {
    let name = match words(path)[..] {
        ["acme", "dns", ..] => path.iter().take(3),
        ["acme", key] if key.starts_with("eab_") => return "acme.eab".to_owned(),
        ["middleware", ..] => path.iter().take(2),
        _ => path.iter().take(path.len()),
    };
    name.map(|it| it.to_ascii_lowercase()).collect::<Vec<_>>().join(".")
}

/// Whether the host's own settings replace one of the cluster's.
fn is_overridden(own: &Flat, path: &[String]) -> bool {
    let has = |name: &str| own.iter().any(|it| unit(&it.0) == name);
    has(&unit(path))
        || match words(path)[..] {
            ["entry_point", label, PRIVATE_ADDRESS] => ["address", "private"]
                .iter()
                .any(|key| has(&format!("entry_point.{}.{key}", label.to_ascii_lowercase()))),
            ["entry_point", _, key] => has(key),
            // They belong to the cluster's certificate authority.
            ["acme", key] if key.starts_with("eab_") || matches!(key, "ca_file" | "profile") => {
                has("acme.directory")
            }
            _ => false,
        }
}

/// Returns a host's settings, with those of its `cluster` that its files lack.
pub fn inherit(own: &ExtendedSettings, cluster: &Flat) -> Result<ExtendedSettings> {
    let Some(Written(written)) = &own.extensions.written else { return Ok(own.clone()) };
    let mut taken = Flat::new();
    for (path, value) in
        cluster.iter().filter(|it| is_shared(&it.0) && !is_overridden(written, &it.0))
    {
        let mut path = path.clone();
        if let [block, label, key] = &mut path[..]
            && block == "entry_point"
        {
            if key == PRIVATE_ADDRESS {
                "private".clone_into(key);
            }
            let mut labels =
                written.iter().filter(|it| it.0[0] == *block).filter_map(|it| it.0.get(1));
            match labels.find(|it| it.eq_ignore_ascii_case(label)) {
                Some(own) => label.clone_from(own),
                None if [WEB, WEBSECURE].iter().any(|it| it.eq_ignore_ascii_case(label)) => {}
                // This host does not listen there.
                None => continue,
            }
        }
        if taken.iter().all(|it| it.0 != path) {
            taken.push((path, value.clone()));
        }
    }
    if taken.is_empty() {
        return Ok(own.clone());
    }
    let location = SourceLocation { file: "the cluster's settings".to_owned(), line: 1, column: 1 };
    let setting = |(path, value): &(Vec<String>, Value)| {
        let path: Vec<_> = ["ingress".to_owned()].into_iter().chain(path.clone()).collect();
        // A later release may have more settings.
        super::schema::find(&path)?;
        Some(Setting { path, value: value.clone(), location: location.clone() })
    };
    let mut merged = Settings::default();
    merged.merge(taken.iter().chain(written).filter_map(setting).collect())?;
    let mut base = super::ingress::resolve(&merged)?;
    base.enabled = own.enabled;
    base.acme = super::ingress_acme::resolve(&merged, own.acme.directory.is_none())?;
    let mut extensions = super::ingress_extensions::resolve(&merged, &base)?;
    // The agent has read their files.
    extensions.tls_options.clone_from(&own.extensions.tls_options);
    extensions.written.clone_from(&own.extensions.written);
    Ok(ExtendedSettings { base, extensions })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(block: &str) -> ExtendedSettings {
        let text = format!("ingress {{\n{block}\n}}");
        let base = crate::tests::resolved(&text).unwrap().ingress;
        let extensions = crate::ingress_extensions(&[("a.hcl".to_owned(), text)], &base).unwrap();
        ExtendedSettings { base, extensions }
    }

    fn joined(first: &str, own: &str) -> ExtendedSettings {
        inherit(&settings(own), &offered(&settings(first).extensions.written.unwrap())).unwrap()
    }

    const FIRST: &str = r#"
        ui_host = "ui.test"
        ui_middlewares = ["lan"]
        trusted_proxies = ["192.0.2.1"]
        middleware "lan" {
          ip_allow_list { source_range = ["10.0.0.0/8"] }
        }
        entry_point "WEB" { private = true }
        entry_point "websecure" { address = "100.64.0.1:443" }
        entry_point "other" {
          address = ":8443"
          private = true
        }
        acme { directory = "local" }"#;

    #[test]
    fn a_host_gets_the_restrictions_and_keeps_its_addresses() {
        let host = joined(FIRST, "");
        assert_eq!(host.entry_points.len(), 2);
        for it in &host.entry_points {
            assert!(
                it.private && it.address.ip().is_unspecified() && it.trusted_proxies.len() == 1
            );
        }
        assert_eq!((&host.ui, &host.acme), (&settings(FIRST).ui, &settings(FIRST).acme));
        assert_eq!(host.middlewares, settings(FIRST).middlewares);
    }

    #[test]
    fn a_private_address_restricts_only_the_hosts_without_one() {
        for address in ["192.168.1.10:443", "127.0.0.1:443"] {
            let first = format!("entry_point \"websecure\" {{ address = {address:?} }}");
            let is_private = |own| joined(&first, own).entry_points.iter().any(|it| it.private);
            assert!(is_private("") && !is_private(&first), "{address}");
        }
    }

    #[test]
    fn the_hosts_file_wins() {
        let host = joined(FIRST, "trusted_proxies = []\nentry_point \"web\" { private = false }");
        let found = host.entry_points.iter().map(|it| (it.private, it.trusted_proxies.len()));
        assert!(found.eq([(false, 0), (true, 0)]));
        assert_eq!(joined(FIRST, FIRST).base.ui, settings(FIRST).base.ui);
    }
}
