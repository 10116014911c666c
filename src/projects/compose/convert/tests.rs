use proptest::prelude::*;
use serde_json::json;
use stead_api::admission::{AdmissionContext, admit};
use stead_jobspec::{Inputs, NoFiles, Source};
use stead_model::{Job, Task};

use super::hcl::Value;
use super::*;
use crate::{LoadOptions, MemoryFiles, load};

const PHOTOS: &str = r#"
services:
  web:
    image: example/photos:${TAG}
    command: serve --token ${TOKEN} --name "$${HOSTNAME}"
    restart: unless-stopped
    ports: ["80:3000", "127.0.0.1:9100:9100", "7000-7001:7000-7001/udp"]
    environment:
      DATABASE_URL: postgres://photos:${DB_PASSWORD}@db/photos
      log.level: info
    depends_on:
      db: {condition: service_healthy}
      migrate: {condition: service_completed_successfully}
    configs: [{source: site, target: /etc/site.conf}]
    deploy: {resources: {limits: {cpus: "1.5", memory: 1g}}}
  migrate:
    image: example/photos:${TAG}
    command: [migrate]
    depends_on: [db]
  db:
    image: postgres:17
    container_name: photos-db
    restart: always
    secrets: [password]
    volumes: [data:/var/lib/postgresql/data, /cache, ./import:/import:ro]
    healthcheck: {test: "pg_isready -U ${DB_USER}", interval: 5s}
volumes: {data: {}}
secrets: {password: {environment: DB_PASSWORD}}
configs: {site: {content: "title = {{ name }} $${x}\n"}}
"#;
const ENV: &str = "TAG=1.2\nTOKEN=hunter2\nDB_USER=admin7\nDB_PASSWORD=swordfish\n";

fn options(domains: &[&str], public: &[&str]) -> Options {
    Options {
        directory: Some("/srv/photos".into()),
        domains: domains.iter().map(|text| text.parse().unwrap()).collect(),
        public: public.iter().map(|text| text.parse().unwrap()).collect(),
        salt: "first".to_owned(),
        ..Options::default()
    }
}

fn run(yaml: &str, env: &str, options: &Options) -> Result<Conversion, Vec<Diagnostic>> {
    let files = MemoryFiles::default().with("/srv/photos/compose.yaml", yaml);
    let settings = LoadOptions { directory: "/srv/photos".into(), ..LoadOptions::default() };
    let loaded = load(&files.with("/srv/photos/.env", env), &settings).unwrap();
    assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
    convert(&loaded.project, options)
}

/// Returns the job, which must be formatted and valid, and must cause no warning.
fn admitted(conversion: &Conversion) -> Job {
    let source = Source::new("job.hcl", conversion.text.as_str());
    assert_eq!(stead_jobspec::formatted(&source).unwrap(), conversion.text);
    let parsed = stead_jobspec::parse(&source, &Inputs::default(), &NoFiles).unwrap();
    let (job, dropped) = stead_api::job::Job::decode(parsed).unwrap();
    let (job, warnings) = admit(job, &dropped, &AdmissionContext::default()).unwrap();
    assert_eq!(warnings.text(), "", "{}", conversion.text);
    job
}

fn task<'a>(job: &'a Job, name: &str) -> &'a Task {
    job.task_groups.iter().find_map(|group| group.task(name)).unwrap()
}

#[test]
fn a_project_becomes_a_commented_job_without_its_values() {
    let mut options = options(&["web=photos.example.com"], &["web:7000-7001"]);
    options.node = Some("5e1f0c3a-0000-4000-8000-000000000001".to_owned());
    let conversion = run(PHOTOS, ENV, &options).unwrap();
    for value in ["hunter2", "admin7", "swordfish"] {
        assert!(!conversion.text.contains(value), "{value}");
    }
    assert_eq!(conversion.variables["nomad/jobs/photos/web"].0["DB_PASSWORD"], "swordfish");
    let ports: Vec<_> = conversion.ports.iter().map(|port| (port.host, port.access)).collect();
    let public = |port| (Some(port), Access::Public);
    let routed = (None, Access::Private);
    assert_eq!(ports, [(Some(9100), Access::Loopback), public(7000), public(7001), routed]);
    let stored = Options::of_job(&admitted(&conversion));
    assert_eq!(
        (stored.node, stored.domains, stored.public),
        (options.node, options.domains, options.public)
    );
    stead_testkit::assert_golden("convert/golden/photos.hcl".as_ref(), &conversion.text);
}

