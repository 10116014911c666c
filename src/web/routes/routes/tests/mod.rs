use std::net::SocketAddr;

use http::HeaderMap;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::middleware::{ForwardAuth, Middleware};
use crate::rule::Request;
use crate::settings::{EntryKind, Traefik, UiHost};
use crate::table::{EntryPoint, HttpRoute, TcpTls};

mod restrictions;

fn settings() -> Settings {
    let mut settings = Settings { traefik: Some(Traefik::default()), ..Settings::default() };
    let lan = Middleware::IpAllowList(vec!["10.0.0.0/8".parse().unwrap()]);
    let address = "http://authelia.service.consul:9091/verify".to_owned();
    let sso = Middleware::ForwardAuth(Box::new(ForwardAuth { address, ..ForwardAuth::default() }));
    settings.middlewares.extend([("lan".to_owned(), vec![lan]), ("sso".to_owned(), vec![sso])]);
    let (name, address) = ("ssh".to_owned(), "[::]:2222".parse().unwrap());
    settings.entry_points.push(EntryPoint { name, address, ..settings.entry_points[0].clone() });
    settings.kinds.insert("ssh".to_owned(), EntryKind::Tcp);
    settings
}

/// Returns a healthy instance of `namespace/job` whose index is its port. `;` separates tags. A tag
/// that starts with `.` is one of Traefik's, with `.r` for the router `r`.
fn instance(job: &str, port: u16, tags: &str) -> Source {
    let (namespace, job) = job.split_once('/').unwrap_or(("default", job));
    let expand = |tag: &str| match tag.strip_prefix('.') {
        Some(rest) if rest.starts_with("r.") => format!("traefik.http.routers.{rest}"),
        Some(rest) => format!("traefik.{rest}"),
        None => tag.to_owned(),
    };
    let mut tags: Vec<String> = tags.split(';').map(str::trim).map(expand).collect();
    if tags.iter().any(|tag| tag.starts_with("traefik.")) {
        tags.push("traefik.enable=true".to_owned());
    }
    let address = SocketAddr::from(([10, 0, 0, 1], port));
    Source {
        namespace: namespace.to_owned(),
        job: job.to_owned(),
        name: job.to_owned(),
        tags,
        index: port.into(),
        is_stopped: false,
        instance: Some(Instance { address, alloc: port.to_string(), healthy: true }),
    }
}

fn block(job: &str, index: u16, tags: &str) -> Source {
    Source { instance: None, ..instance(job, index, tags) }
}

fn build(sources: &[Source]) -> Routes {
    routes(&settings(), sources, &[])
}

fn route<'a>(routes: &'a Routes, url: &str) -> Option<&'a HttpRoute> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("https", url));
    let (host, path) = rest.find('/').map_or((rest, "/"), |at| rest.split_at(at));
    let (headers, client) = (&HeaderMap::new(), [10, 0, 0, 9].into());
    let request = Request { host, path, query: "", method: "GET", headers, client };
    let tls = scheme == "https";
    let entry_point = if tls { "websecure" } else { "web" };
    routes.http.iter().find(|route| {
        route.tls == tls
            && route.entry_points.iter().any(|name| name == entry_point)
            && route.rule.matches(&request)
    })
}

/// Returns the middlewares' types and the backends' ports, or `404`.
fn served(routes: &Routes, url: &str) -> String {
    let Some(route) = route(routes, url) else { return "404".to_owned() };
    let kind = |step| format!("{step:?}").chars().take_while(char::is_ascii_alphabetic).collect();
    let ports = route.service.backends.iter().map(|backend| backend.address.port().to_string());
    let words: Vec<String> = route.middlewares.iter().map(kind).chain(ports).collect();
    if words.is_empty() { "503".to_owned() } else { words.join(" ") }
}

#[track_caller]
fn check(routes: &Routes, cases: &[(&str, &str)]) {
    let found: Vec<_> = cases.iter().map(|(url, _)| (*url, served(routes, url))).collect();
    let expected: Vec<_> = cases.iter().map(|(url, text)| (*url, (*text).to_owned())).collect();
    assert_eq!(found, expected, "{:#?}", routes.problems);
}

