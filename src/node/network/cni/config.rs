//! Parses network configuration files: a list of plugins, or a single plugin.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use stead_model::cni::{NetworkInfo, Routing, canonical_address};
use stead_sys::text::{self, excerpt};

/// Maximum size of a configuration file.
pub const MAX_FILE_BYTES: usize = 1 << 20;
const MAX_PLUGINS: usize = 32;
const MAX_NAME_BYTES: usize = 128;
/// Maximum nesting. The journal wraps a configuration in more levels, and must still parse it.
pub(super) const MAX_DEPTH: usize = 64;
/// Supported versions of the specification, oldest first. They sort as text.
const VERSIONS: [&str; 7] = ["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"];
/// Capability of the plugins that publish ports.
pub(super) const PORT_MAPPINGS: &str = "portMappings";
const DEFAULT_DHCP_SOCKET: &str = "/run/cni/dhcp.sock";

/// A network and its plugins. The field names are part of the journal's format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkList {
    /// Name of the network.
    pub name: String,
    /// Usable versions of the specification, oldest first. Plugins are called with the last one.
    pub versions: Vec<String>,
    /// The plugins, in the order of ADD.
    pub plugins: Vec<Plugin>,
}

/// Configuration of one plugin, with the keys that only the plugin understands.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Plugin(pub(super) Map<String, Value>);

/// A network name or a plugin type. Both are used as file names.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Name(String);

impl TryFrom<String> for Name {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if name.len() <= MAX_NAME_BYTES
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(is_allowed)
        {
            return Ok(Self(name));
        }
        Err(format!(
            "invalid name `{}`: expected up to {MAX_NAME_BYTES} letters, digits, `_`, `.` or `-`, \
             starting with a letter or digit",
            excerpt(&name)
        ))
    }
}

/// The keys of a file that the runtime reads. Deserializing them locates an error.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "a network configuration object")]
struct FileKeys {
    name: Name,
    cni_version: Option<String>,
    cni_versions: Option<Vec<String>>,
    plugins: Option<Vec<PluginKeys>>,
}

/// The keys of a plugin that the runtime reads.
#[derive(Deserialize)]
#[serde(expecting = "a plugin object")]
struct PluginKeys {
    #[serde(rename = "type")]
    _kind: Name,
    #[serde(rename = "capabilities")]
    _capabilities: Option<BTreeMap<String, bool>>,
}

/// Parses a file. The error starts with `line:column: ` if the fault has a position.
pub fn parse(bytes: &[u8]) -> Result<NetworkList, String> {
    if bytes.len() > MAX_FILE_BYTES {
        return Err(format!("the file is larger than {} MiB", MAX_FILE_BYTES >> 20));
    }
    let text = text::normalize(bytes).map_err(|error| error.to_string())?;
    let mut file: Map<String, Value> = serde_json::from_str(&text).map_err(|e| located(&e))?;
    let keys: FileKeys = serde_json::from_str(&text).map_err(|error| located(&error))?;
    if file.values().any(|value| depth(value) > MAX_DEPTH) {
        return Err(format!("values are nested more than {MAX_DEPTH} levels deep"));
    }
    let plugins: Vec<Plugin> = if keys.plugins.is_some() {
        let list = file.remove("plugins").unwrap_or_default();
        serde_json::from_value(list)
            .map_err(|_| "`plugins` must be a list of objects".to_owned())?
    } else {
        serde_json::from_str::<PluginKeys>(&text).map_err(|error| located(&error))?;
        vec![Plugin(file)]
    };
    if !(1..=MAX_PLUGINS).contains(&plugins.len()) {
        return Err(format!("`plugins` must list 1 to {MAX_PLUGINS} plugins"));
    }
    for ipam in plugins.iter().filter_map(Plugin::ipam_kind) {
        Name::try_from(ipam.to_owned()).map_err(|error| format!("`ipam.type`: {error}"))?;
    }
    let listed = keys.cni_versions.into_iter().flatten().chain(keys.cni_version);
    let versions = usable_versions(&listed.filter(|version| !version.is_empty()).collect())?;
    Ok(NetworkList { name: keys.name.0, versions, plugins })
}

