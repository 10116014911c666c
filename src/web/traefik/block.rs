//! Writes the `ingress` block that stands for Traefik's configuration.
//!
//! An entry point keeps a middleware whose definition is unknown, so the agent refuses the block
//! until the operator has added it.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use stead_sys::escape::{Comment, HclString};

use super::Traefik;

/// Traefik's lists of trusted addresses, and ours.
const TRUSTED: [(&str, &str); 2] =
    [("forwardedheaders", "trusted_proxies"), ("proxyprotocol", "proxy_protocol_from")];

/// Returns `text` as an HCL string without interpolations.
pub fn hcl_string(text: &str) -> String {
    HclString(text).to_string()
}

/// Returns the lines of an HCL block, or none if it is empty.
pub fn hcl_block(header: &str, lines: &[String]) -> Vec<String> {
    if lines.is_empty() {
        return Vec::new();
    }
    let body = lines.iter().map(|line| format!("  {line}"));
    [format!("{header} {{")].into_iter().chain(body).chain(["}".to_owned()]).collect()
}

fn list<'a>(items: impl IntoIterator<Item = &'a str>) -> String {
    format!("[{}]", items.into_iter().map(hcl_string).collect::<Vec<_>>().join(", "))
}

pub(super) fn without_provider(name: &str) -> &str {
    name.split('@').next().unwrap_or_default()
}

impl Traefik {
    /// Returns the block as a comment, because it applies only once Traefik is replaced.
    pub fn commented_block(&self) -> String {
        if self.names("entrypoints.").is_empty() {
            return String::new();
        }
        let title = format!("# To replace Traefik (job {:?}), review and uncomment:", self.job);
        let commented = |line: String| format!("{}\n", Comment(line.trim_end()));
        [title].into_iter().chain(self.block()).map(commented).collect()
    }

    /// Returns the lines of the block.
    #[doc(hidden)]
    pub fn block(&self) -> Vec<String> {
        let mut lines = vec!["traefik_tags = true".to_owned()];
        for provider in ["nomad", "consulcatalog", "docker"] {
            if let Some(rule) = self.text(&format!("providers.{provider}.defaultrule")) {
                lines.retain(|line| !line.starts_with("traefik_default_rule"));
                lines.push(format!("traefik_default_rule = {}", hcl_string(rule)));
            }
            if self.is_on(&format!("providers.{provider}.constraints")) {
                lines
                    .push("# The ingress also serves the tags that `constraints` excluded.".into());
            }
        }
        // The entry point `traefik` serves the dashboard.
        for name in self.names("entrypoints.").into_iter().filter(|name| *name != "traefik") {
            lines.extend(self.entry_point(name));
        }
        lines.extend(self.added_entry_points());
        for name in self.names("http.middlewares.") {
            lines.extend(self.middleware(name));
        }
        hcl_block("ingress", &lines)
    }