fn messages(routes: &Routes) -> String {
    routes.problems.iter().flat_map(|problem| [problem.message.as_str(), "\n"]).collect()
}

fn certificates(routes: &Routes) -> Vec<&str> {
    routes.certificates.iter().map(|wanted| wanted.name.as_str()).collect()
}

#[test]
fn our_tag_serves_https_and_redirects() {
    let routes = build(&[
        instance("a", 1, "ingress=A.example.com.,bücher.example"),
        instance("b", 2, "ingress=a.example.com/api/ strip login=ops,role:dev private"),
        instance("c", 3, "ingress=*.example.com middlewares=lan"),
        instance("d", 4, "ingress=*.example.com/deep/path"),
        instance("e", 5, "ingress=plain.example.com entrypoints=http"),
    ]);
    check(
        &routes,
        &[
            ("a.example.com", "1"),
            ("xn--bcher-kva.example", "1"),
            ("http://a.example.com", "RedirectScheme"),
            ("a.example.com/api", "IpAllowList Login StripPrefix 2"),
            ("a.example.com/apiary", "1"),
            ("a.example.com/deep/path", "1"),
            ("x.example.com", "IpAllowList 3"),
            ("x.example.com/deep/path/1", "4"),
            ("y.x.example.com", "404"),
            ("http://plain.example.com", "5"),
        ],
    );
    assert_eq!(messages(&routes), "");
    assert_eq!(certificates(&routes), ["*.example.com", "a.example.com", "xn--bcher-kva.example"]);
    let info = routes.info.iter().find(|info| info.job == "b").unwrap();
    assert_eq!(info.urls, ["https://a.example.com/api"]);
    let private = routes.info.iter().filter(|info| info.private).map(|info| info.job.as_str());
    assert_eq!(private.collect::<Vec<_>>(), ["c", "b"]);
    let names: Vec<&str> = routes.entry_points.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["web", "websecure"]);
}

#[test]
fn other_values_and_disabled_tags_publish_nothing() {
    for tags in ["ingress=true", "ingress", "ingress=", "ingress=1.2", "ingress=https://a.test/"] {
        let routes = build(&[instance("a", 1, tags)]);
        assert!(routes.http.is_empty() && routes.entry_points.is_empty(), "{tags}");
        assert_eq!(routes.problems.is_empty(), !tags.contains('.'), "{tags}");
    }
    let sources = [instance("a", 1, ".r.rule=Host(`a.test`)")];
    assert_eq!(routes(&Settings::default(), &sources, &[]), Routes::default());
    let disabled = Settings { enabled: false, ..settings() };
    assert_eq!(routes(&disabled, &[instance("a", 1, "ingress=a.test")], &[]), Routes::default());
}

