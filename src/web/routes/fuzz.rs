//! Checks for the fuzzer and the property tests.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use crate::routes::{Instance, Source};
use crate::rule::{self, Rule};
use crate::settings::{Settings, Traefik};

/// Parses `text` as a rule, and its lines as the tags of a service. Panics if a result is
/// inconsistent.
pub fn check(text: &str) {
    drop(rule::parse_tcp(text));
    if let Ok(server) = crate::external::Server::parse(text) {
        assert_ne!(server.address.port(), 0);
    }
    if let Ok(rule) = rule::parse_http(text) {
        let json = serde_json::to_string(&rule).unwrap_or_default();
        assert_eq!(serde_json::from_str::<Rule>(&json).ok(), Some(rule));
    }
    let source = |namespace: &str, index, tags: Vec<String>| Source {
        namespace: namespace.to_owned(),
        job: "job".to_owned(),
        name: "web".to_owned(),
        tags,
        index,
        is_stopped: false,
        instance: Some(Instance {
            address: SocketAddr::from((Ipv4Addr::LOCALHOST, 8080)),
            alloc: namespace.to_owned(),
            healthy: true,
        }),
    };
    let sources = [
        source("first", 1, vec!["ingress=a.example.com/only".to_owned()]),
        source("second", 2, text.lines().map(str::to_owned).collect()),
    ];
    let settings = Settings { traefik: Some(Traefik::default()), ..Settings::default() };
    let routes = crate::routes(&settings, &sources, &[]);
    let http = routes.http.iter().map(|route| (&route.name, &route.rule));
    let all = http.chain(routes.tcp.iter().map(|route| (&route.name, &route.rule)));
    let mut names = BTreeSet::new();
    for (name, rule) in all {
        assert!(names.insert(name), "two routes are named {name:?}");
        let steals = rule.matches_connection("a.example.com", Ipv4Addr::LOCALHOST.into());
        assert!(name.starts_with("first/") || !steals, "{name:?} matches another's name");
    }
    for refused in routes.info.iter().filter(|info| info.error.is_some()) {
        let mut of_route = routes.http.iter().filter(|route| route.name == refused.name);
        assert!(of_route.all(|route| route.service.backends.is_empty()));
    }
}