#[test]
fn a_changed_value_changes_only_its_services_and_cannot_be_guessed() {
    let first = run(PHOTOS, ENV, &options(&[], &[])).unwrap();
    let fresh = Options { salt: "second".to_owned(), ..options(&[], &[]) };
    assert_ne!(run(PHOTOS, ENV, &fresh).unwrap().text, first.text, "the digest is salted");
    let again = Options { stored: first.variables.clone(), ..fresh };
    assert_eq!(run(PHOTOS, ENV, &again).unwrap().text, first.text);
    let changed = |yaml: &str, old: &str| {
        let before = admitted(&run(yaml, ENV, &again).unwrap());
        let after = admitted(&run(yaml, &ENV.replace(old, "other"), &again).unwrap());
        let pairs = before.task_groups.iter().zip(&after.task_groups);
        pairs.filter(|(old, new)| old != new).map(|(old, _)| old.name.clone()).collect::<Vec<_>>()
    };
    assert_eq!(changed(PHOTOS, "hunter2"), ["web"]);
    assert_eq!(changed(PHOTOS, "admin7"), ["db"]);
}

#[test]
fn each_router_of_traefik_gets_the_port_of_its_service() {
    let yaml = "
services:
  s3:
    image: minio
    labels:
      traefik.http.routers.api.rule: Host(`s3.example.com`)
      traefik.http.routers.api.service: data@docker
      traefik.http.routers.ui.rule: Host(`ui.example.com`)
      traefik.http.routers.ui.service: console
      traefik.http.services.data.loadbalancer.server.port: 9000
      traefik.http.services.console.loadbalancer.server.port: 9001
      traefik.http.services.admin.loadbalancer.server.port: 81
      traefik.docker.network: proxy
  hidden:
    image: minio
    labels: [traefik.enable=false, traefik.http.routers.x.rule=Host(`x.example.com`)]
";
    let job = admitted(&run(yaml, "", &options(&[], &[])).unwrap());
    let group = &job.task_groups[0];
    let routes = group.services.iter().map(|service| {
        let port = group.networks[0].ports().find(|port| port.label == service.port_label);
        (port.unwrap().to, service.tags.join(" "), service.checks[0].kind.as_str())
    });
    let routes: Vec<_> = routes.collect();
    let tags = |router: &str, host: &str, name: &str| {
        format!(
            "traefik.enable=true traefik.http.routers.{router}.rule=Host(`{host}.example.com`) \
             traefik.http.routers.{router}.service={name} \
             traefik.http.services.{name}.loadbalancer.passhostheader=true"
        )
    };
    let (api, ui) = (tags("api", "s3", "data"), tags("ui", "ui", "console"));
    assert_eq!(routes, [(9000, api, "tcp"), (9001, ui, "tcp")]);
    assert_eq!(job.task_groups[1].services, []);
}

#[test]
fn ingress_labels_restrict_a_domain() {
    let yaml = "
services:
  web:
    image: web
    labels: [ingress.private, ingress.client_cert=family, ingress.other=1]
";
    let job = admitted(&run(yaml, "", &options(&["web:80=a.example.com"], &[])).unwrap());
    assert_eq!(
        job.task_groups[0].services[0].tags.join(" "),
        "ingress=a.example.com ingress.client_cert=family ingress.private=true"
    );
}

#[test]
fn no_restricting_label_leaves_a_domain_open() {
    let gate = "traefik.http.routers.a.middlewares=m, \
                traefik.http.middlewares.m.ipallowlist.sourcerange=10.0.0.0/8";
    let elsewhere = format!("{gate}, traefik.http.services.a.loadbalancer.server.port=81");
    for (labels, expected) in [
        ("ingress.other=1, ingress.kubernetes.io/auth-type=basic", Some("")),
        ("ingress.login=true", Some("login")),
        (gate, Some("m")),
        (&elsewhere, Some("m")),
        (&format!("{gate}, traefik.enable=false"), Some("m")),
        (&format!("{elsewhere}, ingress.public"), Some("")),
        ("ingress.privat", None),
        ("ingres.private", None),
        ("stead.ingress.login=true", None),
        ("ingress=private", None),
        ("ingress.middlewares=m", None),
        ("x-stead-login=true", None),
        ("traefik.frontend.auth.basic=a", None),
    ] {
        let yaml = format!("services: {{web: {{image: web, labels: [{labels}]}}}}");
        let job = admitted(&run(&yaml, "", &options(&["web:80=a.test"], &[])).unwrap());
        let tags = job.task_groups[0].services[0].tags.clone();
        let source =
            stead_routes::routes::Source { name: "web".into(), tags, ..Default::default() };
        let info =
            stead_routes::routes(&stead_routes::Settings::default(), &[source], &[]).info.remove(0);
        assert_eq!(
            info.error.is_none().then(|| info.middlewares.concat()).as_deref(),
            expected,
            "{labels}"
        );
    }
}