#[test]
fn a_faulty_route_answers_503_in_place_of_a_broader_one() {
    let rule = ".r.rule=Host(`a.test`) && PathPrefix(`/admin`)";
    let with = |options: &str| format!("{rule};.r.middlewares=m;.http.middlewares.m.{options}");
    for (tags, expected) in [
        ("ingress=a.test/admin privat".to_owned(), "unknown option \"privat\""),
        ("ingress=a.test/admin middlewares=nope".to_owned(), "unknown middleware \"nope\""),
        ("ingress=a.test/admin;ingress.logn".to_owned(), "unknown tag"),
        ("ingress=a.test/admin;ingress=a.test/admin login".to_owned(), "defined twice"),
        ("ingress=a.test/admin/*".to_owned(), "invalid path"),
        (format!("{rule};.r.middlewares=authelia@file"), "unknown middleware"),
        (format!("{rule};.r.middleware=lan"), "unknown or not supported"),
        (format!("{rule};.http.router.r.middlewares=lan"), "unknown tag"),
        (format!("{rule};.r.tls.options=mtls@file"), "client certificates"),
        (format!("{rule};.r.service=api@internal"), "only in Traefik"),
        (format!("{rule} &&;.r.middlewares=lan"), "invalid rule"),
        (format!("{rule} &&;ingress.login"), "invalid rule"),
        ("ingress=a.test/admin,b.test;ingress.login".to_owned(), "invalid path"),
        ("ingress=a.test/admin b.test".to_owned(), "with a comma"),
        ("ingress=a.test/admin middlewares=sso".to_owned(), "no service \"authelia\""),
        (with("digestauth.users=a:b:c"), "unsupported type"),
        (with("basicauth.users=a:$$apr1$$x$$y"), "htpasswd"),
        (with("ipallowlist.sourcerange=lan"), "invalid range"),
        (with("chain.middlewares=m"), "contains itself"),
        (with("headers.customrequestheaders.Content-Length=1"), "cannot be changed"),
        (with("forwardauth.address=http://127.0.0.1:4646/"), "neither a healthy service"),
        (with("forwardauth.address=http://auth.example.com/"), "neither a healthy service"),
        (with("forwardauth.address=http://db.other.service.stead/"), "another namespace"),
        (with("forwardauth.address=http://db/"), "no service \"db\""),
    ] {
        let others = [instance("a", 1, "ingress=a.test"), instance("other/db", 3, "")];
        let routes = build(&[others.as_slice(), &[instance("b", 2, &tags)]].concat());
        assert_eq!(served(&routes, "a.test/admin/x"), "503", "{tags}");
        assert!(messages(&routes).contains(expected), "{tags}: {}", messages(&routes));
    }
    for open in ["ingress=a.test/x,b.test", ".r.rule=Host(`a.test`) &&"] {
        let routes = build(&[instance("a", 1, "ingress=a.test"), instance("b", 2, open)]);
        check(&routes, &[("a.test", "1")]);
        assert!(messages(&routes).contains("is not served: invalid"), "{open}");
    }
    let down = [instance("a", 1, "ingress=a.test"), block("b", 2, "ingress=a.test/admin login")];
    check(&build(&down), &[("a.test/admin", "Login"), ("a.test/", "1")]);
}

#[test]
fn traefiks_usual_tags_work() {
    let routes = build(&[
        instance(
            "a",
            1,
            ".r.Rule=Host(`a.test`);.r.entryPoints=https;.r.tls.certResolver=le;\
             .r.middlewares=lan@docker,gz@consulcatalog;.r.tls.domains[0].main=test.example;\
             .http.routers.p.rule=Host(`a.test`) || Host(`www.a.test`);\
             .http.routers.p.middlewares=up;.http.middlewares.up.redirectScheme.scheme=https",
        ),
        instance("b", 2, ".http.middlewares.gz.compress=true"),
        instance(
            "c",
            3,
            ".r.rule=Host(`c.x.test`);.r.tls.domains[0].sans=*.x.test;ingress.login;\
             .http.services.s.loadbalancer.server.port=30",
        ),
        instance("other/d", 4, ".r.rule=Host(`d.test`);.r.middlewares=gz"),
        instance("e", 5, "ingress=e.test private;.enable=true"),
    ]);
    check(
        &routes,
        &[
            ("a.test", "IpAllowList Compress 1"),
            ("http://a.test", "RedirectScheme 1"),
            ("http://b", "2"),
            ("c.x.test", "Login 30"),
            ("http://c.x.test", "RedirectScheme"),
            ("d.test", "503"),
            ("http://e", "404"),
        ],
    );
    assert_eq!(certificates(&routes), ["*.x.test", "a.test", "d.test", "e.test", "www.a.test"]);
    assert_eq!(routes.certificates[0].covers, ["c.x.test"]);
}

#[test]
fn forward_auth_reaches_services_by_name() {
    let own = ".r.rule=Host(`b.test`);.r.middlewares=m;\
               .http.middlewares.m.forwardauth.address=http://authelia:9091/";
    let routes = build(&[
        instance("authelia", 1, ""),
        instance("other/authelia", 2, ""),
        instance("other/a", 3, "ingress=a.test middlewares=sso"),
        instance("other/b", 4, own),
    ]);
    let server = |url| match &route(&routes, url).unwrap().middlewares[..] {
        [Middleware::ForwardAuth(auth)] => auth.backends.clone().unwrap(),
        other => panic!("{other:?}"),
    };
    assert_eq!(server("a.test"), [SocketAddr::from(([10, 0, 0, 1], 1))]);
    assert_eq!(server("b.test"), [SocketAddr::from(([10, 0, 0, 1], 2))]);
}

