//! Compares the jobs of small Compose files.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use stead_compose::convert::Options;
use stead_compose::record::{Definition, MAIN_FILE};
use stead_compose::stored;
use stead_model::{Job, image_volume, job_meta};

use crate::access::{has_new_checks, keep, keep_definition, narrowed};
use crate::clients::{Entrance, entrances};
use crate::compare::{Facts, is_downgrade, risks};
use crate::risk::Kind;

fn definition(name: &str, keys: &str, hosts: &[&str]) -> Definition {
    let text = format!(
        "x-base: &base {{image: 'app:2.0', expose: [3000]}}\nvolumes: {{a: {{}}, b: {{}}}}\n\
         services:\n  db: {{image: db, volumes: ['./db:/db']}}\n  {name}: {{<<: *base, {keys}}}\n"
    );
    let mut found = Definition::default();
    found.files.0.insert(MAIN_FILE.to_owned(), text);
    found.settings.directory = Some("/srv/app".to_owned());
    found.domains = hosts.iter().map(|host| format!("{name}:3000={host}")).collect();
    found
}

fn job(name: &str, keys: &str, hosts: &[&str]) -> Job {
    let mut job = stored::draft("app", &definition(name, keys, hosts)).expect(keys);
    job.ui.get_or_insert_default().description =
        format!("{}/srv/app", stead_model::project::DESCRIPTION);
    job
}

fn kinds(old: &Job, new: &Job, facts: &Facts) -> Vec<Kind> {
    risks(old, new, facts).iter().map(|it| it.kind).collect()
}

#[test]
fn each_edit_has_its_risk_also_across_a_rename() {
    let subpath = |path| {
        format!("volumes: [{{type: volume, source: a, target: /d, volume: {{subpath: {path}}}}}]")
    };
    for (old, new, expected) in [
        ("", "command: serve, ports: ['81:81'], cap_add: [CHOWN]", None),
        ("", "volumes: ['a:/a', './new:/b', '/etc/localtime:/etc/localtime']", None),
        ("volumes: ['./a:/a:ro', './a.conf:/a.conf']", "", None),
        ("", "x-stead-login: true", None),
        ("", "image: 'app:1.0'", None),
        ("privileged: true", "privileged: true", None),
        ("x-stead-login: true", "", Some(Kind::Opens)),
        ("x-stead-login: a", "x-stead-login: 'a,b'", Some(Kind::Opens)),
        ("labels: [ingress.private=true]", "", Some(Kind::Opens)),
        ("ports: ['127.0.0.1:81:81']", "ports: ['82:81']", Some(Kind::Opens)),
        ("", "ports: [{target: 81, x-stead-public: true}]", Some(Kind::Opens)),
        ("", "network_mode: host", Some(Kind::Opens)),
        ("volumes: ['a:/d']", "volumes: ['b:/d']", Some(Kind::DetachesData)),
        ("volumes: ['./a:/d']", "volumes: ['./b:/d', '.:/all:ro']", Some(Kind::DetachesData)),
        ("volumes: [/d]", "", Some(Kind::DetachesData)),
        (&subpath("x"), &subpath("y"), Some(Kind::DetachesData)),
        ("volumes: ['a:/d']", "volumes: ['a:/d'], image: 'app:1.9'", Some(Kind::OlderCode)),
        ("depends_on: [db]", "depends_on: [db], image: 'app:1'", Some(Kind::OlderCode)),
        ("volumes: ['/home:/h:ro']", "volumes: ['/home:/h']", Some(Kind::NewRights)),
        ("", "cap_add: [SYS_ADMIN]", Some(Kind::NewRights)),
        ("", "devices: [/dev/dri]", Some(Kind::NewRights)),
        ("", "pid: host", Some(Kind::NewRights)),
        ("", "post_start: [{command: a, privileged: true}]", Some(Kind::NewRights)),
    ] {
        for name in ["web", "site"] {
            let found = kinds(
                &job("web", old, &["a.test"]),
                &job(name, new, &["a.test"]),
                &Facts::default(),
            );
            assert_eq!(found, Vec::from_iter(expected), "{old} to {name}: {new}");
        }
    }
}

