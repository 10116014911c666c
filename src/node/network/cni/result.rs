//! Parses the output of plugins: results, errors and versions.
//! Pure: no I/O, clock or randomness.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use serde::Deserialize;
use serde_json::Value;
use stead_sys::text::{escape_controls, excerpt};

use super::config::{MAX_DEPTH, depth};
use crate::actor::INTERFACE;
use crate::types::Dns;

/// Maximum length of a plugin's message in an event, in characters.
const MAX_MESSAGE_CHARS: usize = 500;
/// Maximum number of name servers, search domains and options, each.
const MAX_DNS_ITEMS: usize = 32;
const MAX_DNS_ITEM_BYTES: usize = 255;

/// The parts of an ADD result that tasks and services use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assigned {
    /// Name of the interface that has the addresses.
    pub interface: String,
    /// Its first IPv4 address.
    pub v4: Option<Ipv4Addr>,
    /// Its first IPv6 address.
    pub v6: Option<Ipv6Addr>,
    /// Resolver settings of the network.
    pub dns: Dns,
}

#[derive(Deserialize)]
struct RawResult {
    interfaces: Option<Vec<RawInterface>>,
    ips: Option<Vec<RawIp>>,
    /// Versions before 0.3.0 have these two in place of `ips`.
    ip4: Option<RawIp>,
    ip6: Option<RawIp>,
    dns: Option<RawDns>,
}

#[derive(Deserialize)]
struct RawInterface {
    name: Option<String>,
    sandbox: Option<String>,
}

#[derive(Deserialize)]
struct RawIp {
    #[serde(alias = "ip")]
    address: String,
    interface: Option<i64>,
}

#[derive(Deserialize)]
struct RawDns {
    nameservers: Option<Vec<String>>,
    domain: Option<String>,
    search: Option<Vec<String>>,
    options: Option<Vec<String>>,
}

/// Parses and validates the output of ADD.
pub fn parse(output: &[u8]) -> Result<Value, String> {
    let result: Value = serde_json::from_slice(output).map_err(|error| error.to_string())?;
    if !result.is_object() || depth(&result) > MAX_DEPTH {
        return Err(format!("expected an object of at most {MAX_DEPTH} levels"));
    }
    assigned(&result).map(|_| result)
}

/// Selects the first interface inside the namespace that has an address, or else any address.
pub fn assigned(result: &Value) -> Result<Assigned, String> {
    let raw = stead_sys::json::from_ref::<RawResult>(result)
        .map_err(|error| message(&error.to_string()))?;
    let interfaces = raw.interfaces.unwrap_or_default();
    let mut found: Vec<(IpAddr, Option<&str>)> = Vec::new();
    for ip in raw.ips.into_iter().flatten().chain(raw.ip4).chain(raw.ip6) {
        let address = ip.address.split('/').next().and_then(|text| text.parse::<IpAddr>().ok());
        let address =
            address.ok_or_else(|| format!("invalid address `{}`", excerpt(&ip.address)))?;
        let owner = ip.interface.and_then(|index| interfaces.get(usize::try_from(index).ok()?));
        let inside = owner.filter(|one| one.sandbox.as_ref().is_some_and(|path| !path.is_empty()));
        found.push((address, inside.and_then(|one| one.name.as_deref())));
    }
    found.retain(|(address, _)| !address.is_loopback());
    let name = found.iter().find_map(|(_, name)| *name);
    let dns = raw.dns.map(dns).unwrap_or_default();
    let interface = excerpt(name.unwrap_or(INTERFACE));
    let mut assigned = Assigned { interface, v4: None, v6: None, dns };
    for (address, _) in found.into_iter().filter(|(_, owner)| *owner == name) {
        match address {
            IpAddr::V4(v4) => assigned.v4 = assigned.v4.or(Some(v4)),
            IpAddr::V6(v6) => assigned.v6 = assigned.v6.or(Some(v6)),
        }
    }
    Ok(assigned)
}

fn dns(raw: RawDns) -> Dns {
    let words = |list: Option<Vec<String>>| -> Vec<String> {
        let is_word = |word: &String| {
            (1..=MAX_DNS_ITEM_BYTES).contains(&word.len())
                && word.chars().all(|c| c.is_ascii_graphic())
        };
        list.into_iter().flatten().filter(is_word).take(MAX_DNS_ITEMS).collect()
    };
    let search = raw.search.filter(|list| !list.is_empty());
    Dns {
        servers: words(raw.nameservers),
        searches: words(search.or_else(|| raw.domain.map(|domain| vec![domain]))),
        options: words(raw.options),
    }
}