#[test]
fn an_entry_points_middlewares_come_first_and_fail_closed() {
    let sources = [
        instance("a", 1, "ingress=a.test/x strip"),
        instance("b", 2, ".r.rule=Host(`b.test`);.r.tls;ingress.keep_slashes"),
        instance("c", 3, ".tcp.routers.t.rule=HostSNI(`c.test`);.tcp.routers.t.tls"),
        instance("d", 4, ".http.routers.d.rule=Host(`d.test`)"),
    ];
    let with = |entry_point: &str, name: &str| {
        let mut settings = ExtendedSettings::from(settings());
        let defaults = settings.extensions.entry_defaults.entry(entry_point.into()).or_default();
        defaults.middlewares.push(name.to_owned());
        extended_routes(&settings, &sources, &[])
    };
    let routes = with("websecure", "lan");
    check(&routes, &[("a.test/x", "IpAllowList StripPrefix 1"), ("b.test", "IpAllowList 2")]);
    assert_eq!(routes.tcp[0].allow_lists.len(), 1);
    let plain = route(&routes, "http://d.test").unwrap();
    assert!(matches!(plain.middlewares[..], [Middleware::RedirectScheme { .. }]));
    check(&routes, &[("d.test", "IpAllowList 4")]);
    assert!(routes.info.iter().all(|info| info.private));
    let redirect = ("http://a.test/x", "RedirectScheme IpAllowList");
    let routes = with("web", "lan");
    check(&routes, &[redirect, ("b.test", "2")]);
    assert!(routes.extensions.routes[&route(&routes, "b.test").unwrap().name].keep_slashes);
    let routes = with("websecure", "sso");
    assert_eq!(route(&routes, "b.test").unwrap().middlewares, [Middleware::IpAllowList(vec![])]);
    assert!(messages(&routes).contains("on the entry point \"websecure\""));
}

#[test]
fn a_router_without_entry_points_uses_the_default_ones() {
    let mut settings = ExtendedSettings::from(settings());
    settings.extensions.default_entry_points.push("web".to_owned());
    let routes = extended_routes(&settings, &[instance("a", 1, ".r.rule=Host(`a.test`)")], &[]);
    check(&routes, &[("a.test", "404"), ("http://a.test", "1")]);
}

#[test]
fn updates_and_canaries_keep_the_route() {
    let (one, two) = (".r.rule=Host(`a.test`)", ".r.rule=Host(`a.test`) || Host(`b.test`)");
    for (old, new, before, during) in [
        ("ingress=a.test", "ingress=a.test private", "1", "IpAllowList 1 2"),
        ("ingress=a.test", "ingress=a.test scheme=https", "1", "2"),
        ("ingress=a.test", "ingress=a.test middlewares=nope", "1", "1"),
        ("ingress=a.test", "ingress=canary.test", "1", "1"),
        ("ingress=a.test", "canary", "1", "1"),
        (one, ".r.rule=Host(`canary.test`)", "1", "1"),
        (one, two, "1", "2"),
        (one, "ingress=a.test login", "1", "Login 2"),
    ] {
        let mut sources = vec![instance("a", 1, old), block("a", 2, new)];
        assert_eq!(served(&build(&sources), "a.test"), before, "{new}");
        sources.push(instance("a", 2, new));
        assert_eq!(served(&build(&sources), "a.test"), during, "{new}");
    }
    let mut draining = instance("a", 1, two);
    draining.instance.as_mut().unwrap().healthy = false;
    check(&build(&[draining, instance("a", 2, one)]), &[("a.test", "2")]);
}

