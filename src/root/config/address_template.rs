//! Evaluates the go-sockaddr templates of bind and advertise addresses.
//! Pure: no I/O, clock or randomness.

use stead_template::InterfaceAddress;
use stead_template::go::TemplateError;

/// Returns the addresses that `template` selects, or an empty string.
///
/// The agent's own `bridge` counts only if nothing else matches, or if the template names it: it
/// exists only while tasks run, and no other host can reach it. If the host has no matching
/// address, the `last_used` addresses are tried, because their interface may appear late.
pub(super) fn evaluate(
    setting: &str,
    template: &str,
    host: &[InterfaceAddress],
    bridge: &str,
    last_used: impl FnOnce() -> Vec<InterfaceAddress>,
) -> Result<String, TemplateError> {
    let find =
        |known: &[InterfaceAddress]| stead_template::find_addresses(setting, template, known);
    let mut known = host.to_vec();
    known.retain(|one| one.interface != bridge || template.contains(bridge));
    let mut found = find(&known)?;
    if found.is_empty() {
        known.extend(last_used());
        found = find(&known)?;
    }
    if found.is_empty() { find(host) } else { Ok(found) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on(interface: &str, address: &str, prefix: u8) -> InterfaceAddress {
        let (interface, address) = (interface.to_owned(), address.parse().unwrap());
        InterfaceAddress { interface, address, prefix, flags: vec!["up"], is_default: false }
    }

    fn found(call: &str, host: &[InterfaceAddress]) -> String {
        let last_used = || vec![on("tailscale0", "100.64.0.9", 32)];
        evaluate("bind_addr", &format!("{{{{ {call} }}}}"), host, "stead0", last_used).unwrap()
    }

    #[test]
    fn last_used_address_stands_in_only_for_a_missing_one() {
        let call = r#"GetInterfaceIP "tailscale0""#;
        assert_eq!(found(call, &[]), "100.64.0.9");
        assert_eq!(found(call, &[on("tailscale0", "100.64.0.77", 32)]), "100.64.0.77");
        assert_eq!(found(r#"GetInterfaceIP "tailscale7""#, &[]), "");
    }

    #[test]
    fn own_bridge_is_selected_only_on_purpose() {
        let host = [on("stead0", "172.26.64.1", 20), on("enp7s0", "10.0.0.2", 32)];
        assert_eq!(found("GetPrivateIP", &host), "10.0.0.2");
        assert_eq!(found("GetPrivateIP", &host[..1]), "100.64.0.9");
        assert_eq!(found(r#"GetInterfaceIP "stead0""#, &host), "172.26.64.1");
    }
}
