//! Parses the tags of one service. Names of middlewares, services and entry points are resolved
//! later, by [`crate::routes()`].
//!
//! Pure: no I/O, clock or randomness.

mod own;
mod traefik;

use std::collections::BTreeMap;

use crate::external::Server;
use crate::front::ProxyProtocol;
use crate::middleware::Middleware;
use crate::middleware::parse::Definition;
use crate::rule::Rule;
use crate::settings::{Settings, Traefik, has_traefik_tag, ingress_value};
use crate::table::Protocol;

/// Maximum total length of a service's tags.
const MAX_BYTES: usize = 64 << 10;
/// Maximum number of routes, and of middlewares, that a service defines.
const MAX_DEFINITIONS: usize = 100;

/// The parsed tags of a service.
#[derive(Debug, Default)]
pub(crate) struct Tags {
    pub routers: Vec<Router>,
    /// Traefik's services by lower-case name, with the prefix `tcp:` or `udp:` unless they are for HTTP.
    pub services: BTreeMap<String, Result<Upstream, String>>,
    /// Named like `services`.
    pub middlewares: BTreeMap<String, Result<Definition, String>>,
    /// The restrictions of all routes that lead to the service.
    pub guard: Guard,
    /// The error about an unknown tag of Traefik that names a restriction.
    pub unknown_restriction: Option<String>,
    pub warnings: Vec<String>,
}

/// One route as its tags describe it.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent properties")]
pub(crate) struct Router {
    pub name: String,
    pub kind: Kind,
    /// The rule as written.
    pub text: String,
    /// With an error, the requests to refuse. `None` if there are none.
    pub rule: Option<Rule>,
    pub priority: Priority,
    pub tls: Tls,
    /// The name in `tls.options`, in lower case, unless it is the default.
    pub tls_options: Option<String>,
    /// The names in `tls.domains`.
    pub domains: Vec<String>,
    /// Empty for the default.
    pub entry_points: Vec<String>,
    pub middlewares: Vec<String>,
    /// The path prefix to remove, after the middlewares.
    pub strip: Option<String>,
    pub keep_slashes: bool,
    pub guard: Guard,
    /// Whether the route does without the restrictions of its service's other routes.
    pub is_public: bool,
    /// The restricting steps from another route of the service, by the name of their middleware.
    pub inherited: Vec<(String, Vec<Middleware>)>,
    pub target: Target,
    /// The reason why the route is not served.
    pub error: Option<String>,
    /// Whether the error has left options unread, which may be restrictions.
    pub has_unread_options: bool,
    /// Whether the only error is in the rule or path, so that `rule` stands for entire hosts.
    is_guess: bool,
}

/// Traefik's priority, and a number that orders our wildcard routes among themselves.
pub(crate) type Priority = (i64, usize);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// From an `ingress=` tag.
    #[default]
    Own,
    Http,
    Tcp,
    Udp,
}

impl Kind {
    /// Whether the route passes on connections or datagrams, and reads no requests.
    pub(crate) fn is_transport(self) -> bool {
        matches!(self, Self::Tcp | Self::Udp)
    }

    /// Returns the key of a service or middleware in [`Tags`].
    pub(crate) fn key(self, name: &str) -> String {
        let prefix = match self {
            Self::Own | Self::Http => "",
            Self::Tcp => "tcp:",
            Self::Udp => "udp:",
        };
        format!("{prefix}{}", name.to_ascii_lowercase())
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Tls {
    /// Decided by the entry point.
    #[default]
    Unset,
    Terminate,
    Passthrough,
}

/// The restrictions that our own options put on a route.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Guard {
    pub private: bool,
    /// The policies, and the roles with the prefix `role:`.
    pub login: Option<Vec<String>>,
    /// The name of the TLS options that have the CAs of the clients, in lower case.
    pub client_cert: Option<String>,
}

impl Guard {
    /// Adds the restrictions of `other`. Its names apply only where this has none.
    pub(crate) fn add(&mut self, other: &Self) {
        self.private |= other.private;
        if self.client_cert.is_none() {
            self.client_cert.clone_from(&other.client_cert);
        }
        if self.login.as_ref().is_none_or(Vec::is_empty) && other.login.is_some() {
            self.login.clone_from(&other.login);
        }
    }