#[test]
fn jobs_share_a_route_only_if_they_agree() {
    let first = instance("z", 1, "ingress=a.test private");
    let routes = build(&[first.clone(), instance("b", 2, "ingress=a.test private")]);
    check(&routes, &[("a.test", "IpAllowList 1 2")]);
    let routes = build(&[first, instance("b", 2, "ingress=a.test")]);
    check(&routes, &[("a.test", "IpAllowList 1")]);
    assert!(messages(&routes).contains("job \"z\" defines it differently"));
}

#[test]
fn a_service_keeps_its_login_beside_an_open_one_of_its_job() {
    let admin = Source { name: "admin".to_owned(), ..instance("a", 1, "ingress=a.test login") };
    let routes = build(&[admin, instance("a", 2, "ingress=a.test")]);
    check(&routes, &[("a.test", "2")]);
    assert!(messages(&routes).contains("service \"a\" defines it differently"));
}

#[test]
fn variables_of_a_service_block_are_no_faults() {
    let tags = |ip: &str, port: &str| {
        format!(
            ".r.rule=Host(`a.test`);.r.middlewares=m;\
             .http.services.s.loadbalancer.server.port={port};\
             .http.middlewares.m.forwardauth.address=http://{ip}:{port}/verify"
        )
    };
    let written = tags("${NOMAD_IP_http}", "${NOMAD_PORT_http}");
    let mut sources = vec![block("a", 1, &written)];
    let routes = build(&sources);
    assert_eq!((messages(&routes).as_str(), &routes.info[0].error), ("", &None));
    sources.push(instance("a", 2, &tags("10.0.0.1", "2")));
    let routes = build(&sources);
    check(&routes, &[("a.test", "ForwardAuth 2")]);
    assert_eq!(messages(&routes), "");
    let routes = build(&[instance("a", 2, &written)]);
    assert!(messages(&routes).contains("${NOMAD_IP_http} has no value"));
}

#[test]
fn an_https_route_of_the_namespace_keeps_its_name_from_tcp_routes() {
    let rule = ".tcp.routers.t.rule=HostSNI(`*.x.test`) || HostSNI(`b.test`) || HostSNI(`c.test`)";
    let routes = build(&[
        instance("t", 1, &format!("{rule};.tcp.routers.t.tls.passthrough=true")),
        instance("a", 2, "ingress=a.x.test,b.test"),
        instance("c", 3, ".r.rule=Host(`c.test`)"),
        instance("other/d", 4, ".r.rule=Host(`d.x.test`) || Host(`d.test`);.r.tls"),
    ]);
    let matches = |name| routes.tcp[0].rule.matches_connection(name, [10, 0, 0, 9].into());
    let names = ["a.x.test", "b.test", "c.test", "d.x.test"];
    assert_eq!(names.map(matches), [false, false, true, true]);
    assert!(messages(&routes).contains("gets no connections for \"b.test\""));
    check(&routes, &[("d.test", "4"), ("http://d.test", "RedirectScheme")]);
}

#[test]
fn a_name_stays_with_its_namespace_while_the_job_exists() {
    let owner = instance("one/a", 5, "ingress=a.test");
    let claims = build(std::slice::from_ref(&owner)).claims;
    let rival = instance("two/b", 1, "ingress=a.test,b.test");
    let with = |source: Source| routes(&settings(), &[source, rival.clone()], &claims);
    check(&with(owner), &[("a.test", "5"), ("b.test", "1")]);
    let stopped = Source { is_stopped: true, ..block("one/a", 9, "ingress=a.test") };
    for (source, expected) in [
        (block("one/a", 9, "ingress=a.test"), "503"),
        (block("one/a", 9, "ingress=${node.unique.name}.test"), "404"),
        (stopped, "404"),
        (block("one/a", 9, "ingress=c.test"), "1"),
    ] {
        let routes = with(source);
        check(&routes, &[("a.test", expected)]);
        assert_eq!(messages(&routes).contains("belongs to another namespace"), expected != "1");
    }
}

