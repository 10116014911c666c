//! No route is a way around the restrictions of its service.

use super::*;

const RULE: &str = ".r.rule=Host(`a.test`)";
const ADMIN: &str = ".r.rule=Host(`a.test`) && PathPrefix(`/admin`);.r.middlewares=lan";
const GATE: &str = ".r.rule=Host(`a.test`);.r.middlewares=gz,gate;.http.middlewares.gz.compress;\
                    .http.middlewares.gate.basicauth.users=a:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=";

#[test]
fn a_domain_gets_the_restrictions_of_traefiks_routers_or_is_refused() {
    let second = ".http.routers.s.rule=Host(`s.test`);.http.routers.s.middlewares=lan";
    for (tags, expected, message) in [
        (RULE.to_owned(), "1", ""),
        (GATE.to_owned(), "BasicAuth 1", ""),
        (format!("{GATE};ingress.private"), "IpAllowList BasicAuth 1", ""),
        (
            format!("{RULE};.r.middlewares=c;.http.middlewares.c.chain.middlewares=lan"),
            "IpAllowList 1",
            "",
        ),
        (format!("{GATE};{second}"), "503", "different ones"),
        (ADMIN.to_owned(), "503", "depend on its rule"),
        (format!("{RULE} && ClientIP(`10.0.0.9`)"), "503", "depend on its rule"),
        (format!("{RULE};.r.middlewares=login@file"), "503", "unknown middleware"),
        (format!("{RULE};.r.midlewares=lan"), "503", "midlewares"),
        (format!("{RULE};.r.tls.options=mtls"), "503", "client certificates"),
        (".frontend.auth.basic=a:b".to_owned(), "503", "unknown tag"),
        ("treafik.http.routers.r.middlewares=lan".to_owned(), "503", "unknown tag"),
        ("private".to_owned(), "503", "ingress.private"),
        (
            "egress.private;traefik2.http.routers.r.middlewares=a;.frontend.rule=a".to_owned(),
            "1",
            "",
        ),
    ] {
        for traefik in [None, Some(Traefik::default())] {
            let sources = [instance("a", 1, &format!("ingress=b.test;{tags}"))];
            let routes = routes(&Settings { traefik, ..settings() }, &sources, &[]);
            let said = messages(&routes);
            assert_eq!(served(&routes, "b.test"), expected, "{tags}: {said}");
            assert!(
                said.contains(message) && said.is_empty() == message.is_empty(),
                "{tags}: {said}"
            );
        }
    }
}

#[test]
fn deliberately_open_routes_stay_open_and_doubtful_ones_get_a_warning() {
    let other = |rule: &str| format!("{GATE};.http.routers.o.rule={rule}");
    let redirect = "Host(`b.test`);.http.routers.o.middlewares=up;\
                    .http.middlewares.up.redirectscheme.scheme=https";
    for (tags, url, expected, warns) in [
        (other("Host(`a.test`) && PathPrefix(`/api`)"), "a.test/api", "1", false),
        (other(redirect), "http://b.test", "RedirectScheme 1", false),
        (other("Host(`b.test`)"), "b.test", "1", true),
        (format!("{ADMIN};ingress=a.test"), "a.test", "1", false),
        (format!("{GATE};ingress=b.test public"), "b.test", "1", false),
        (format!("{GATE};ingress=b.test login"), "b.test", "Login 1", false),
        (format!("{RULE};ingress=b.test login"), "a.test", "Login 1", false),
        ("ingress=a.test login;ingress=a.test/api".to_owned(), "a.test/api", "1", false),
        ("ingress=a.test login;ingress=b.test".to_owned(), "b.test", "1", true),
        (format!("{GATE};ingress=b.test private"), "b.test", "IpAllowList BasicAuth 1", false),
        (format!("{ADMIN};ingress=b.test;ingress.public"), "b.test", "1", false),
        (
            format!("{GATE};.tcp.routers.t.rule=HostSNI(`t.test`);.tcp.routers.t.tls"),
            "b.test",
            "404",
            true,
        ),
        ("ingress=b.test;ingress.login=a;ingress.login=b".to_owned(), "b.test", "503", true),
        ("ingress.login;ingress=b.test public".to_owned(), "b.test", "Login 1", false),
    ] {
        let routes = build(&[instance("a", 1, &tags)]);
        assert_eq!(served(&routes, url), expected, "{tags}");
        assert_eq!(!routes.problems.is_empty(), warns, "{tags}: {}", messages(&routes));
    }
}

#[test]
fn a_router_of_another_job_needs_the_restrictions_of_the_service() {
    for (own, expected) in [("", "503"), ("ingress.login", "Login 1")] {
        let routes = build(&[
            instance("a", 1, &format!("{RULE};ingress.login")),
            instance("b", 2, &format!(".r.rule=Host(`b.test`);.r.service=a;{own}")),
        ]);
        check(&routes, &[("b.test", expected)]);
    }
}

#[test]
fn a_second_service_on_a_restricted_port_gets_a_warning() {
    for (port, warns) in [(1, true), (2, false)] {
        let second = Source { name: "b".to_owned(), ..instance("a", port, "ingress=b.test") };
        let routes = build(&[instance("a", 1, "ingress=a.test;ingress.login"), second]);
        assert_eq!(messages(&routes).contains("serves everyone"), warns);
    }
}

#[test]
fn a_login_replaces_the_unknown_middlewares_of_unserved_routers() {
    let sources = [instance("a", 1, "ingress=a.test;ingress.login;.r.middlewares=sso@file")];
    let routes = routes(&Settings::default(), &sources, &[]);
    check(&routes, &[("a.test", "Login 1")]);
    assert!(messages(&routes).contains("has only its login"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn no_typing_error_in_a_restriction_opens_the_route(
        mut key in "ingress\\.(private|login|client_cert)",
        at: prop::sample::Index,
        removed in 0..2_usize,
        added in "[a-zA-Z._-]?",
    ) {
        let at = at.index(key.len());
        key.replace_range(at..at + removed, &added);
        let routes = build(&[instance("a", 1, &format!("ingress=a.test;{}=true", key.trim_start_matches('.')))]);
        prop_assert_ne!(served(&routes, "a.test"), "1", "{}", key);
    }
}
