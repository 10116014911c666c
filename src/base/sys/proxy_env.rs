//! Reads `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` as Go programs such as Docker and Nomad do.
//! Pure: no I/O, clock or randomness.

/// Hosts that never use a proxy from the environment.
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// A proxy and its exceptions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProxyRule {
    /// Proxy URL.
    pub url: String,
    /// Comma-separated hosts, domains and CIDR ranges that bypass the proxy.
    pub bypass: String,
}

/// Returns the proxy for URLs of `scheme`. `variable` looks up an environment variable.
pub(crate) fn rule(scheme: &str, variable: impl Fn(&str) -> Option<String>) -> Option<ProxyRule> {
    let either_case = |name: &str| {
        let names = [name.to_ascii_uppercase(), name.to_ascii_lowercase()];
        names.iter().filter_map(|name| variable(name)).find(|value| !value.trim().is_empty())
    };
    let url = either_case(&format!("{scheme}_proxy"))?;
    let exceptions = either_case("no_proxy").unwrap_or_default();
    let mut bypass = vec![LOOPBACK];
    for entry in exceptions.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
        if entry == "*" {
            return None;
        }
        bypass.push(without_port(entry.trim_start_matches('*')));
    }
    Some(ProxyRule { url: url.trim().to_owned(), bypass: bypass.join(",") })
}

/// Removes the port, because the HTTP client matches exceptions by host only.
fn without_port(entry: &str) -> &str {
    if let Some((address, _)) = entry.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address;
    }
    match entry.split_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        Some(_) | None => entry,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule_in(scheme: &str, env: &[(&str, &str)]) -> Option<ProxyRule> {
        rule(scheme, |name| env.iter().find(|(key, _)| *key == name).map(|(_, v)| (*v).to_owned()))
    }

    #[test]
    fn each_scheme_has_its_own_variable_in_either_case() {
        let env = [("HTTPS_PROXY", ""), ("https_proxy", "http://proxy.example:3128")];
        assert_eq!(rule_in("https", &env).unwrap().url, "http://proxy.example:3128");
        assert_eq!(rule_in("http", &env), None);
    }

    #[test]
    fn exceptions_include_loopback_and_lose_their_ports() {
        let with = |no_proxy| rule_in("https", &[("HTTPS_PROXY", "p:1"), ("no_proxy", no_proxy)]);
        let bypass = with("registry.lan:5000, *.corp,10.0.0.0/8,[fd00::1]:80,fd00::2").unwrap();
        let expected = format!("{LOOPBACK},registry.lan,.corp,10.0.0.0/8,fd00::1,fd00::2");
        assert_eq!(bypass.bypass, expected);
        assert_eq!(with("a,*"), None);
    }
}
