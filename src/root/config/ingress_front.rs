//! Resolves the settings for TCP proxies in front of an entry point.
//! Pure: no I/O, clock or randomness.

use stead_routes::IpNet;
use stead_routes::front::FrontOptions;

use super::error::Result;
use super::ingress::ranges;
use super::settings::Settings;

/// Returns the options of the entry point that is configured at the path `block`.
pub(super) fn resolve(s: &Settings, block: &str) -> Result<FrontOptions> {
    let mut options = FrontOptions::default();
    options.proxy_protocol_from = inherited(s, block, "proxy_protocol_from")?;
    options.tcp_proxies = inherited(s, block, "tcp_proxies")?;
    options.private_ranges = ranges(s, "ingress.private_ranges")?.unwrap_or_default();
    for path in ["ingress", block].map(|block| format!("{block}.proxy_protocol_from")) {
        if ranges(s, &path)?.iter().flatten().any(|range| range.prefix_len() == 0) {
            let reason = "every client could choose its own address; hint: list only the \
                          addresses of the load balancer";
            return Err(s.invalid(&path, reason));
        }
    }
    Ok(options)
}

/// Returns a warning for each `trusted_proxies` that covers all addresses, which 0.2.0 accepted.
pub(super) fn warnings(s: &Settings) -> Vec<String> {
    let reason = "every client can choose its own address, and so pass allow-lists; hint: list \
                  only the addresses of your proxies";
    let mut paths = vec!["ingress.trusted_proxies".to_owned()];
    for label in s.blocks("ingress.entry_point") {
        paths.push(format!("ingress.entry_point.{label}.trusted_proxies"));
    }
    paths.retain(|path| {
        ranges(s, path).is_ok_and(|all| all.iter().flatten().any(|it| it.prefix_len() == 0))
    });
    paths.iter().map(|path| s.invalid(path, reason).to_string()).collect()
}

fn inherited(s: &Settings, block: &str, key: &str) -> Result<Vec<IpNet>> {
    let shared = ranges(s, &format!("ingress.{key}"))?;
    Ok(ranges(s, &format!("{block}.{key}"))?.or(shared).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn trusting_all_addresses_gets_a_warning() {
        for (range, warns) in [("0.0.0.0/0", true), ("::/0", true), ("10.0.0.0/8", false)] {
            let config = resolved(&format!("ingress {{ trusted_proxies = [{range:?}] }}")).unwrap();
            assert_eq!(config.warnings.concat().contains("its own address"), warns, "{range}");
        }
    }
}
