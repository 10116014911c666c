//! Resolves the settings for TCP proxies in front of an entry point.
//! Pure: no I/O, clock or randomness.

use stead_routes::IpNet;
use stead_routes::front::FrontOptions;

use super::error::ConfigError;
use super::ingress::ranges;
use super::settings::Settings;

/// Returns the options of the entry point that is configured at the path `block`.
pub(super) fn resolve(s: &Settings, block: &str) -> Result<FrontOptions, ConfigError> {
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

fn inherited(s: &Settings, block: &str, key: &str) -> Result<Vec<IpNet>, ConfigError> {
    let shared = ranges(s, &format!("ingress.{key}"))?;
    Ok(ranges(s, &format!("{block}.{key}"))?.or(shared).unwrap_or_default())
}
