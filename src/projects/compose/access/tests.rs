use super::*;
use crate::record::MAIN_FILE;

const AUTH: &str = "traefik.http.middlewares.auth.basicauth.users";
const LIST: &str = "traefik.http.routers.a.middlewares";

fn project(services: &str) -> Project {
    let mut definition = Definition::default();
    definition.files.0.insert(MAIN_FILE.to_owned(), format!("services: {{{services}}}"));
    crate::stored::load("app", &definition).unwrap().project
}

fn web(keys: &str) -> Project {
    project(&format!("web: {{image: a, {keys}}}"))
}

fn routed(more: &str) -> Project {
    web(&format!("labels: {{traefik.http.routers.a.rule: 'Host(`a.test`)', {more}}}"))
}

fn domain(service: &str) -> [String; 1] {
    [format!("{service}=a.test")]
}

fn rule(access: &Access, service: &str, key: &str) -> String {
    access.named(service).unwrap().rules.get(key).cloned().unwrap_or_default()
}

fn switched(project: &Project, mut access: Access, is_on: bool) -> Access {
    assert!(access.switch(project, &Login { service: Some("web".into()), is_on }));
    access
}

#[test]
fn the_switch_outlasts_edits_until_the_file_decides_anew() {
    let (plain, domains) = (web(""), domain("web"));
    let on = switched(&plain, Access::of(&plain, &domains), true);
    let edited = on.follow(&web("init: true"), &domains);
    assert_eq!(rule(&edited, "web", LOGIN_KEY), "true");
    assert!(!is_on_in(&edited.follow(&web("x-stead-login: false"), &domains).sites[0].rules));
    assert!(switched(&plain, edited, false).is_plain());
}

#[test]
fn the_switch_returns_to_the_policies_of_the_file() {
    for (keys, key) in
        [("x-stead-login: family", LOGIN_KEY), ("labels: [ingress.login=family]", LOGIN_LABEL)]
    {
        let named = web(keys);
        let off = switched(&named, Access::of(&named, &domain("web")), false);
        assert!(!is_on_in(&off.sites[0].rules) && off.notes().len() == 1);
        assert_eq!(rule(&switched(&named, off, true), "web", key), "family");
    }
}

#[test]
fn a_login_follows_a_renamed_service_and_a_domain_that_is_added_again() {
    let before = Access::of(&web("x-stead-login: family"), &domain("web"));
    let (renamed, other) = (project("app: {image: a}"), project("app: {image: b}"));
    let mut definition = Definition { domains: domain("web").into(), ..Definition::default() };
    before.follow_renames(&other, &mut definition);
    assert_eq!(definition.domains, domain("web"));
    before.follow_renames(&renamed, &mut definition);
    assert_eq!(definition.domains, domain("app"));
    assert_eq!(rule(&before.follow(&renamed, &definition.domains), "app", LOGIN_KEY), "family");

    let without = before.follow(&other, &[]);
    assert_eq!(rule(&without, "app", LOGIN_KEY), "");
    assert_eq!(rule(&without.follow(&other, &domain("app")), "app", LOGIN_KEY), "family");
}

#[test]
fn going_back_keeps_a_password_also_through_later_edits() {
    let with =
        |password: &str, more: &str| routed(&format!("{LIST}: auth, {AUTH}: '{password}', {more}"));
    let (old, new) = ("a:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=", "a:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=");
    let then = Access::of(&with(old, ""), &[]);
    let back = Access::of(&with(new, ""), &[]).returning(&with(old, ""), &[], Some(&then));
    let mut edited = with(old, "traefik.http.routers.a.priority: '5'");
    let later = back.follow(&edited, &[]);
    later.apply(&mut edited);
    assert_eq!(edited.services[0].labels[AUTH].as_str(), new);
    assert_eq!(rule(&later, "web", "traefik.http.routers.a.priority"), "5");
}