fn usable_versions(listed: &BTreeSet<String>) -> Result<Vec<String>, String> {
    // Plugins treat a missing version as the first one.
    let Some(first) = listed.first() else { return Ok(vec![VERSIONS[0].to_owned()]) };
    let usable: Vec<String> =
        listed.iter().filter(|version| VERSIONS.contains(&version.as_str())).cloned().collect();
    if usable.is_empty() {
        let (found, known) = (excerpt(first), VERSIONS.join(", "));
        return Err(format!("invalid `cniVersion` `{found}`: expected one of {known}"));
    }
    Ok(usable)
}

/// Moves the position of a JSON error to the front.
fn located(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let message = text.rsplit_once(" at line ").map_or(text.as_str(), |(message, _)| message);
    let message: String = message.chars().take(300).collect();
    format!("{}:{}: {}", error.line(), error.column(), text::escape_controls(&message, &[]))
}

pub(super) fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(map) => 1 + map.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

impl Plugin {
    /// Returns the plugin's `type`, which is the name of its program.
    pub fn kind(&self) -> &str {
        self.0.get("type").and_then(Value::as_str).unwrap_or_default()
    }

    fn ipam(&self, key: &str) -> Option<&Value> {
        self.0.get("ipam")?.get(key)
    }

    pub(super) fn ipam_kind(&self) -> Option<&str> {
        self.ipam("type")?.as_str().filter(|kind| !kind.is_empty())
    }

    pub(super) fn has_capability(&self, name: &str) -> bool {
        self.0.get("capabilities").and_then(|all| all.get(name)) == Some(&Value::Bool(true))
    }

    /// Whether the plugin makes the host the gateway of the allocation.
    fn is_routed(&self) -> bool {
        let is_set = |key: &str| self.0.get(key) == Some(&Value::Bool(true));
        match self.kind() {
            "ptp" => true,
            "bridge" => is_set("isGateway") || is_set("isDefaultGateway"),
            _ => false,
        }
    }
}

impl NetworkList {
    /// Returns the version of the specification that plugins are called with.
    pub fn version(&self) -> &str {
        self.versions.last().map_or(VERSIONS[0], String::as_str)
    }

    /// Returns the names of all programs that the network needs.
    pub fn programs(&self) -> BTreeSet<&str> {
        let ipams = self.plugins.iter().filter_map(Plugin::ipam_kind);
        self.plugins.iter().map(Plugin::kind).chain(ipams).collect()
    }

    /// Returns the socket of the DHCP daemon, if the network needs one.
    pub fn dhcp_socket(&self) -> Option<&str> {
        let plugin = self.plugins.iter().find(|plugin| plugin.ipam_kind() == Some("dhcp"))?;
        let path = plugin.ipam("daemonSocketPath").and_then(Value::as_str);
        Some(path.filter(|path| !path.is_empty()).unwrap_or(DEFAULT_DHCP_SOCKET))
    }

    /// Returns the properties that the node publishes.
    pub fn info(&self) -> NetworkInfo {
        let fixed = self.plugins.iter().filter(|plugin| plugin.ipam_kind() == Some("static"));
        let entries = fixed.filter_map(|plugin| plugin.ipam("addresses")?.as_array()).flatten();
        let ips = entries.filter_map(|entry| entry.get("address")?.as_str());
        let macs = self.plugins.iter().filter_map(|plugin| plugin.0.get("mac")?.as_str());
        let addresses = ips.chain(macs).filter(|text| !text.is_empty()).take(MAX_PLUGINS);
        NetworkInfo {
            maps_ports: self.plugins.iter().any(|plugin| plugin.has_capability(PORT_MAPPINGS)),
            is_routed: self.plugins.iter().any(Plugin::is_routed),
            addresses: addresses.map(|text| excerpt(&canonical_address(text))).collect(),
            error: None,
        }
    }

    /// Returns the addresses of the network, if the host is its router.
    pub fn routing(&self) -> Routing {
        let Some(plugin) = self.plugins.iter().find(|plugin| plugin.is_routed()) else {
            return Routing::default();
        };
        let list = |key: &str| plugin.ipam(key).and_then(Value::as_array).into_iter().flatten();
        let ranges = list("ranges").filter_map(Value::as_array).flatten();
        let fixed = list("addresses").filter_map(|entry| entry.get("address"));
        let all =
            ranges.filter_map(|it| it.get("subnet")).chain(plugin.ipam("subnet")).chain(fixed);
        Routing {
            subnets: all.filter_map(|it| it.as_str()?.parse().ok()).take(MAX_PLUGINS).collect(),
            masquerades: plugin.0.get("ipMasq") == Some(&Value::Bool(true)),
        }
    }

