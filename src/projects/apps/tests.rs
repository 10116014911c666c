use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use stead_compose::catalog::{BUILT_IN, Header, Install, Listing, RiskKind};
use stead_compose::convert::Options;
use stead_compose::record::Definition;

use crate::entry::{Entry, Files};
use crate::generator::Generator;
use crate::listing::{Contents, Format};
use crate::{built_in, risks};

const HOST: &str = "app.example.com";
const WEB: &str = "services:\n  web: {image: a}";

fn define(compose: &str, template: Option<&str>) -> Result<Definition, String> {
    let listing = Listing { index: BUILT_IN.to_owned(), ..Listing::default() };
    let files = Files { compose: compose.to_owned(), template: template.map(str::to_owned) };
    let entry = Entry::parse(listing, files)?;
    let domain = if entry.details().needs_domain { HOST } else { "" }.to_owned();
    let request = Install { name: "app".to_owned(), domain, ..Install::default() };
    entry.define(&request, &mut Generator::new([1; 32], 1000))
}

#[test]
fn every_entry_converts_without_warnings_and_is_protected() {
    let directory = concat!(env!("CARGO_MANIFEST_DIR"), "/entries");
    assert_eq!(std::fs::read_dir(directory).unwrap().count(), built_in::ALL.len());
    for (id, compose) in built_in::ALL {
        let (definition, header) = (define(compose, None).unwrap(), Header::read(compose).unwrap());
        let loaded = risks::load("app", &definition).unwrap();
        let domains = vec![definition.domains[0].parse().unwrap()];
        let job =
            stead_compose::convert(&loaded.project, &Options { domains, ..Options::default() })
                .unwrap();
        assert_eq!((loaded.diagnostics, job.diagnostics), (Vec::new(), Vec::new()), "{id}");
        assert_ne!(job.text.contains("ingress.login=true"), !header.show.is_empty(), "{id}");
        assert!(
            header.passwords.iter().all(|name| !job.text.contains(&definition.values.0[name])),
            "{id}"
        );
        for service in &loaded.project.services {
            assert!(service.extensions.contains_key("x-stead-auto-update"), "{id}");
            assert_eq!(
                service.extensions.contains_key("x-stead-backup-dump"),
                service.name == "db",
                "{id}"
            );
        }
        let found = risks::examine("app", &definition, HOST).unwrap();
        let needs_review = found.risks.iter().any(|risk| risk.kind != RiskKind::NoBackup);
        assert_eq!(needs_review, ["jellyfin", "navidrome", "syncthing"].contains(id), "{id}");
    }
}

#[test]
fn the_login_outlasts_a_replaced_compose_file() {
    let entry = format!("x-stead-app: {{name: a, web: 'web:80', login: open}}\n{WEB}");
    let mut definition = define(&entry, None).unwrap();
    definition.files.0.insert("compose.yaml".to_owned(), WEB.to_owned());
    let options =
        Options { domains: vec![definition.domains[0].parse().unwrap()], ..Options::default() };
    let job = stead_compose::convert(&risks::load("app", &definition).unwrap().project, &options);
    assert!(job.unwrap().text.contains("ingress.login=true"));
}

#[test]
fn each_request_is_listed_after_interpolation() {
    use RiskKind::{
        DockerSocket, HostPath, NoLogin, Privilege, PublicPort, Route, SharedNetwork, SharedVolume,
    };
    for (keys, top, kind, text) in [
        ("volumes: ['${A:-/srv/x}/../y:/a']", "", HostPath, "/srv/y (writable)"),
        ("volumes: [\"/a\\u202e:/a\"]", "", HostPath, "\\u{202e}"),
        ("volumes: ['/var/run/docker.sock:/a']", "", DockerSocket, "docker.sock (controls"),
        ("volumes: ['/var/run:/a:ro']", "", DockerSocket, "/var/run (controls"),
        ("volumes: ['/run/dbus:/a:ro']", "", HostPath, "full use of sockets"),
        ("volumes: ['/srv/films:/a:ro']", "", HostPath, "(read-only)"),
        ("volumes: ['v:/a']", "volumes: {v: {name: other_db}}", SharedVolume, "other_db"),
        (
            "volumes: ['v:/a']",
            "volumes: {v: {driver_opts: {type: none, o: bind, device: /x}}}",
            HostPath,
            "/x",
        ),
        ("networks: [m]", "networks: {m: {external: true}}", SharedNetwork, "external"),
        ("privileged: '${APP_LOGIN}'", "", Privilege, "privileged: true"),
        ("cap_add: [NET_ADMIN]", "", Privilege, "NET_ADMIN"),
        ("devices: [/dev/dri]", "", Privilege, "/dev/dri"),
        ("pid: host", "", Privilege, "pid: host"),
        ("network_mode: host", "", Privilege, "network_mode: host"),
        ("security_opt: ['seccomp:unconfined']", "", Privilege, "seccomp"),
        ("post_start: [{command: a, privileged: true}]", "", Privilege, "post_start"),
        ("ports: ['443:1']", "", PublicPort, "443"),
        ("labels: {traefik.http.routers.a.rule: 'Host(`b.test`)'}", "", Route, "b.test"),
        ("x-stead-backup: live", "", RiskKind::NoBackup, "live"),
        ("x-stead-login: 'false'", "", NoLogin, "false"),
    ] {
        let compose =
            format!("x-stead-app: {{name: a}}\nservices:\n  web: {{image: a, {keys}}}\n{top}");
        let found = risks::examine("app", &define(&compose, None).unwrap(), HOST).unwrap().risks;
        assert!(
            found.iter().any(|it| it.kind == kind && it.detail.contains(text)),
            "{keys}: {found:?}"
        );
    }
}