#[test]
fn only_an_undo_brings_back_a_restriction() {
    let list = "traefik.http.middlewares.lan.ipallowlist.sourcerange";
    for (then, today, key) in [
        ("ingress.private: 'true'".to_owned(), String::new(), "ingress.private"),
        ("ingress.login: family".into(), "ingress.login: 'true'".into(), LOGIN_LABEL),
        ("ingress.login: stead-admin".into(), "ingress.login: family".into(), LOGIN_LABEL),
        (format!("{LIST}: sso@file"), String::new(), LIST),
        (format!("{LIST}: lan, {list}: 10.0.0.0/8"), String::new(), list),
        (
            format!("{LIST}: lan, {list}: 10.0.0.0/24"),
            format!("{LIST}: lan, {list}: 10.0.0.0/8"),
            list,
        ),
    ] {
        let [(narrow, closed), (wide, open)] =
            [&then, &today].map(|it| (routed(it), Access::of(&routed(it), &[])));
        let after = |today: &Access, old, then| rule(&today.returning(old, &[], then), "web", key);
        assert_eq!(after(&open, &narrow, Some(&closed)), rule(&closed, "web", key), "{then}");
        assert_eq!(after(&open, &narrow, None), rule(&open, "web", key), "{then}");
        assert_eq!(after(&closed, &wide, Some(&open)), rule(&closed, "web", key), "{then}");
    }
}

#[test]
fn a_port_returns_no_wider_than_it_is_today() {
    let mut old = web("ports: [{target: 81, published: '81', x-stead-public: true}]");
    let today = Access::of(&web("ports: ['127.0.0.1:82:81']"), &[]);
    today.returning(&old, &[], None).follow(&old, &[]).apply(&mut old);
    let port = &old.services[0].ports[0];
    assert!(port.extensions.is_empty() && port.host_ip.is_some_and(|it| it.is_loopback()));
}

#[test]
fn the_default_login_covers_later_services() {
    let mut access = Access::of(&web(""), &[]);
    assert!(access.switch(&web(""), &Login { service: None, is_on: true }));
    let more = project("web: {image: a}, api: {image: b}, www: {image: c, x-stead-login: false}");
    let access = access.follow(&more, &[]);
    assert_eq!(
        ["web", "api", "www"].map(|it| rule(&access, it, LOGIN_KEY)),
        ["true", "true", "false"]
    );
}

fn resubmitted(mut access: Access, project: &Project) -> Access {
    access.resubmit(project);
    access.follow(project, &[])
}

#[test]
fn a_revert_in_the_source_is_an_edit() {
    let api = "traefik.http.routers.api.rule";
    let old = routed(&format!("{LIST}: auth, {AUTH}: 'a:old'"));
    let new = routed(&format!("{LIST}: auth, {AUTH}: 'a:new', {api}: 'Host(`api.test`)'"));
    let back = Access::of(&new, &[]).returning(&old, &[], Some(&Access::of(&old, &[])));
    let back = back.follow(&old, &[]);
    assert!(back.notes()[0].contains(api));
    assert_eq!(rule(&resubmitted(back.clone(), &new), "web", api), "Host(`api.test`)");
    let reverted = resubmitted(back, &old);
    assert_eq!([api, AUTH].map(|it| rule(&reverted, "web", it)), ["", "a:old"]);
}

#[test]
fn restored_files_add_a_login_and_remove_none() {
    let (open, closed) = (web(""), web("x-stead-login: true"));
    for (today, old) in [(&open, &closed), (&closed, &open)] {
        let restored = Access::of(today, &[]).returning(old, &[], None);
        assert_eq!(rule(&resubmitted(restored, old), "web", LOGIN_KEY), "true");
    }
}

#[test]
fn a_domain_does_not_follow_to_a_service_with_other_data() {
    let before = Access::of(&web("volumes: ['/srv/site:/www']"), &domain("web"));
    for (path, service) in [("site", "app"), ("taxes", "web")] {
        let mut definition = Definition { domains: domain("web").into(), ..Definition::default() };
        let new = project(&format!("app: {{image: a, volumes: ['/srv/{path}:/www']}}"));
        before.follow_renames(&new, &mut definition);
        assert_eq!(definition.domains, domain(service));
    }
}

#[test]
fn a_stored_file_that_is_saved_again_only_restricts() {
    let users = |list: &str| routed(&format!("{LIST}: auth, {AUTH}: '{list}'"));
    for (today, old, is_undo, key, expected) in [
        (users("a:1,b:2"), users("a:1"), true, AUTH, "a:1"),
        (users("a:2"), users("a:1"), true, AUTH, "a:2"),
        (web(""), web("x-stead-login: true"), false, LOGIN_KEY, "true"),
        (web("x-stead-login: true"), web(""), true, LOGIN_KEY, "true"),
    ] {
        let then = is_undo.then(|| Access::of(&old, &[]));
        let mut back = Access::of(&today, &[]).returning(&old, &[], then.as_ref());
        back.resubmit_stored(&old);
        assert_eq!(rule(&back.follow(&old, &[]), "web", key), expected);
    }
}
