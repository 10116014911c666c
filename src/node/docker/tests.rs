//! Tests of the pure parts. `tests/it/docker_api` runs the real `docker` CLI.

use std::sync::Arc;

use http::Method;
use proptest::prelude::*;
use serde_json::Value;
use stead_model::Timestamp;

use crate::error::ApiError;
use crate::events::Subscription;
use crate::query::Query;
use crate::route::{self, Route};
use crate::types::{Action, Container, Event, Health, Listed, LogLine, Port, Spec, State};
use crate::{containers, logs};

fn container(id: &str, name: &str, created: i64, state: State) -> Container {
    let spec = Spec {
        id: id.to_owned(),
        name: name.to_owned(),
        created: Timestamp(created),
        hostname: format!("{name}.lan"),
        labels: [("app".to_owned(), name.to_owned()), ("all".to_owned(), "1".to_owned())].into(),
        ports: vec![Port { number: 80, protocol: "tcp".to_owned(), published: None }],
        ..Spec::default()
    };
    Container { spec: Arc::new(spec), state, ..Container::default() }
}

fn three() -> [Listed; 3] {
    [
        container("aa1", "web", 1, State::Running),
        container("aa2", "db", 2, State::Restarting),
        container("bb1", "web-old", 3, State::Exited),
    ]
    .map(|container| Listed { container, networks: Vec::new() })
}

fn strings(items: &[Value], field: &str) -> String {
    items.iter().map(|item| item[field].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

#[test]
fn routes_ignore_the_version_prefix() {
    for (path, expected) in [
        ("/_ping", Ok(Route::Ping)),
        ("/v1.24/containers/json", Ok(Route::Containers)),
        ("/v1.52/containers//web/json", Ok(Route::Container("web".to_owned()))),
        ("/images/ghcr.io%2Fa/b:1/json", Ok(Route::Image("ghcr.io/a/b:1".to_owned()))),
        ("/volumes", Ok(Route::Volumes)),
        ("/containers/web/archive", Err(ApiError::Withheld)),
        ("/containers/web/attach/ws", Err(ApiError::Withheld)),
        ("/v1.47/services", Err(ApiError::NoSwarm)),
        ("/v1.47", Err(ApiError::NoRoute)),
    ] {
        assert_eq!(route::parse(&Method::GET, path), expected, "{path}");
    }
}

#[test]
fn lists_are_filtered() {
    for (query, expected) in [
        ("", "aa2 aa1"),
        ("all=1", "bb1 aa2 aa1"),
        ("limit=1", "bb1"),
        (r#"filters={"status":["exited"]}"#, "bb1"),
        (r#"all=true&filters={"name":{"^/web$":true}}"#, "aa1"),
        (r#"all=1&filters={"name":["web","("]}"#, "bb1 aa1"),
        (r#"filters={"label":["all","app=db"]}"#, "aa2"),
        (r#"all=1&filters={"since":["web"],"expose":["79-81"]}"#, "bb1 aa2"),
        (r#"filters={"publish":["80"]}"#, ""),
    ] {
        let list = containers::list(&three(), &Query::parse(query), 0).unwrap();
        assert_eq!(strings(list.as_array().unwrap(), "Id"), expected, "{query}");
    }
    let unknown = containers::list(&[], &Query::parse(r#"filters={"x":["y"]}"#), 0);
    assert_eq!(unknown.unwrap_err().to_string(), "invalid filter 'x'");
}

#[test]
fn containers_are_found_by_name_prefix_or_hostname() {
    let all = three();
    let id = |name| containers::find(&all, name).map(|found| found.spec.id.as_str()).ok();
    let found = ["/web", "b", "web.lan", "aa", ""].map(id);
    assert_eq!(found, [Some("aa1"), Some("bb1"), Some("aa1"), None, None]);
}

#[test]
fn log_frames_have_a_header_and_a_fixed_width_time() {
    let line = LogLine { is_stderr: true, time: Timestamp(1_500_000_000), data: b"a\n".to_vec() };
    let lines = [line];
    assert_eq!(logs::frames(&lines, false), b"\x02\0\0\0\0\0\0\x02a\n");
    assert_eq!(
        logs::frames(&lines, true),
        b"\x02\0\0\0\0\0\0\x211970-01-01T00:00:01.500000000Z a\n"
    );
    let query = logs::parse(&Query::parse("stdout=1&since=1.5&until=0&tail=all")).unwrap();
    assert_eq!(
        (query.since, query.until, query.tail),
        (Some(Timestamp(1_500_000_000)), None, None)
    );
    logs::parse(&Query::parse("stdout=1&since=soon")).unwrap_err();
}

#[test]
fn each_event_is_reported_once() {
    let event = |time, action| Event { time: Timestamp(time), action };
    let mut web = container("aa1", "web", 1, State::Running);
    web.events = vec![event(1, Action::Start)];
    let mut live = Subscription::parse(&Query::parse("")).unwrap();
    let mut update = |all: &[&Container]| {
        let all = all.iter().copied().cloned().collect();
        strings(&live.update(all, Timestamp(9)), "Action")
    };
    assert_eq!(update(&[&web]), "");
    web.events.extend([event(2, Action::Die(3)), event(3, Action::Start)]);
    web.health = Some(Health::Healthy);
    assert_eq!(update(&[&web]), "die start health_status: healthy");
    assert_eq!(update(&[&web]), "");
    assert_eq!(update(&[]), "die stop destroy");
    let events = vec![event(5, Action::Start), event(4, Action::Die(0))];
    assert_eq!(update(&[&Container { events, health: None, ..web.clone() }]), "start die");

    let query = Query::parse(r#"since=0.000000002&filters={"event":["start"]}"#);
    let past = Subscription::parse(&query).unwrap().update(vec![web], Timestamp(9));
    assert_eq!((past.len(), &past[0]["timeNano"]), (1, &Value::from(3)));
}

proptest! {
    #[test]
    fn every_write_is_refused(method in "POST|PUT|DELETE|PATCH", path in "(/[a-z_0-9.]{0,10}){0,4}") {
        prop_assert_eq!(route::parse(&method.parse().unwrap(), &path), Err(ApiError::ReadOnly));
    }

    #[test]
    fn unix_times_keep_their_nanoseconds(nanos in 1..i64::MAX) {
        let text = format!("since={}.{:09}", nanos / 1_000_000_000, nanos % 1_000_000_000);
        prop_assert_eq!(Query::parse(&text).time("since"), Ok(Some(Timestamp(nanos))));
    }
}
