//! Resolves the `ingress` block. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};

use serde_json::Value;
use stead_routes::IpNet;
use stead_routes::front::ip_ranges;
use stead_routes::middleware::Middleware;
use stead_routes::middleware::parse::{self, Definition, MAX_CHAIN_DEPTH, MAX_STEPS};
use stead_routes::options::Options;
use stead_routes::settings::{EntryKind, Traefik, UiHost, WEB, WEBSECURE};
use stead_routes::table::{AccessLog, EntryPoint};
use stead_sys::sort::Order as _;

use super::error::Result;
use super::ingress_udp::is_udp;
use super::lenient;
use super::settings::Settings;

pub(super) const MAX_ENTRY_POINTS: usize = 32;

type Ingress = stead_routes::Settings;

/// Resolves everything but `enabled` and the `acme` block.
pub(super) fn resolve(s: &Settings) -> Result<Ingress> {
    let mut ingress = Ingress { traefik: traefik(s)?, ..Ingress::default() };
    entry_points(s, &mut ingress)?;
    ingress.aliases = aliases(s, &ingress)?;
    ingress.middlewares = middlewares(s)?;
    ingress.ui = ui(s, &ingress)?;
    if let Some(ranges) = ranges(s, "ingress.private_ranges")? {
        ingress.private_ranges = ranges;
    }
    let size = "ingress.access_log_max_mb";
    let megabytes = s.number::<u16>(size)?.unwrap_or(10);
    s.reject(megabytes == 0, size, "expected at least 1; hint: set `access_log = false`")?;
    let log = AccessLog { max_bytes: u64::from(megabytes) << 20 };
    ingress.access_log = (s.flag("ingress.access_log") == Some(true)).then_some(log);
    Ok(ingress)
}

fn traefik(s: &Settings) -> Result<Option<Traefik>> {
    let path = "ingress.traefik_default_rule";
    let traefik = Traefik { default_rule: s.text(path) };
    let example = traefik.rule_for("web");
    if example.contains("{{") {
        return Err(s.invalid(path, "the only templates are {{ .Name }} and {{ normalize .Name }}"));
    }
    stead_routes::rule::parse_http(&example).map_err(|reason| s.invalid(path, &reason))?;
    Ok((s.flag("ingress.traefik_tags") == Some(true)).then_some(traefik))
}

pub(super) fn ranges(s: &Settings, path: &str) -> Result<Option<Vec<IpNet>>> {
    let parse = |text: &String| ip_ranges(text).map_err(|reason| s.invalid(path, &reason));
    let sets = s.list(path).iter().map(parse).collect::<Result<Vec<_>, _>>()?;
    Ok(s.get(path).map(|_| sets.concat()))
}

/// Returns the labels of the blocks at `path`. Tags refer to them in any case.
pub(super) fn labels(s: &Settings, path: &str) -> Result<Vec<String>> {
    let mut labels: Vec<String> = Vec::new();
    for label in s.blocks(path) {
        let invalid = |reason| Err(s.invalid(&format!("{path}.{label}"), reason));
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        if label.is_empty() || !label.chars().all(is_allowed) {
            return invalid("expected a name of letters, digits, `-` and `_`");
        }
        if labels.iter().any(|other| other.eq_ignore_ascii_case(&label)) {
            return invalid("another block's name differs only in case");
        }
        labels.push(label);
    }
    Ok(labels)
}

