//! Resolves the UDP ports of the `ingress` block: UDP entry points, and HTTP/3.
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use stead_routes::settings::{EntryKind, WEB, WEBSECURE};
use stead_routes::table::EntryPoint;
use stead_routes::udp::{HTTP3_SUFFIX, UdpEntryPoint, Usage};

use super::error::Result;
use super::ingress::{MAX_ENTRY_POINTS, listen_address, overlap, ranges};
use super::settings::Settings;

const BLOCKS: &str = "ingress.entry_point";
/// Longer than the usual interval of keepalives, such as the 25 seconds of WireGuard.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const UDP_KEYS: [&str; 6] =
    ["trusted_proxies", "address", "protocol", "private", "aliases", "udp_timeout"];

/// Whether the `entry_point` block with `label` uses UDP.
pub(super) fn is_udp(s: &Settings, label: &str) -> bool {
    let text = |key: &str| s.text(&format!("{BLOCKS}.{label}.{key}")).unwrap_or_default();
    text("protocol") == "udp" || text("address").ends_with("/udp")
}

pub(super) fn resolve(
    s: &Settings,
    ingress: &stead_routes::Settings,
) -> Result<Vec<UdpEntryPoint>> {
    let (labels, mut all) = (s.blocks(BLOCKS), Vec::<UdpEntryPoint>::new());
    for entry in &ingress.entry_points {
        let label = labels.iter().find(|label| label.eq_ignore_ascii_case(&entry.name));
        let block = format!("{BLOCKS}.{}", label.unwrap_or(&entry.name));
        all.extend(http3(s, &block, entry, ingress.kind(&entry.name))?);
    }
    for label in labels.iter().filter(|label| is_udp(s, label)) {
        let entry = entry_point(s, label)?;
        let address = entry.base.address;
        if let Some(other) = all.iter().find(|it| overlap(it.base.address, address)) {
            let (name, port) = (&other.base.name, address.port());
            let reason = format!(
                "entry point `{name}` also listens on port {port}/udp; hint: give them different \
                 ports or IP addresses"
            );
            return Err(s.invalid(&format!("{BLOCKS}.{label}.address"), &reason));
        }
        all.push(entry);
        if all.len() > MAX_ENTRY_POINTS {
            return Err(s.invalid(BLOCKS, &format!("more than {MAX_ENTRY_POINTS} UDP ports")));
        }
    }
    Ok(all)
}

fn http3(
    s: &Settings,
    block: &str,
    entry: &EntryPoint,
    kind: EntryKind,
) -> Result<Option<UdpEntryPoint>> {
    let [switch, port, timeout] =
        ["http3", "http3_advertised_port", "udp_timeout"].map(|key| format!("{block}.{key}"));
    s.reject(s.get(&timeout).is_some(), &timeout, "it needs `protocol = \"udp\"`")?;
    let default = kind == EntryKind::Https && s.flag("ingress.http3") == Some(true);
    let is_on = s.flag(&switch).unwrap_or(default);
    s.reject(is_on && kind != EntryKind::Https, &switch, "it needs `protocol = \"https\"`")?;
    let advertised_port = match s.number::<u16>(&port)? {
        Some(0) => return Err(s.invalid(&port, "expected a port from 1 to 65535")),
        Some(_) if !is_on => return Err(s.invalid(&port, "it needs `http3 = true`")),
        number => number.unwrap_or_else(|| entry.address.port()),
    };
    let base = EntryPoint { name: format!("{}{HTTP3_SUFFIX}", entry.name), ..entry.clone() };
    Ok(is_on.then(|| UdpEntryPoint::new(base, Usage::Http3 { advertised_port })))
}

fn entry_point(s: &Settings, label: &str) -> Result<UdpEntryPoint> {
    let (block, name) = (format!("{BLOCKS}.{label}"), label.to_ascii_lowercase());
    let path = |key: &str| format!("{block}.{key}");
    if matches!(name.as_str(), WEB | WEBSECURE) {
        let reason = format!("`{name}` always uses TCP; hint: for HTTP/3, set `http3 = true`");
        return Err(s.invalid(&block, &reason));
    }
    if let Some(key) = s.map(&block).keys().find(|key| !UDP_KEYS.contains(&key.as_str())) {
        return Err(s.invalid(&path(key), "a UDP entry point has no such setting; hint: remove it"));
    }
    if s.text(&path("protocol")).is_some_and(|protocol| protocol != "udp") {
        return Err(s.invalid(&path("protocol"), "expected `udp`, as the address ends in `/udp`"));
    }
    let text = s.text(&path("address")).filter(|text| !text.contains("/tcp")).unwrap_or_default();
    let address = listen_address(text.strip_suffix("/udp").unwrap_or(&text)).ok_or_else(|| {
        s.invalid(&path("address"), "expected an address such as `:53/udp` or `10.0.0.2:53/udp`")
    })?;
    let timeout =
        s.duration(&path("udp_timeout"))?.map_or(DEFAULT_TIMEOUT, stead_model::Nanos::to_std);
    if !(Duration::from_secs(1)..=Duration::from_hours(24)).contains(&timeout) {
        return Err(s.invalid(&path("udp_timeout"), "expected a duration from `1s` to `24h`"));
    }
    let private = s.flag(&path("private")) == Some(true);
    // A datagram names no client, so every kind of proxy hides it.
    let mut proxies = Vec::new();
    for key in ["trusted_proxies", "proxy_protocol_from", "tcp_proxies"] {
        proxies.append(&mut ranges(s, &format!("ingress.{key}"))?.unwrap_or_default());
    }
    let trusted_proxies = ranges(s, &path("trusted_proxies"))?.unwrap_or(proxies);
    let base = EntryPoint { name, address, private, trusted_proxies };
    let timeout_ms = u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX);
    Ok(UdpEntryPoint::new(base, Usage::Route { timeout_ms }))
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn errors_have_a_location() {
        for (address, setting, line, expected) in [
            (":443/udp", "", 4, "`websecure/http3` also listens"),
            (":53/tcp", "protocol = \"udp\"", 4, "expected an address"),
            (":53/udp", "protocol = \"tcp\"", 5, "expected `udp`"),
            (":53/udp", "http3 = true", 5, "no such setting"),
            (":53/udp", "udp_timeout = \"0s\"", 5, "from `1s`"),
            (":53/udp", "aliases = [\"A\"]", 5, "already names"),
            (":53", "http3 = true", 5, "it needs"),
            (":53", "udp_timeout = \"3s\"", 5, "it needs"),
            (":53", "http3_advertised_port = 443", 5, "it needs"),
        ] {
            let block = format!("entry_point \"a\" {{\naddress = {address:?}\n{setting}\n}}");
            let text = format!("ingress {{\nhttp3 = true\n{block}\n}}");
            let error = resolved(&text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("agent.hcl:{line}:")), "{text}: {error}");
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
