//! Resolves the `consul` block. An invalid value is only a warning, because 0.1.0 accepted any
//! value in the block. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::path::PathBuf;

use stead_consul::config::{Advertise, DNS_PORT, HTTP_PORT, Login};
use stead_consul::{Connection, ConsulConfig};
use stead_model::Nanos;
use stead_model::task::WorkloadIdentity;

use super::Config;
use super::block::Block;
use super::settings::Settings;

/// Settings that need an address. In Nomad the address has a default.
const CONNECTION_SETTINGS: [&str; 6] = ["token", "auth", "ssl", "ca_file", "cert_file", "key_file"];

pub(super) fn resolve(
    settings: &Settings,
    environment: &BTreeMap<String, String>,
    warnings: &mut Vec<String>,
) -> ConsulConfig {
    let (mut block, default) =
        (Block { name: "consul", settings, warnings }, ConsulConfig::default());
    let connection = block.connection(environment);
    let mut builtin_api = block.listener("builtin_api", HTTP_PORT);
    if connection.is_some() && builtin_api.take().is_some() {
        let reason = "the listener stays off, because `consul.address` selects a real Consul";
        block.warn("builtin_api.enabled", reason);
    }
    let shares_token = settings.flag("client.template.use_client_consul_token");
    ConsulConfig {
        connection,
        builtin_api,
        builtin_dns: block.listener("builtin_dns", DNS_PORT),
        advertise: block.advertise(),
        service_login: block.login("service", default.service_login),
        task_login: block.login("task", default.task_login),
        templates_use_agent_token: shares_token.unwrap_or_default(),
    }
}

/// Returns a warning if `builtin_dns` is enabled on an agent that serves no DNS.
pub(super) fn dns_warning(settings: &Settings, config: &Config) -> Option<String> {
    let serves_dns = config.client.as_ref().is_some_and(|client| client.node.dns.is_some());
    let reason = "the listener stays off, because it needs a client with `client.dns.enabled`";
    (config.consul.builtin_dns.is_some() && !serves_dns)
        .then(|| settings.invalid("consul.builtin_dns.enabled", reason).to_string())
}

/// Returns the error for a client that has no server addresses.
pub(super) fn missing_servers(settings: &Settings) -> String {
    let cause = if settings.blocks("consul").is_empty() {
        ""
    } else {
        ": stead does not discover its servers through Consul"
    };
    format!(
        "a client-only agent needs server addresses{cause}\nhint: add `client {{ servers = \
         [\"host:4647\"] }}`; a DNS name such as `nomad.service.consul` works if this host resolves it"
    )
}