#[test]
fn the_web_ui_beats_every_job() {
    let ui = UiHost { host: "ui.x.test".into(), private: true, middlewares: vec!["lan".into()] };
    let sources = [instance("a", 1, "ingress=ui.x.test/x"), instance("b", 2, "ingress=*.x.test")];
    let claims = build(&sources).claims;
    let routes = routes(&Settings { ui: Some(ui), ..settings() }, &sources, &claims);
    check(&routes, &[("ui.x.test/x", "IpAllowList IpAllowList WebUi"), ("b.x.test", "2")]);
    assert!(messages(&routes).contains("belongs to the web UI"));
}

#[test]
fn tcp_routes_cannot_take_other_traffic() {
    let tcp = |job, port, options: &[&str]| {
        let tags: Vec<String> = options.iter().map(|it| format!(".tcp.routers.t.{it}")).collect();
        instance(job, port, &tags.join(";"))
    };
    let any = "rule=HostSNI(`*`)";
    let routes = build(&[
        instance("a", 1, "ingress=a.test"),
        tcp("b", 2, &[any, "tls.passthrough=true"]),
        tcp("c", 3, &[any, "entrypoints=ssh", "middlewares=lan"]),
        tcp("other/d", 4, &[any, "entrypoints=ssh", "priority=9"]),
        tcp("e", 5, &[any, "entrypoints=web"]),
        tcp("f", 6, &["rule=HostSNI(`db.test`)", "tls=true"]),
    ]);
    let found = routes.tcp.iter().map(|it| (it.backends[0].address.port(), it.tls));
    let mut found: Vec<_> = found.collect();
    assert_eq!(found.remove(0), (6, TcpTls::Terminate));
    assert_eq!(found, [(3, TcpTls::None), (2, TcpTls::Passthrough)]);
    let matches = |name| routes.tcp[2].rule.matches_connection(name, [10, 0, 0, 9].into());
    assert!(matches("x.test") && matches("") && !matches("a.test"));
    assert_eq!(routes.tcp[1].allow_lists.len(), 1);
    assert_eq!(certificates(&routes), ["a.test", "db.test"]);
    assert_eq!(routes.problems.len(), 2, "{}", messages(&routes));
}

const HOST: &str = "(\\*|a|b)\\.(x|y)\\.test";

fn any_tags() -> impl Strategy<Value = String> {
    prop_oneof![
        (HOST, "(/a)?( login| oops)?").prop_map(|(host, rest)| format!("ingress={host}{rest}")),
        (HOST, HOST).prop_map(|(a, b)| format!(".r.rule=Host(`{a}`) || Host(`{b}`)")),
        HOST.prop_map(|host| format!(".r.rule=!Host(`{host}`);.r.priority=999")),
        HOST.prop_map(|host| format!(".r.rule=Host(`{host}`) || Path(`/a`)")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn requests_reach_only_the_owner_of_their_name(
        jobs in prop::collection::vec(("[mn]/[ab]", any_tags()), 1..6),
    ) {
        let sources = jobs.iter().zip(1..).map(|((job, tags), port)| instance(job, port, tags));
        let mut sources: Vec<Source> = sources.collect();
        let first = build(&sources);
        for url in ["a.x.test/", "b.x.test/a", "a.y.test/a", "c.y.test/"] {
            let host = url.split('/').next().unwrap();
            let claim = |name: &str| first.claims.iter().find(|claim| claim.host == name);
            let owner = claim(host).or_else(|| claim(&format!("*{}", &host[1..])));
            if let Some((route, owner)) = route(&first, url).zip(owner) {
                prop_assert!(route.name.starts_with(&owner.namespace), "{url}: {}", route.name);
            }
        }
        sources.reverse();
        prop_assert_eq!(routes(&settings(), &sources, &first.claims), first);
    }

    #[test]
    fn no_tag_causes_a_panic(
        text in "traefik.enable=true\n((ingress=(a.example.com|[*.é,/a]{1,5})|traefik\\.(http|tcp)\\.\
            (routers|services|middlewares)\\.a\\.(rule|tls|priority|ratelimit.period|_|headers.é\\[)=)\
            [a1é, =]{0,4}\n){0,4}",
    ) {
        crate::fuzz::check(&text);
    }
}