    /// Keeps the versions that `program` supports. Fails if none is left.
    pub fn restrict_versions(&mut self, program: &str, supported: &[String]) -> Result<(), String> {
        if !self.versions.iter().any(|version| supported.contains(version)) {
            return Err(format!(
                "plugin `{program}` does not support CNI version {}; hint: set `cniVersion` to one \
                 of {}, or upgrade the plugins",
                self.version(),
                excerpt(&supported.join(", "))
            ));
        }
        self.versions.retain(|version| supported.contains(version));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = r#"{
  "cniVersion": "0.4.0", "cniVersions": ["1.1.0", "1.0.0", "9.0.0"], "name": "lan",
  "plugins": [
    {"type": "macvlan", "ipam": {"type": "static", "addresses": [{"address": "10.0.0.9/24"}]}},
    {"type": "portmap", "capabilities": {"portMappings": true}}
  ]
}"#;

    #[test]
    fn lists_and_single_plugins_are_read_in_any_encoding() {
        let list = parse(LIST.as_bytes()).unwrap();
        assert_eq!(Vec::from_iter(list.programs()), ["macvlan", "portmap", "static"]);
        let info = list.info();
        assert!(info.maps_ports && !info.is_routed && info.addresses.contains("10.0.0.9"));
        let windows = format!("\u{feff}{}", LIST.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(parse(&utf16), Ok(list));
        let single = parse(br#"{"name": "a", "type": "ptp", "ipam": {"type": "dhcp"}}"#).unwrap();
        assert_eq!((single.version(), single.dhcp_socket()), ("0.1.0", Some(DEFAULT_DHCP_SOCKET)));
        assert!(single.info().is_routed);
    }

    #[test]
    fn only_a_network_behind_the_host_reports_its_subnets() {
        assert_eq!(parse(LIST.as_bytes()).unwrap().routing(), Routing::default());
        let text = br#"{"name": "a", "type": "ptp", "ipMasq": true, "ipam": {"type": "host-local",
            "subnet": "10.1.0.0/24", "ranges": [[{"subnet": "fd00::/64"}]]}}"#;
        let subnets = ["fd00::/64", "10.1.0.0/24"].map(|it| it.parse().unwrap()).into();
        assert_eq!(parse(text).unwrap().routing(), Routing { subnets, masquerades: true });
    }

    #[test]
    fn newest_version_that_every_plugin_supports_is_used() {
        let mut list = parse(LIST.as_bytes()).unwrap();
        assert_eq!(list.version(), "1.1.0");
        list.restrict_versions("macvlan", &["0.4.0".to_owned(), "1.0.0".to_owned()]).unwrap();
        assert_eq!(list.version(), "1.0.0");
        let error = list.restrict_versions("portmap", &["0.3.1".to_owned()]).unwrap_err();
        assert!(error.contains("`portmap` does not support CNI version 1.0.0"), "{error}");
    }

    #[test]
    fn errors_have_the_line_and_the_cause() {
        for (from, to, start, cause) in [
            ("true}}", "true}},", "6:", "trailing comma"),
            ("\"macvlan\"", "\"../sh\"", "4:", "invalid name `../sh`"),
            ("\"type\": \"portmap\",", "", "5:", "missing field `type`"),
            ("true", "\"yes\"", "5:", "expected a boolean"),
            ("\"lan\"", "\"a\\u001bb\"", "2:", "`a\\u001bb`"),
            ("\"static\"", "\"/bin/sh\"", "`ipam.type`", "invalid name"),
        ] {
            let error = parse(LIST.replace(from, to).as_bytes()).unwrap_err();
            assert!(error.starts_with(start) && error.contains(cause), "{to}: {error}");
        }
        let error = |text: &str| parse(text.as_bytes()).unwrap_err();
        assert!(error(r#"{"name": "a", "plugins": []}"#).contains("1 to 32"));
        assert!(error(r#"{"name": "a", "type": "b", "cniVersion": "1.0"}"#).contains("1.0.0"));
    }
}