#[test]
fn routers_are_compared_by_the_requests_that_they_get() {
    let site = "routers.a.rule=Host(`a.test`)";
    let part = "routers.b.rule=Host(`a.test`)&&PathPrefix(`/b`)";
    let list = "routers.a.middlewares=l middlewares.l.ipallowlist.sourcerange=10.0.0.0";
    let with = |more: &str| {
        let labels = [site].into_iter().chain(more.split_whitespace());
        let labels: Vec<_> = labels.map(|it| format!("traefik.http.{it}")).collect();
        job("web", &format!("labels: {labels:?}"), &[])
    };
    for (old, new, count) in [
        ("", part, 0),
        ("routers.a.middlewares=gzip@file", "", 0),
        ("routers.a.middlewares=sso@file", &format!("routers.a.middlewares=sso@file {part}"), 1),
        (&format!("{part} routers.b.middlewares=sso@file"), "", 1),
        (&format!("{list}/24"), &format!("{list}/8"), 1),
        (&format!("{list}/8"), &format!("{list}/24"), 0),
    ] {
        assert_eq!(risks(&with(old), &with(new), &Facts::default()).len(), count, "{old} to {new}");
    }
}

#[test]
fn facts_decide_about_a_new_domain_and_the_volume_of_an_image() {
    let (old, new) = (job("web", "", &[]), job("site", "", &["a.test"]));
    assert_eq!(kinds(&old, &new, &Facts::default()), [Kind::Opens]);
    let facts = Facts {
        requested_domains: vec!["site=a.test".to_owned()],
        volumes: Some([image_volume::name_in_project("app", "web", 0)].into()),
        ..Facts::default()
    };
    assert_eq!(kinds(&old, &new, &facts), [Kind::DetachesData]);
}

#[test]
fn a_mount_over_the_volume_of_an_image_detaches_its_data() {
    let volume = image_volume::name_in_project("app", "web", 0);
    let mut facts = Facts {
        volumes: Some([volume.clone(), "app_a".to_owned()].into()),
        image_paths: [("web".to_owned(), vec!["/srv/data/".to_owned()])].into(),
        ..Facts::default()
    };
    let with = |mounts: &str| job("web", &format!("volumes: [{mounts}]"), &[]);
    for (old, new, expected) in [
        ("", "'a:/srv/data'", Some(volume.as_str())),
        ("", "'./a:/srv/data'", Some(volume.as_str())),
        ("", "'a:/srv'", Some(volume.as_str())),
        ("", "'a:/srv/database', './a.conf:/srv/data/a.conf'", None),
        ("'a:/srv/data'", "'a:/srv/data', 'b:/b'", None),
        ("'a:/srv/data'", "", Some("app_a")),
        // The other service still mounts this directory.
        ("'./db:/srv/data'", "", Some("/srv/app/db")),
        ("'./db:/other'", "", None),
    ] {
        let (before, after) = (with(old), with(new));
        assert_eq!(crate::data::remounted(&before, &after).len(), 1);
        let found = risks(&before, &after, &facts);
        let found: Vec<_> = found.iter().map(|it| (it.kind, it.subject.as_str())).collect();
        let expected = expected.map(|it| (Kind::DetachesData, it));
        assert_eq!(found, Vec::from_iter(expected), "{old} to {new}");
    }
    facts.volumes = Some([].into());
    assert_eq!(risks(&with(""), &with("'a:/srv/data'"), &facts), []);
}

#[test]
fn only_versions_of_one_repository_have_an_order() {
    assert!(is_downgrade("pg:17-alpine@sha256:1", "docker.io/library/pg:16.4"));
    for (from, to) in
        [("a:16.4", "a:16"), ("a:2", "b:1"), ("a:9f3c", "a:1b2d"), ("a:2021.1", "a:1.2")]
    {
        assert!(!is_downgrade(from, to), "{from} to {to}");
    }
}

#[test]
fn an_older_definition_gets_todays_domain_under_its_own_name() {
    let mut old = definition("web", "", &["a.test"]);
    keep_definition(&definition("site", "", &["b.test"]), &mut old);
    assert_eq!(old.domains, ["web:3000=b.test"]);
}