impl Block<'_> {
    fn listener(&mut self, name: &str, default_port: u16) -> Option<u16> {
        let port =
            self.read(&format!("{name}.port"), "a port from 1 to 65535", |settings, path| {
                settings.number::<u16>(path).ok()?.filter(|port| *port > 0)
            });
        self.flag(&format!("{name}.enabled"))?.then_some(port.unwrap_or(default_port))
    }

    fn connection(&mut self, environment: &BTreeMap<String, String>) -> Option<Connection> {
        let Some(address) = self.text("address") else {
            let is_set = |name: &&str| self.settings.get(&format!("consul.{name}")).is_some();
            if let Some(name) = CONNECTION_SETTINGS.into_iter().find(is_set) {
                let reason = "without `consul.address`, stead uses its built-in catalog and keys; \
                    hint: set `address = \"127.0.0.1:8500\"` to use this host's Consul agent";
                self.warn(name, reason);
            }
            return None;
        };
        let mut connection = Connection::new(&address, environment);
        connection.token = self.text("token").map_or(connection.token, Into::into);
        connection.auth = self.text("auth").map_or(connection.auth, Into::into);
        connection.ssl = self.flag("ssl").unwrap_or(connection.ssl);
        connection.ca_file = self.text("ca_file").map(PathBuf::from).or(connection.ca_file);
        let tls = &mut connection.tls;
        for (name, file) in [("cert_file", &mut tls.cert_file), ("key_file", &mut tls.key_file)] {
            if let Some(path) = self.text(name) {
                *file = Some(path.into());
            }
        }
        tls.skips_verify = self.flag("verify_ssl").map_or(tls.skips_verify, |verifies| !verifies);
        let timeout = self.duration("timeout").filter(|timeout| *timeout > Nanos::ZERO);
        connection.timeout = timeout.map_or(connection.timeout, Nanos::to_std);
        if let Err(error) = connection.validate() {
            self.warn("address", &format!("{error}; stead uses its built-in catalog and keys"));
            return None;
        }
        Some(connection)
    }

    fn advertise(&mut self) -> Advertise {
        let mut advertise = Advertise::default();
        for (name, value) in [
            ("server_service_name", &mut advertise.server_service_name),
            ("client_service_name", &mut advertise.client_service_name),
            ("server_http_check_name", &mut advertise.server_http_check_name),
            ("server_rpc_check_name", &mut advertise.server_rpc_check_name),
            ("client_http_check_name", &mut advertise.client_http_check_name),
        ] {
            if let Some(text) = self.text(name) {
                *value = text;
            }
        }
        Advertise {
            is_enabled: self.flag("auto_advertise").unwrap_or(true),
            checks_use_advertise: self.flag("checks_use_advertise").unwrap_or_default(),
            tags: self.list("tags"),
            ..advertise
        }
    }

    /// `kind` is `service` or `task`.
    fn login(&mut self, kind: &str, default: Login) -> Login {
        let auth_method = self.text(&format!("{kind}_auth_method")).unwrap_or(default.auth_method);
        let block = format!("{kind}_identity");
        let audience = self.list(&format!("{block}.aud"));
        let ttl = self.duration(&format!("{block}.ttl"));
        if audience.is_empty() && ttl.is_some() {
            self.warn(&format!("{block}.ttl"), "the identity is ignored, because it has no `aud`");
        }
        let identity = (!audience.is_empty()).then(|| WorkloadIdentity {
            audience,
            ttl: ttl.unwrap_or_default(),
            ..WorkloadIdentity::default()
        });
        Login { auth_method, identity }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::resolved;

    #[test]
    fn nomads_block_is_read_and_its_credentials_stay_hidden() {
        let text = r#"consul {
            address = "consul.test:8501"
            token = "s3cret"
            auth = "user:s3cret"
            ssl = true
            verify_ssl = false
            timeout = "2s"
            tags = ["lab"]
            server_service_name = "stead"
            server_auto_join = true
            task_identity {
              aud = ["consul.io"]
              ttl = "1h"
            }
            builtin_dns {
              enabled = true
            }
        }"#;
        let config = resolved(text).unwrap();
        assert!(!config.warnings.concat().contains("consul"), "{:?}", config.warnings);
        assert!(!format!("{config:?}").contains("s3cret"));
        let consul = config.client.unwrap().node.consul;
        assert_eq!(consul, config.consul);
        let connection = consul.connection.unwrap();
        assert!(connection.ssl && connection.tls.skips_verify);
        assert_eq!((connection.token.expose(), connection.timeout.as_secs()), ("s3cret", 2));
        assert_eq!((consul.builtin_api, consul.builtin_dns), (None, Some(8600)));
        assert_eq!(consul.advertise.server_service_name, "stead");
        assert_eq!(consul.task_login.identity.unwrap().audience, ["consul.io"]);
        assert_eq!(consul.service_login.identity, None);
    }

    #[test]
    fn invalid_values_are_warnings_that_select_the_built_in_catalog() {
        for (setting, key) in [
            ("address = [1]", "consul.address"),
            ("address = \"http://user:s3cret@consul.test\"", "consul.address"),
            ("token = \"s3cret\"", "consul.token"),
            ("auto_advertise = \"maybe\"", "consul.auto_advertise"),
            ("tags = \"a\"", "consul.tags"),
            ("builtin_dns {\n port = 70000\n}", "consul.builtin_dns.port"),
        ] {
            let config = resolved(&format!("consul {{\n{setting}\n}}")).unwrap();
            assert_eq!(config.consul, stead_consul::ConsulConfig::default(), "{setting}");
            let is_reported = |it: &String| it.starts_with("agent.hcl:") && it.contains(key);
            assert!(config.warnings.iter().any(is_reported), "{setting}: {:?}", config.warnings);
            assert!(!config.warnings.concat().contains("s3cret"));
        }
    }

    #[test]
    fn client_that_relied_on_auto_join_gets_the_fix() {
        let text = "client {\n enabled = true\n}\nconsul {\n client_auto_join = true\n}";
        let error = resolved(text).unwrap_err().to_string();
        assert!(error.contains("through Consul") && error.contains("servers = ["), "{error}");
    }
}