    /// Returns our name for an entry point.
    fn label<'a>(&self, name: &'a str) -> &'a str {
        let address = self.text(&format!("entrypoints.{name}.address")).unwrap_or_default();
        match address
            .trim_end_matches("/tcp")
            .trim_start_matches("0.0.0.0")
            .trim_start_matches("[::]")
        {
            ":80" => "web",
            ":443" => "websecure",
            _ => name,
        }
    }

    fn is_on_one_address(&self, name: &str) -> bool {
        let address = self.text(&format!("entrypoints.{name}.address")).unwrap_or_default();
        address.rsplit_once(':').is_some_and(|(host, _)| !matches!(host, "" | "0.0.0.0" | "[::]"))
    }

    /// Protects the built-in entry points that Traefik lacks, which routers use by default.
    fn added_entry_points(&self) -> Vec<String> {
        let names = self.names("entrypoints.");
        let mut lists =
            names.iter().map(|it| self.list(&format!("entrypoints.{it}.http.middlewares")));
        let mut lines = Vec::new();
        if let Some(first) = lists.find(|it| !it.is_empty()) {
            lines.push(format!("middlewares = {}", list(first.into_iter().map(without_provider))));
        }
        if names.iter().all(|name| *name == "traefik" || self.is_on_one_address(name)) {
            lines.push("private = true # Traefik did not listen on all addresses".to_owned());
        }
        if lines.is_empty() {
            return lines;
        }
        let is_added = |ours: &&str| names.iter().all(|name| self.label(name) != *ours);
        let added = ["web", "websecure"].into_iter().filter(is_added);
        added.flat_map(|name| hcl_block(&format!("entry_point {name:?}"), &lines)).collect()
    }

    fn entry_point(&self, name: &str) -> Vec<String> {
        let path = |option: &str| format!("entrypoints.{name}.{option}");
        let address = self.text(&path("address")).unwrap_or_default().trim_end_matches("/tcp");
        let label = self.label(name);
        let mut lines = vec![format!("address = {}", hcl_string(address))];
        if label != name {
            lines.push(format!("aliases = {}", list([name])));
        }
        if self.is_on(&path("http.redirections")) {
            lines.push("redirect_to_https = true".to_owned());
        } else if !matches!(label, "web" | "websecure") && !address.ends_with("/udp") {
            let has_tls = self.is_on(&path("http.tls")) || self.is_on(&path("http3"));
            let tcp = "# For TCP routers without TLS, add: protocol = \"tcp\"";
            lines.push(if has_tls { "protocol = \"https\"" } else { tcp }.to_owned());
        }
        let middlewares = self.list(&path("http.middlewares"));
        if !middlewares.is_empty() {
            let names = list(middlewares.into_iter().map(without_provider));
            lines.push(format!("middlewares = {names}"));
        }
        if self.is_on(&path("asdefault")) {
            lines.push("as_default = true".to_owned());
        }
        for (theirs, ours) in TRUSTED {
            let ranges = self.list(&path(&format!("{theirs}.trustedips")));
            if !ranges.is_empty() {
                lines.push(format!("{ours} = {}", list(ranges)));
            } else if self.is_on(&path(&format!("{theirs}.insecure"))) {
                lines.push(format!("# Traefik trusted every client. List your proxies in {ours}."));
            }
        }
        if self.is_on(&path("http3")) && label != "web" && !self.is_on(&path("http.redirections")) {
            lines.push("http3 = true".to_owned());
            let port = self.text(&path("http3.advertisedport")).and_then(|it| it.parse().ok());
            lines.extend(port.map(|port: u16| format!("http3_advertised_port = {port}")));
        }
        if let Some(timeout) = self.text(&path("udp.timeout")) {
            let unit = if timeout.parse::<u32>().is_ok() { "s" } else { "" };
            lines.push(format!("udp_timeout = {}", hcl_string(&format!("{timeout}{unit}"))));
        }
        if self.text(&path("http.sanitizepath")) == Some("false") {
            lines.push("keep_slashes = true".to_owned());
        }
        hcl_block(&format!("entry_point {}", hcl_string(label)), &lines)
    }

    fn middleware(&self, name: &str) -> Vec<String> {
        let mut kinds: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (path, items) in self.below(&format!("http.middlewares.{name}.")) {
            let (kind, option) = path.split_once('.').unwrap_or((path, ""));
            let value = match items {
                _ if kind == "chain" => list(
                    items.iter().flat_map(|it| it.split(',')).map(|it| without_provider(it.trim())),
                ),
                [only] => hcl_string(only),
                _ => list(items.iter().map(String::as_str)),
            };
            let line = (!option.is_empty()).then(|| format!("  {} = {value}", hcl_string(option)));
            kinds.entry(kind).or_default().extend(line);
        }
        let mut lines = Vec::new();
        for (kind, options) in kinds {
            lines.push(format!("{} = {{", kind.replace(|c: char| !c.is_ascii_alphanumeric(), "_")));
            lines.extend(options);
            lines.push("}".to_owned());
        }
        hcl_block(&format!("middleware {}", hcl_string(name)), &lines)
    }
}