#[test]
fn host_features_are_converted_and_name_their_settings() {
    let yaml = "
services:
  vpn:
    image: vpn
    cap_add: [NET_ADMIN]
    devices: [/dev/net/tun]
    stop_grace_period: 2m
    healthcheck: {test: [CMD, ping]}
    logging: {options: {max-size: 200m, max-file: '3'}}
  app:
    image: app
    network_mode: service:vpn
    gpus: [{count: 2}]
    volumes: [/var/run/docker.sock:/var/run/docker.sock, 'share:/media']
  host:
    image: app
    network_mode: host
    privileged: true
    ports: ['8123:8123']
    restart: on-failure:3
  pool: {image: app, scale: 3, volumes: [/scratch], network_mode: none}
volumes:
  share: {driver_opts: {type: cifs, device: //nas/media, o: 'password=${TOKEN}'}}
";
    let conversion = run(yaml, ENV, &options(&["app:8080=app.example.com"], &[])).unwrap();
    let job = admitted(&conversion);
    let groups = job.task_groups.iter().map(|it| (&*it.name, it.network_mode(), it.tasks.len()));
    assert_eq!(
        groups.collect::<Vec<_>>(),
        [("vpn", "bridge", 2), ("host", "host", 1), ("pool", "none", 1)]
    );
    let gpus = json!([{"host_path": "nvidia.com/gpu=0"}, {"host_path": "nvidia.com/gpu=1"}]);
    assert_eq!(task(&job, "app").config.as_ref().unwrap()["devices"], gpus);
    assert_eq!(task(&job, "host").restart_policy.attempts, 3);
    assert_eq!(conversion.volumes.len(), 4, "each replica has its anonymous volume");
    assert!(!conversion.text.contains("hunter2"));
    assert!(!conversion.text.contains("allow_caps"), "the list would limit other projects");
    for name in ["vpn", "host"] {
        assert!(stead_model::job_meta::host_paths(task(&job, name)).is_set(), "{name}");
    }
}

#[test]
fn what_cannot_run_is_an_error_with_its_line() {
    let pasted = Options { directory: None, ..options(&[], &[]) };
    for (keys, options, line, expected) in [
        ("scale: 2\n    ports: ['81:80']", options(&[], &[]), 6, "replicas"),
        ("ports: ['53:53/tcp', '53:5353/tcp']", options(&[], &[]), 5, "another port"),
        ("ports: ['443:443']", options(&["a=a.example.com"], &[]), 5, "ingress needs port 443"),
        ("network_mode: container:other", options(&[], &[]), 5, "of this project"),
        ("sysctls: {vm.swappiness: 1}", options(&[], &[]), 5, "change the host"),
        ("user: $${meta.owner}", options(&[], &[]), 5, "would substitute"),
        ("labels: ['traefik.http.routers.b.rule=$${node.class}']", options(&[], &[]), 5, "would"),
        ("volumes: [./app.conf:/etc/app.conf]", pasted.clone(), 5, "there is none"),
        ("init: true", options(&["c=a.example.com"], &[]), 0, "not an enabled service"),
        ("init: true", options(&[], &["25"]), 0, "matches no published port"),
    ] {
        let yaml = format!("services:\n  a: {{image: a}}\n  b:\n    image: b\n    {keys}\n");
        let errors = run(&yaml, "", &options).unwrap_err();
        let error = errors.iter().find(|it| it.is_error()).unwrap();
        assert!(error.message.contains(expected) && error.location.line == line, "{error}");
    }
    let conversion =
        run("services: {a: {image: a, volumes: [./data:/data]}}", "", &pasted).unwrap();
    assert!(conversion.settings.is_empty() && conversion.volumes.len() == 1);
}

#[test]
fn updates_that_interrupt_a_service_are_reported() {
    let yaml = "
services:
  proxy:
    image: docker.io/nginx:1.27
    depends_on: {app: {condition: service_started, restart: true}, db: {condition: service_started}}
  app: {image: app}
  db: {image: db, volumes: [/data], deploy: {update_config: {order: start-first}}}
";
    let conversion = run(yaml, "", &options(&[], &[])).unwrap();
    let [ignored] = &conversion.diagnostics[..] else { panic!("{conversion:?}") };
    assert!(ignored.message.contains("`start-first` is ignored"), "{ignored}");
    assert_eq!(conversion.text.matches("shutdown_delay = \"10s\"").count(), 1);
}

#[test]
fn addresses_that_cannot_work_are_refused() {
    let subnet = "ipam: {config: [{subnet: 10.5.0.0/24}]}";
    for (service, network, expected) in [
        ("networks: {net: {ipv4_address: 10.6.0.2}}", subnet, "expected a host in a subnet"),
        ("networks: {net: {ipv4_address: 10.5.0.1}}", subnet, "other than its gateway"),
        ("networks: {net: {ipv4_address: 10.5.0.2}}, scale: 2", subnet, "cannot share"),
        ("networks: [net]", "ipam: {config: [{subnet: 10.5.0.0}]}", "invalid address"),
        ("networks: [net]", "ipam: {config: [{subnet: 0.0.0.0/0}]}", "prefix length"),
        ("networks: [net]", "driver: macvlan", "needs a link of the host"),
        ("mac_address: none", "", "invalid MAC address"),
        ("dns: [router]", "", "expected an IP address"),
    ] {
        let yaml =
            format!("services: {{a: {{image: a, {service}}}}}\nnetworks: {{net: {{{network}}}}}");
        let error = format!("{:?}", run(&yaml, "", &options(&[], &[])).unwrap_err());
        assert!(error.contains(expected), "{yaml}: {error}");
    }
}

#[test]
fn options_are_parsed_strictly() {
    let domain: Domain = "web:8080=https://Photos.example.com/App/".parse().unwrap();
    assert_eq!(domain.to_string(), "web:8080=photos.example.com/App");
    for text in ["example.com", "=a.com", "web:0=a.com", "web=a.com private", "web=a.com,b.com"] {
        assert!(text.parse::<Domain>().is_err(), "{text}");
    }
    assert!("9-8".parse::<PublicPort>().is_err() && "web:".parse::<PublicPort>().is_err());
}

proptest! {
    #[test]
    fn text_around_a_variable_arrives_unchanged(
        before in "[$%{}\"\\\\ a\n]{0,4}",
        after in "[$%{}\"\\\\ a\n]{0,4}",
    ) {
        let written = format!("{}${{TOKEN}}{}", before.replace('$', "$$"), after.replace('$', "$$"));
        let yaml = json!({"services": {"a": {"image": "a", "environment": {"A": written}}}});
        let conversion = run(&yaml.to_string(), ENV, &options(&[], &[])).unwrap();
        let source = Source::new("job.hcl", conversion.text.as_str());
        let job = stead_jobspec::parse(&source, &Inputs::default(), &NoFiles).unwrap();
        let mut value = job["TaskGroups"][0]["Tasks"][0]["Env"]["A"].as_str().unwrap().to_owned();
        for (key, stored) in &conversion.variables["nomad/jobs/photos/a"].0 {
            value = value.replace(&format!("${{secret.env.{key}}}"), stored);
        }
        prop_assert_eq!(value, format!("{before}hunter2{after}"));
    }

    #[test]
    fn text_stays_text_in_hcl(text in "([$%{}\"\\\\~# a\n\r\té]|EOT){0,16}\n?") {
        let mut block = Block::new("b");
        block.comment(&text).set("quoted", text.as_str()).set("document", Value::document(&text));
        block.push(Block::map("map", vec![(format!("k.{text}"), true.into())]));
        let parsed = stead_jobspec::parse_plain(&Source::new("t.hcl", block.render()), &NoFiles);
        let expected = json!({"quoted": text, "document": text, "map": [{format!("k.{text}"): true}]});
        prop_assert_eq!(parsed.unwrap(), json!({"b": [expected]}));
    }
}

#[test]
fn a_misspelled_login_is_refused_only_beside_a_route() {
    for (key, is_doubtful) in [
        ("x-sted-login: true", true),
        ("x-stead_login: true", true),
        ("x-stead: {login: true}", true),
        ("x-stead-login:", true),
        ("x-ingress-private: [ingress.private=true]", false),
    ] {
        for indent in ["", "    "] {
            let text = format!("services:\n  web:\n    image: a\n{indent}{key}\n");
            let files = MemoryFiles::default().with("/srv/photos/compose.yaml", text);
            let from = LoadOptions { directory: "/srv/photos".into(), ..LoadOptions::default() };
            let loaded = load(&files, &from).unwrap();
            assert!(!loaded.has_errors(), "{key}");
            assert_eq!(loaded.diagnostics.len(), usize::from(is_doubtful), "{key}");
            convert(&loaded.project, &options(&[], &[])).unwrap();
            let routed = convert(&loaded.project, &options(&["web=a.test"], &[]));
            assert_eq!(routed.is_err(), is_doubtful, "{key}");
        }
    }
}