fn entry_points(s: &Settings, ingress: &mut Ingress) -> Result<()> {
    let trusted = ranges(s, "ingress.trusted_proxies")?.unwrap_or_default();
    for entry_point in &mut ingress.entry_points {
        entry_point.trusted_proxies.clone_from(&trusted);
    }
    for label in labels(s, "ingress.entry_point")?.into_iter().filter(|it| !is_udp(s, it)) {
        let (block, name) = (format!("ingress.entry_point.{label}"), label.to_ascii_lowercase());
        let path = |key: &str| format!("{block}.{key}");
        let built_in = ingress.entry_points.iter().position(|it| it.name == name);
        let built_in = built_in.map(|index| ingress.entry_points.remove(index).address);
        let address = s.text(&path("address")).map_or(built_in, |text| listen_address(&text));
        let address = address.ok_or_else(|| {
            s.invalid(&path("address"), "expected an address such as `:8443` or `10.0.0.2:443`")
        })?;
        ingress.kinds.insert(name.clone(), kind(s, &block, &name, address)?);
        ingress.entry_points.push(EntryPoint {
            name,
            address,
            private: s.flag(&path("private")) == Some(true),
            trusted_proxies: ranges(s, &path("trusted_proxies"))?
                .unwrap_or_else(|| trusted.clone()),
        });
    }
    let all = &mut ingress.entry_points;
    all.order_by_key(|it| (it.name != WEB, it.name != WEBSECURE));
    if all.len() > MAX_ENTRY_POINTS {
        return Err(
            s.invalid("ingress.entry_point", &format!("more than {MAX_ENTRY_POINTS} blocks"))
        );
    }
    for (index, later) in all.iter().enumerate() {
        if let Some(earlier) = all[..index].iter().find(|it| overlap(it.address, later.address)) {
            let (name, port) = (&earlier.name, later.address.port());
            let reason = format!(
                "entry point `{name}` also listens on port {port}; hint: give them different ports \
                 or IP addresses, or add this name to the `aliases` of `{name}`"
            );
            return Err(s.invalid(&format!("ingress.entry_point.{}.address", later.name), &reason));
        }
    }
    Ok(())
}

fn aliases(s: &Settings, ingress: &Ingress) -> Result<BTreeMap<String, String>> {
    let mut aliases = BTreeMap::new();
    let labels = s.blocks("ingress.entry_point");
    for label in &labels {
        let path = format!("ingress.entry_point.{label}.aliases");
        for alias in s.list(&path).iter().map(|alias| alias.to_ascii_lowercase()) {
            if aliases.contains_key(&alias)
                || labels.iter().any(|it| it.eq_ignore_ascii_case(&alias))
                || ingress.entry_points.iter().any(|it| it.name == alias)
            {
                return Err(s.invalid(&path, &format!("{alias:?} already names an entry point")));
            }
            aliases.insert(alias, label.to_ascii_lowercase());
        }
    }
    Ok(aliases)
}

pub(super) fn listen_address(text: &str) -> Option<SocketAddr> {
    let text = text.strip_suffix("/tcp").unwrap_or(text);
    let port = text.strip_prefix(':').unwrap_or(text).parse::<u16>().ok();
    let address = port.map(|port| SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)));
    address.or_else(|| text.parse().ok()).filter(|address| address.port() != 0)
}

pub(super) fn overlap(a: SocketAddr, b: SocketAddr) -> bool {
    let includes = |all: SocketAddr, one: SocketAddr| {
        all.ip().is_unspecified() && (all.is_ipv6() || one.is_ipv4())
    };
    a == b || a.port() == b.port() && (includes(a, b) || includes(b, a))
}

fn kind(s: &Settings, block: &str, name: &str, at: SocketAddr) -> Result<EntryKind> {
    let (path, redirect) = (format!("{block}.protocol"), format!("{block}.redirect_to_https"));
    let is_secure = name != WEB && (matches!(name, WEBSECURE | "https") || at.port() == 443);
    let default = if is_secure { "https" } else { "http" };
    let protocol = s.text(&path).unwrap_or_else(|| default.to_owned());
    if matches!(name, WEB | WEBSECURE) && protocol != default {
        return Err(s.invalid(&path, &format!("`{name}` always has the protocol `{default}`")));
    }
    match (protocol.as_str(), s.flag(&redirect) == Some(true)) {
        ("http", false) => Ok(EntryKind::Http),
        ("http", true) => Ok(EntryKind::Redirect),
        ("https", false) => Ok(EntryKind::Https),
        ("tcp", false) => Ok(EntryKind::Tcp),
        ("https" | "tcp", true) => Err(s.invalid(&redirect, "it needs `protocol = \"http\"`")),
        _ => Err(s.invalid(&path, "expected `http`, `https`, `tcp` or `udp`")),
    }
}