/// Returns the reason that a failed plugin gave, if any.
pub fn failure(stdout: &[u8], stderr: &[u8]) -> Option<String> {
    let error: Value = serde_json::from_slice(stdout).unwrap_or_default();
    let field = |key: &str| error.get(key)?.as_str().filter(|text| !text.is_empty());
    let reported: Vec<&str> = field("msg").into_iter().chain(field("details")).collect();
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let candidates = [reported.join(": "), lossy(stderr), lossy(stdout)];
    candidates.iter().find(|text| !text.trim().is_empty()).map(|text| message(text))
}

/// Returns `text` as one bounded line without control characters.
fn message(text: &str) -> String {
    let words = text.split_whitespace().flat_map(|word| word.chars().chain([' ']));
    let line: String = words.take(MAX_MESSAGE_CHARS).collect();
    escape_controls(line.trim_end(), &[]).into_owned()
}

/// Parses the output of VERSION. Returns `None` if it lists no version.
pub fn supported_versions(output: &[u8]) -> Option<Vec<String>> {
    let info: Value = serde_json::from_slice(output).ok()?;
    let listed = stead_sys::json::from_ref::<Vec<String>>(info.get("supportedVersions")?).ok()?;
    (!listed.is_empty()).then_some(listed)
}

/// Returns the release in the banner that a plugin prints without a command, such as `v1.3.0`.
pub fn release(banner: &[u8]) -> Option<String> {
    let banner = String::from_utf8_lossy(banner);
    let word = banner.lines().next()?.split_whitespace().last()?;
    word.trim_start_matches('v').starts_with(|c: char| c.is_ascii_digit()).then(|| excerpt(word))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn addresses_come_from_the_interface_inside_the_namespace() {
        let found = assigned(&json!({
            "interfaces": [{"name": "cni0"}, {"name": "net1", "sandbox": "/run/a"}],
            "ips": [
                {"address": "10.0.0.1/24", "interface": 0},
                {"version": "6", "address": "fd00::2/64", "interface": 1},
                {"address": "10.0.0.2/24", "interface": 1},
                {"address": "10.0.0.3/24", "interface": 1},
            ],
            "dns": {"nameservers": ["10.0.0.1", "x\nsearch evil"], "domain": "lan"},
        }))
        .unwrap();
        assert_eq!((found.interface.as_str(), found.v4), ("net1", Some([10, 0, 0, 2].into())));
        assert_eq!(found.v6, "fd00::2".parse().ok());
        assert_eq!(found.dns.servers, ["10.0.0.1"]);
        assert_eq!(found.dns.searches, ["lan"]);
    }

    #[test]
    fn results_without_interfaces_describe_eth0() {
        for result in [
            json!({"ips": [{"address": "10.0.0.2/24", "interface": -1}], "dns": null}),
            json!({"ip4": {"ip": "10.0.0.2/24"}}),
        ] {
            let found = assigned(&result).unwrap();
            assert_eq!((found.interface.as_str(), found.v4), ("eth0", Some([10, 0, 0, 2].into())));
        }
        assert!(parse(br#"{"ips": [{"address": "x"}]}"#).unwrap_err().contains("`x`"));
        assert!(parse(b"[]").is_err() && parse(b"").is_err());
    }

    #[test]
    fn failures_are_one_bounded_line() {
        let reported = failure(br#"{"code": 7, "msg": "a\nb", "details": "\u001b[2J"}"#, b"log");
        assert_eq!(reported.as_deref(), Some("a b: \\u001b[2J"));
        assert_eq!(failure(b"", &[b'x'; 9000]).unwrap().len(), MAX_MESSAGE_CHARS);
        assert_eq!(failure(b"", b"\n"), None);
    }

    #[test]
    fn banner_has_a_release_unless_the_build_omits_it() {
        assert_eq!(release(b"CNI bridge plugin v1.3.0\nCNI 1.0.0").as_deref(), Some("v1.3.0"));
        assert_eq!(release(b"CNI bridge plugin version unknown\n"), None);
    }
}
