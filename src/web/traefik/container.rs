//! The configuration of a Traefik that runs in Docker, and the parts that the ingress lacks.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use super::Traefik;

/// Sections that the `ingress` block does not get. The routes work without them.
const EXTRAS: [(&str, &str); 5] = [
    ("api", "`stead ingress status` and the web UI replace the dashboard"),
    ("certificatesresolvers", "the certificates are ordered again"),
    ("accesslog", "the access log is off, and has another path and format"),
    ("metrics", "the metrics have other names and another address"),
    ("tracing", "requests are not traced"),
];
/// Sections that routes depend on.
const ESSENTIALS: [(&str, &str); 4] = [
    ("experimental.plugins", "plugins do not run"),
    ("experimental.localplugins", "local plugins do not run"),
    ("tls.certificates", "the certificate files are not used"),
    ("providers.docker.constraints", "the containers that `constraints` excludes get routes"),
];

#[doc(hidden)]
impl Traefik {
    /// Reads a container's settings. `read` returns the texts in one of its files or directories.
    pub fn of_container(
        words: &[String],
        env: &BTreeMap<&str, &str>,
        labels: &BTreeMap<String, String>,
        read: &dyn Fn(&str) -> Vec<String>,
    ) -> Self {
        let mut found = Self::default();
        found.read_flags(&format!(" {}", words.join(" ")));
        let defaults = ["/etc/traefik", ""]
            .map(|dir| ["toml", "yaml", "yml"].map(|it| format!("{dir}/traefik.{it}")));
        let named = found.text("configfile").map(str::to_owned);
        // Traefik uses only the first of its three sources.
        if let Some(text) =
            named.iter().chain(defaults.iter().flatten()).find_map(|it| read(it).pop())
        {
            found = Self::default();
            found.read_file(&text);
        } else if found.values.is_empty() {
            for (name, value) in env {
                found.read_variable(name, value);
            }
        }
        for key in ["providers.file.filename", "providers.file.directory"] {
            for text in found.text(key).map(read).unwrap_or_default() {
                found.is_incomplete |= text.contains("{{");
                found.read_file(&text);
            }
        }
        for (key, value) in labels {
            if let Some(path) = key.strip_prefix("traefik.") {
                found.set(path, value);
            }
        }
        found
    }

    /// Moves each entry point to the host's address for its port, such as `80/tcp`, and removes
    /// those without one.
    pub fn publish(&mut self, address_of: &dyn Fn(&str) -> Option<String>) {
        let names = self.names("entrypoints.").into_iter();
        for prefix in names.map(|name| format!("entrypoints.{name}.")).collect::<Vec<_>>() {
            let path = format!("{prefix}address");
            let port = self.text(&path).and_then(|it| it.rsplit(':').next()).unwrap_or_default();
            let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
            match address_of(&format!("{number}/{protocol}")).map(|it| format!("{it}/{protocol}")) {
                Some(address) => self.set(&path, &address),
                None => self.values.retain(|path, _| !path.starts_with(&prefix)),
            }
        }
    }

    /// Returns the rules of the HTTP routers in its files and its own labels.
    pub fn rules(&self) -> Vec<&str> {
        let names = self.names("http.routers.").into_iter();
        names.filter_map(|name| self.text(&format!("http.routers.{name}.rule"))).collect()
    }

    /// Whether it serves the labels of a container without `traefik.enable`.
    pub fn exposes_by_default(&self) -> bool {
        let path = "providers.docker.exposedbydefault";
        self.text(path).is_none() || self.is_on(path)
    }

    /// Returns the differences of the ingress that leave the routes working.
    pub fn differences(&self) -> Vec<String> {
        let tls = "a name that is not public gets a certificate from stead's local CA, and an \
                   unknown name fails the TLS handshake";
        self.present(&EXTRAS).into_iter().chain([tls.to_owned()]).collect()
    }

    /// Returns the differences that may break or expose a route.
    pub fn losses(&self) -> Vec<String> {
        let mut found = self.present(&ESSENTIALS);
        let mut resolvers = self.names("certificatesresolvers.").into_iter();
        let uses_dns = resolvers
            .any(|it| self.is_on(&format!("certificatesresolvers.{it}.acme.dnschallenge")));
        let others = [
            (uses_dns, "the DNS challenge needs an `acme` block"),
            (self.client_auth_warning().is_some(), "client certificates are not required"),
            (self.unread_warning().is_some(), "a part of the configuration could not be read"),
        ];
        found.extend(others.iter().filter(|it| it.0).map(|it| it.1.to_owned()));
        for protocol in ["http", "tcp", "udp"] {
            for name in self.names(&format!("{protocol}.routers.")) {
                if self.text(&format!("{protocol}.routers.{name}.service")) != Some("api@internal")
                {
                    found.push(format!("Traefik's own router {name:?} is not served"));
                }
            }
        }
        found
    }

    fn present(&self, sections: &[(&str, &str)]) -> Vec<String> {
        sections.iter().filter(|it| self.is_on(it.0)).map(|it| it.1.to_owned()).collect()
    }
}