fn middlewares(s: &Settings) -> Result<BTreeMap<String, Vec<Middleware>>> {
    let mut definitions = BTreeMap::new();
    let labels = labels(s, "ingress.middleware")?;
    for label in &labels {
        let (block, mut options) = (format!("ingress.middleware.{label}"), Options::default());
        let entries = s.map(&block);
        for (path, value) in &entries {
            flatten(path, value, &mut options);
        }
        let definition = parse::parse(options).map_err(|error| {
            let plain = |path: &str| path.to_ascii_lowercase().replace('_', "");
            let written = entries.keys().find(|path| plain(path) == plain(&error.option));
            match written {
                Some(path) => s.invalid(&format!("{block}.{path}"), &error.reason),
                None => s.invalid(&block, &error.to_string()),
            }
        })?;
        definitions.insert(label.to_ascii_lowercase(), definition);
    }
    let mut flat = BTreeMap::new();
    for label in &labels {
        let mut steps = Vec::new();
        expand(label, &definitions, &mut steps, (0, &mut 0))
            .map_err(|reason| s.invalid(&format!("ingress.middleware.{label}"), &reason))?;
        flat.insert(label.to_ascii_lowercase(), steps);
    }
    Ok(flat)
}

fn flatten(path: &str, value: &Value, options: &mut Options) {
    match value {
        Value::Null => {}
        Value::Object(map) if map.is_empty() => options.insert(path, ""),
        Value::Object(map) => {
            for (key, value) in map {
                flatten(&format!("{path}.{key}"), value, options);
            }
        }
        Value::Array(items) if items.is_empty() => options.insert(path, ""),
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                let suffix = if item.is_object() { String::new() } else { format!("[{index}]") };
                flatten(&format!("{path}{suffix}"), item, options);
            }
        }
        _ => options.insert(path, &lenient::text(value).unwrap_or_default()),
    }
}

/// Appends the steps of `name`. `visited` counts the middlewares that are not chains.
fn expand(
    name: &str,
    definitions: &BTreeMap<String, Definition>,
    steps: &mut Vec<Middleware>,
    (depth, visited): (usize, &mut usize),
) -> Result<(), String> {
    if depth > MAX_CHAIN_DEPTH || *visited >= MAX_STEPS {
        return Err(format!(
            "the chain contains itself, or has more than {MAX_CHAIN_DEPTH} levels or {MAX_STEPS} \
             middlewares"
        ));
    }
    match definitions.get(&local_name(name)) {
        Some(Definition::Steps(more)) => {
            *visited += 1;
            steps.extend_from_slice(more);
        }
        Some(Definition::Chain(names)) => {
            for name in names {
                expand(name, definitions, steps, (depth + 1, &mut *visited))?;
            }
        }
        None => return Err(format!("unknown middleware {name:?}")),
    }
    Ok(())
}

pub(super) fn local_name(name: &str) -> String {
    name.strip_suffix("@file").unwrap_or(name).to_ascii_lowercase()
}

