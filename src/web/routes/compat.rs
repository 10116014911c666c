//! Conversions to the released types, which are also the messages to a proxy of an earlier release.
//! Such a process ignores the extensions. It serves its last connections after an upgrade, or all
//! of them if its successor fails to start.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use crate::acme_settings::Tsig;
use crate::extensions::{
    EntryOptions, ExtendedRoutes, ExtendedTable, RouteOptions, SettingsExtensions,
};
use crate::middleware::client_cert::{self, Field, PassClientCert};
use crate::middleware::{Headers, Middleware};
use crate::routes::Routes;
use crate::table::{Service, Table};

const CLIENT_CERT_PREFIX: &str = "stead-pass-client-cert.";

/// [`Middleware`] has no variant for this step. Its released form is a `headers` step that removes
/// one reserved header for each field, which has no effect in an earlier proxy.
impl From<PassClientCert> for Middleware {
    fn from(pass: PassClientCert) -> Self {
        let selected = client_cert::options().filter(|(field, _)| pass.fields.contains(field));
        let request = selected.map(|it| (format!("{CLIENT_CERT_PREFIX}{}", it.1), String::new()));
        Self::Headers(Box::new(Headers { request: request.collect(), ..Headers::default() }))
    }
}

/// Combines all such steps of a route.
impl From<&[Middleware]> for PassClientCert {
    fn from(steps: &[Middleware]) -> Self {
        let find = |name: String| client_cert::options().find(|it| it.1 == name);
        let found = client_cert_fields(steps).into_iter().map(find);
        Self { fields: found.map(|it| it.map_or(Field::Unknown, |(field, _)| field)).collect() }
    }
}

/// Returns the options that `steps` enable, such as `pem` or `info.subject.commonname`.
pub fn client_cert_fields(steps: &[Middleware]) -> BTreeSet<String> {
    let changes = steps.iter().flat_map(|step| match step {
        Middleware::Headers(headers) => headers.request.as_slice(),
        _ => &[],
    });
    changes.filter_map(|it| it.0.strip_prefix(CLIENT_CERT_PREFIX)).map(str::to_owned).collect()
}

impl Tsig {
    /// The notation of `nsupdate -y`. This type and `TsigAlgorithm` are released, and cannot grow.
    const SHA1_PREFIX: &str = "hmac-sha1:";

    /// Selects `hmac-sha1` in place of `algorithm`.
    #[must_use]
    pub fn with_sha1(mut self) -> Self {
        if self.sha1_key_name().is_none() {
            self.key_name.insert_str(0, Self::SHA1_PREFIX);
        }
        self
    }

    /// Returns the name of the key if it uses `hmac-sha1`.
    pub fn sha1_key_name(&self) -> Option<&str> {
        self.key_name.strip_prefix(Self::SHA1_PREFIX)
    }
}

impl ExtendedTable {
    /// Returns the table with the parts that require extensions closed. A closed route keeps its
    /// place, so that its requests get a 503 and do not reach a broader route.
    pub fn downgraded(&self) -> Table {
        let (mut table, extensions) = (self.base.clone(), &self.extensions);
        let is_closed = |name: &str| extensions.routes.get(name).is_some_and(protects_route);
        for route in &mut table.http {
            if is_closed(&route.name) || !client_cert_fields(&route.middlewares).is_empty() {
                (route.middlewares, route.service) = (Vec::new(), Service::default());
            }
        }
        for route in table.tcp.iter_mut().filter(|route| is_closed(&route.name)) {
            route.backends.clear();
        }
        let entry_points = &mut table.entry_points;
        entry_points
            .retain(|it| !extensions.entry_points.get(&it.name).is_some_and(protects_entry));
        table
    }
}

impl ExtendedRoutes {
    /// Like [`ExtendedTable::downgraded`]. It also removes the hosts outside the cluster, since only
    /// the agent checks whether a job may reach them.
    pub(crate) fn into_downgraded(self) -> Routes {
        let Self { base, extensions } = self;
        let mut table = Table { http: base.http, tcp: base.tcp, ..Table::default() };
        let is_external =
            |name: &str| extensions.routes.get(name).is_some_and(|it| it.external.is_some());
        for route in table.http.iter_mut().filter(|route| is_external(&route.name)) {
            route.service.backends.clear();
        }
        for route in table.tcp.iter_mut().filter(|route| is_external(&route.name)) {
            route.backends.clear();
        }
        let Table { http, tcp, .. } = ExtendedTable { base: table, extensions }.downgraded();
        Routes { http, tcp, ..base }
    }
}