#[test]
fn a_template_gives_values_domains_and_files() {
    let template = r#"
        [variables]
        api_domain = "${domain}"
        main_domain = "${domain}"
        password = "${password:20}"
        claims = '{"role": "anon", "exp": ${timestamps:2030-01-01T00:00:00Z}}'
        [config]
        domains = [{serviceName = "web", port = 8_000, host = "${api_domain}", path = "/v1"}, {serviceName = "web", port = 80, host = "${main_domain}"}]
        env = ["", "URL=http://${main_domain}/", "A='${password}'", "B=${A}", "T=${jwt:key:claims}", {N = 1}, "K=${base64:3}${hash}"]
        mounts = [{}, {filePath = "/a.conf", content = "${password} ${SHELL_NAME}"}]
    "#;
    let compose = "services:\n  web: {image: a, volumes: ['../files/a.conf:/a.conf:ro']}";
    let definition = define(compose, Some(template)).unwrap();
    let values = &definition.values.0;
    assert_eq!(definition.domains, ["web:8000=api.app.example.com/v1", "web:80=app.example.com"]);
    assert_eq!([&values["URL"], &values["N"]], ["https://app.example.com/", "1"]);
    assert_eq!((values["B"].len(), values["K"].len()), (20, 12));
    assert_eq!(definition.files.0["files/a.conf"], format!("{} ${{SHELL_NAME}}", values["A"]));
    // The signature is that of Python's `hmac`.
    assert!(
        values["T"].ends_with(".Jh8g1hrEg-TYlxY3Lskd2BKHD47gF-7Lfq1Oa0A26f8"),
        "{}",
        values["T"]
    );
    assert_eq!(risks::examine("app", &definition, HOST).unwrap().risks.len(), 1);
}

#[test]
fn a_template_with_only_subdomains_serves_the_chosen_domain() {
    let template = r#"
        variables.main = "${domain}"
        [config]
        domains = [{serviceName = "web", port = 1, host = "a.${main}"}, {serviceName = "web", port = 2, host = "b.${main}"}]
        env.URLS = "http://a.${main},http://b.${main}"
    "#;
    let definition = define(WEB, Some(template)).unwrap();
    assert_eq!(definition.domains, ["web:1=app.example.com", "web:2=b.app.example.com"]);
    assert_eq!(definition.values.0["URLS"], "https://app.example.com,https://b.app.example.com");
}

#[test]
fn a_template_has_limits() {
    let doubling: Vec<String> =
        (1..30).map(|n| format!("v{n} = '${{v{0}}}${{v{0}}}'", n - 1)).collect();
    let doubling = format!("config.env.A = '${{v29}}'\n[variables]\n{}", doubling.join("\n"));
    for (template, expected) in [
        (doubling.as_str(), "expands to more than"),
        ("config.env.A = '${password:99999999999}'", "is above 4096"),
        ("config.mounts = [{filePath = '../compose.yaml'}]", "without `..`"),
        ("config.domains = [{host = '${domain}'}]", "no `serviceName`"),
        ("a = 1\nb = ", "template.toml:2:"),
    ] {
        let error = define(WEB, Some(template)).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_bad_item_leaves_the_rest_of_a_list() {
    let list = br#"[{"id": "../a"}, 7, {"id": "b", "tags": 1}, {"id": "b"}]"#;
    let contents = Contents::parse(Format::Dokploy, list).unwrap();
    assert_eq!((contents.apps.len(), contents.skipped.len()), (1, 3));
}

const PIECES: &[&str] = &[
    "${",
    "}",
    "${a}",
    "${b}",
    "${jwt:a:b}",
    "${domain}",
    "hash",
    ":",
    "9",
    "/",
    "..",
    "\n",
    "é",
    "\"",
];

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_expression_panics_or_leaves_the_project(pieces in prop::collection::vec(select(PIECES), 9)) {
        let (a, b, c) = (pieces[..3].concat(), pieces[3..6].concat(), pieces[6..].concat());
        crate::fuzz::check(&format!(
            "variables = {{a = {a:?}, b = {b:?}}}\n[config]\nenv.A = {c:?}\nmounts = [{{filePath = {c:?}}}]"
        ));
    }
}