fn ui(s: &Settings, ingress: &Ingress) -> Result<Option<UiHost>> {
    let (path, list) = ("ingress.ui_host", "ingress.ui_middlewares");
    let Some(text) = s.text(path).filter(|text| !text.is_empty()) else { return Ok(None) };
    let host = stead_routes::host::parse(&text).map_err(|reason| s.invalid(path, &reason))?;
    s.reject(host.starts_with('*'), path, "expected one name, not a wildcard")?;
    let middlewares: Vec<String> = s.list(list).iter().map(|name| local_name(name)).collect();
    if let Some(name) = middlewares.iter().find(|name| !ingress.middlewares.contains_key(*name)) {
        return Err(s.invalid(list, &format!("unknown middleware {name:?}")));
    }
    Ok(Some(UiHost { host, private: s.flag("ingress.ui_private") == Some(true), middlewares }))
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;
    use super::*;

    #[test]
    fn middlewares_are_read_in_both_syntaxes() {
        let hcl = r#"ingress {
          middleware "LAN" {
            ip_allow_list { source_range = ["10.0.0.0/8"] }
          }
          middleware "gz" {
            compress {}
          }
          middleware "tag" {
            headers { customRequestHeaders = { "X_A" = "b, c" } }
          }
          middleware "all" {
            chain { middlewares = ["lan@file", "gz", "tag"] }
          }
        }"#;
        let json = r#"{"ingress": [{"middleware": [{
          "lan": [{"ipAllowList": [{"sourceRange": ["10.0.0.0/8"]}]}],
          "gz": {"compress": {}},
          "tag": {"headers": {"custom_request_headers": {"x_a": "b, c"}}},
          "all": {"chain": {"middlewares": ["lan", "gz", "tag"]}}}]}]}"#;
        let middlewares = resolved(hcl).unwrap().ingress.middlewares;
        assert_eq!(middlewares, resolved(json).unwrap().ingress.middlewares);
        let [Middleware::IpAllowList(_), Middleware::Compress(_), Middleware::Headers(headers)] =
            &middlewares["all"][..]
        else {
            panic!("{middlewares:?}")
        };
        assert_eq!(headers.request, [("x_a".to_owned(), "b, c".to_owned())]);
    }

    #[test]
    fn entry_points_replace_and_extend_the_built_in_ones() {
        let text = r#"ingress {
          trusted_proxies = ["192.0.2.1"]
          entry_point "web" { address = "127.0.0.1:8080" }
          entry_point "websecure" { aliases = ["Public"] }
          entry_point "SSH" {
            address  = ":2222"
            protocol = "tcp"
            private  = true
          }
        }"#;
        let ingress = resolved(text).unwrap().ingress;
        let found = ingress.entry_points.iter().map(|it| format!("{} {}", it.name, it.address));
        let found: Vec<String> = found.collect();
        assert_eq!(found, ["web 127.0.0.1:8080", "websecure [::]:443", "ssh [::]:2222"]);
        assert!(ingress.entry_points.iter().all(|it| it.trusted_proxies.len() == 1));
        assert_eq!(ingress.kind("ssh"), EntryKind::Tcp);
        assert_eq!(ingress.entry_point("PUBLIC").unwrap().name, WEBSECURE);
    }

    #[test]
    fn the_ingress_follows_safe_defaults() {
        let is_enabled = |text: &str| resolved(text).unwrap().ingress.enabled;
        assert!(is_enabled("") && !is_enabled("safe_defaults = false"));
        assert!(is_enabled("safe_defaults = false\ningress { enabled = true }"));
    }

    #[test]
    fn errors_have_a_location() {
        for (body, line, expected) in [
            ("trusted_proxies = [\"lan\"]", 2, "invalid range"),
            ("ui_host = \"https://a.example\"", 2, "invalid host name"),
            ("ui_host = \"a.example\"\nui_middlewares = [\"x\"]", 3, "unknown middleware"),
            ("traefik_default_rule = \"Host(`{{ .ID }}`)\"", 2, "only templates"),
            ("entry_point \"a\" {\nprivate = true\n}", 3, "expected an address"),
            ("entry_point \"a\" {\naddress = \"10.0.0.1:443\"\n}", 3, "also listens"),
            ("entry_point \"web\" {\naliases = [\"websecure\"]\n}", 3, "already names"),
            ("middleware \"a\" {\nip_allow_list { source_range = [] }\n}", 3, "at least one"),
            ("entry_point \"web\" {\nmiddlewares = [\"a@nomad\"]\n}", 3, "unknown middleware"),
            ("forward_auth_servers = [\"nas:9091\"]", 2, "expected a URL"),
            ("middleware \"a\" {\n}", 2, "unsupported type"),
            ("middleware \"a\" {\nchain { middlewares = [\"a\"] }\n}", 3, "contains itself"),
            ("middleware \"a\" {\nrate_limit {\naverage = 1\nbust = 2\n}\n}", 5, "unknown"),
            ("middleware \"a\" {\nbasic_auth { users = [\"a:hunter2\"] }\n}", 3, "htpasswd"),
        ] {
            let error = resolved(&format!("ingress {{\n{body}\n}}")).unwrap_err().to_string();
            assert!(error.starts_with(&format!("agent.hcl:{line}:")), "{body}: {error}");
            assert!(error.contains(expected) && !error.contains("hunter2"), "{body}: {error}");
        }
    }
}