    /// Whether this has every kind of restriction that `other` has.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let mut both = self.clone();
        both.add(other);
        both == *self
    }
}

/// The destination of a route.
#[derive(Debug, Clone, Default)]
pub(crate) enum Target {
    /// No instance.
    #[default]
    Nothing,
    /// The instances that carry the tags.
    Own(Upstream),
    /// A key of [`Tags::services`] in the namespace.
    Named(String),
    /// A `service` block of the agent, until it is found.
    Agent(String),
}

/// The way to reach a service's instances.
#[derive(Debug, Clone, Default)]
pub(crate) struct Upstream {
    /// Replaces the registered port.
    pub port: Option<u16>,
    pub protocol: Protocol,
    pub rewrite_host: bool,
    pub proxy_protocol: Option<ProxyProtocol>,
    pub sticky_cookie: Option<String>,
    /// Whether tags name the service, so that other jobs can add instances to it.
    pub is_declared: bool,
    /// Replaces the registered address.
    pub server: Option<Server>,
}

impl Router {
    /// Records the first error.
    pub(crate) fn refuse(&mut self, reason: impl Into<String>) {
        self.error.get_or_insert_with(|| reason.into());
        self.is_guess = false;
    }

    /// Records an error that leaves only the host names of the rule known.
    fn refuse_rule(&mut self, reason: String) {
        self.is_guess = self.error.replace(reason).is_none();
    }

    fn is_restricted(&self) -> bool {
        !self.middlewares.is_empty() || self.guard != Guard::default() || self.tls_options.is_some()
    }
}

impl Tags {
    pub(crate) fn parse(settings: &Settings, service: &str, tags: &[String]) -> Self {
        let mut parsed = Self::default();
        if !settings.reads(tags) {
            return parsed;
        }
        if tags.iter().map(String::len).sum::<usize>() > MAX_BYTES {
            return Self::ignored(&format!("they are longer than {MAX_BYTES} bytes in total"));
        }
        for value in tags.iter().filter_map(|tag| ingress_value(tag)) {
            own::add_routes(value, &mut parsed);
        }
        let traefik = settings.traefik.as_ref().filter(|_| has_traefik_tag(tags));
        let fits = traefik.is_none_or(|traefik| traefik::add(traefik, service, tags, &mut parsed));
        if !fits || parsed.routers.len() > MAX_DEFINITIONS {
            return Self::ignored(&format!(
                "they define more than {MAX_DEFINITIONS} routes, services or middlewares"
            ));
        }
        own::guard_all(tags, &mut parsed);
        // A typing error closes other routes' hosts only if it could expose something.
        for router in parsed.routers.iter_mut().filter(|it| it.is_guess && !it.is_restricted()) {
            router.rule = None;
        }
        parsed
    }

    /// Parses Traefik's tags of a service for which they define no routes. Returns `None` if there
    /// are too many.
    pub(crate) fn unserved(service: &str, tags: &[String]) -> Option<Self> {
        let mut parsed = Self::default();
        traefik::add(&Traefik::default(), service, tags, &mut parsed).then_some(parsed)
    }

    pub(crate) fn ignored(reason: &str) -> Self {
        Self { warnings: vec![format!("the tags publish nothing: {reason}")], ..Self::default() }
    }
}

fn protocol(scheme: &str) -> Result<Protocol, String> {
    match scheme.to_ascii_lowercase().as_str() {
        "http" => Ok(Protocol::Http),
        "https" => Ok(Protocol::Https),
        "h2c" => Ok(Protocol::H2c),
        _ => Err(format!("invalid scheme {scheme:?}: expected http, https or h2c")),
    }
}

/// Returns a cookie name that differs between the services of one host.
fn default_cookie(service: &str) -> String {
    let letters = service.chars().filter(char::is_ascii_alphanumeric).take(48);
    "stead_sticky_".chars().chain(letters).collect()
}

/// Returns Traefik's default priority.
fn priority_of(rule: &str) -> Priority {
    (i64::try_from(rule.len()).unwrap_or(i64::MAX), 0)
}