fn any_job() -> impl Strategy<Value = Job> {
    use proptest::sample::{select, subsequence};
    let keys = vec![
        "x-stead-login: true",
        "labels: [ingress.private=true]",
        "volumes: ['a:/a', /b]",
        "healthcheck: {test: date}",
        "pid: host",
    ];
    let network = vec![
        "init: true",
        "network_mode: host",
        "ports: ['127.0.0.1:81:81']",
        "ports: ['82:81']",
        "ports: [{target: 81, x-stead-public: true}]",
    ];
    let hosts = subsequence(vec!["a.test", "b.test/app"], 0..=2);
    (select(vec!["web", "site"]), select(network), subsequence(keys, 0..=5), hosts).prop_map(
        |(name, network, keys, hosts)| {
            job(name, &format!("{network}, {}", keys.join(", ")), &hosts)
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn a_scaled_job_has_no_risk_and_keeps_its_access(old in any_job(), count in 0..3_i64) {
        let mut new = old.clone();
        keep(&old, &mut new);
        prop_assert_eq!(&new, &old);
        for group in &mut new.task_groups {
            group.count = count;
        }
        prop_assert_eq!(risks(&old, &new, &Facts::default()), []);
        prop_assert_eq!(risks(&new, &old, &Facts::default()), []);
    }

    #[test]
    fn an_undo_opens_nothing_and_returns_each_restriction(today in any_job(), then in any_job()) {
        let mut undone = then.clone();
        keep(&narrowed(&today, &then), &mut undone);
        prop_assert!(!kinds(&today, &undone, &Facts::default()).contains(&Kind::Opens));
        let has = |job: &Job, tag: &str| {
            job.task_groups.iter().flat_map(stead_model::TaskGroup::all_services).any(|it| it.tags.iter().any(|it| it == tag))
        };
        for tag in ["ingress.login=true", "ingress.private=true"] {
            let is_served = !Options::of_job(&today).domains.is_empty();
            prop_assert_eq!(has(&undone, tag), has(&today, tag) || (is_served && has(&then, tag)));
        }
    }

    #[test]
    fn kept_access_opens_nothing_and_serves_todays_domains(today in any_job(), mut old in any_job()) {
        keep(&today, &mut old);
        prop_assert!(!kinds(&today, &old, &Facts::default()).contains(&Kind::Opens));
        let hosts = |job| Options::of_job(job).domains.into_iter().map(|it| it.host);
        prop_assert!(hosts(&old).eq(hosts(&today)));
        for group in &old.task_groups {
            for block in group.all_services().filter(|it| !it.port_label.is_empty()) {
                prop_assert!(crate::ports::of(group).any(|it| it.label == block.port_label));
            }
        }
    }
}

#[test]
fn clients_reach_a_service_through_a_domain_a_port_a_tunnel_or_a_shared_network() {
    for (keys, hosts, expected) in [
        ("", &[][..], None),
        ("", &["a.example.com"], Some(Entrance::Ingress)),
        ("ports: ['127.0.0.1:81:3000']", &[], Some(Entrance::Direct)),
        ("ports: ['81:80']", &["a.example.com"], Some(Entrance::Direct)),
        ("network_mode: host", &[], Some(Entrance::Direct)),
        ("network_mode: none", &[], None),
        ("image: cloudflare/cloudflared", &[], Some(Entrance::Direct)),
        ("cap_add: [NET_ADMIN]", &[], Some(Entrance::Direct)),
    ] {
        let job = job("web", keys, hosts);
        let found = entrances(&job, [&job].into_iter());
        assert_eq!((found.get("web").copied(), found.get("db")), (expected, None), "{keys}");
    }
    let own = job("web", "", &[]);
    let mut neighbour = Job { id: "other".into(), ..own.clone() };
    assert!(entrances(&own, [&own, &neighbour].into_iter()).is_empty());
    neighbour.task_groups[0].meta.insert(job_meta::NETWORKS_META.into(), "app_default".into());
    assert_eq!(entrances(&own, [&own, &neighbour].into_iter())["db"], Entrance::Direct);
}

#[test]
fn a_port_that_passes_to_a_proxy_is_no_new_restriction() {
    let (old, mut new) = (job("web", "ports: ['80:80']", &[]), job("web", "", &[]));
    assert!(has_new_checks(&old, &new));
    new.task_groups.extend(job("proxy", "ports: ['80:80']", &[]).group("proxy").cloned());
    assert!(!has_new_checks(&old, &new));
}

#[test]
fn a_domain_returns_to_the_port_of_older_code_only() {
    for (keys, expected) in [("image: 'app:3'", "web:3000=a.test"), ("", "web:8080=a.test")] {
        let mut old = definition("web", "", &["a.test"]);
        let today = Definition {
            domains: vec!["web:8080=a.test".to_owned()],
            ..definition("web", keys, &[])
        };
        keep_definition(&today, &mut old);
        assert_eq!(old.domains, [expected]);
    }
}