impl SettingsExtensions {
    /// Returns whether an agent that ignores these could admit more clients.
    pub fn restricts_access(&self) -> bool {
        self.protect_ports == Some(true)
            || !self.tls_options.is_empty()
            || !self.default_entry_points.is_empty()
            || self.entry_defaults.values().any(|it| !it.middlewares.is_empty())
            || self.entry_points.values().any(protects_entry)
    }
}

/// Without the proxy's PROXY header, an instance would accept one from the client.
fn protects_route(options: &RouteOptions) -> bool {
    options.tls_options.is_some()
        || options.proxy_protocol.is_some()
        || options.external.as_ref().is_some_and(|host| host.is_verified)
}

/// A load balancer's private address would count as the client's.
fn protects_entry(options: &EntryOptions) -> bool {
    !options.front.proxy_protocol_from.is_empty() || !options.front.tcp_proxies.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extensions::ExtendedSettings;
    use crate::external::{self, Server};
    use crate::routes::{Instance, Source};
    use crate::tls_options::{ClientAuth, TlsOptions};

    #[test]
    fn a_client_certificate_step_keeps_its_released_form() {
        let pass = || PassClientCert { fields: [Field::Pem, Field::Issuer(7)].into() };
        let names = ["info.issuer.commonname", "pem"];
        let request =
            names.map(|it| (format!("stead-pass-client-cert.{it}"), String::new())).into();
        let steps = [Middleware::Headers(Box::new(Headers { request, ..Headers::default() }))];
        assert_eq!(Middleware::from(pass()), steps[0]);
        assert_eq!(PassClientCert::from(&steps[..]), pass());
    }

    #[test]
    fn routes_without_extensions_are_closed_too() {
        let address = "10.0.0.1:80".parse().unwrap();
        let source = Source {
            namespace: "default".to_owned(),
            tags: vec!["ingress=a.test".to_owned(), "ingress=b.test proxy_protocol".to_owned()],
            instance: Some(Instance { address, alloc: "a".to_owned(), healthy: true }),
            ..Source::default()
        };
        let routes = crate::routes(&crate::Settings::default(), &[source], &[]);
        let served = routes.http.iter().filter(|route| !route.service.backends.is_empty());
        assert_eq!(served.map(|it| it.name.as_str()).collect::<Vec<_>>(), ["default/a.test"]);
    }

    #[test]
    fn only_what_depends_on_extensions_is_closed() {
        let mut settings = ExtendedSettings::default();
        let options = TlsOptions { client_auth: ClientAuth::Required, ..TlsOptions::default() };
        settings.extensions.tls_options.insert("ca".to_owned(), options);
        let tags =
            ["ingress=a.test", "ingress=a.test/x client_cert=ca", "ingress=b.test proxy_protocol"];
        let server = Server::parse("http://192.0.2.1").unwrap();
        let service = external::Service::new(server, tags.map(str::to_owned).to_vec());
        settings.extensions.services.insert("nas".to_owned(), service);
        let web = settings.extensions.entry_points.entry("web".to_owned()).or_default();
        web.front.tcp_proxies.push("10.0.0.0/8".parse().unwrap());
        let routes = crate::extended_routes(&settings, &[], &[]);
        let (http, entry_points) = (routes.base.http, routes.base.entry_points);
        let base = Table { entry_points, http, ..Table::default() };
        let table = ExtendedTable { base, extensions: routes.extensions };
        let served = |table: &Table| -> Vec<String> {
            let routes = table.http.iter().filter(|route| !route.service.backends.is_empty());
            routes.map(|route| route.name.clone()).collect()
        };
        let old = table.downgraded();
        assert_eq!(served(&table.base).len(), 3);
        assert_eq!(served(&old), ["_agent/a.test"]);
        assert_eq!(old.http.len(), table.http.len());
        assert_eq!(old.entry_points, table.entry_points[1..]);
    }
}
