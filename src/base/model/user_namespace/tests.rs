//! Tests of the decision, the modes and the report.

use serde_json::{Value, json};

use super::*;
use crate::{TaskEvent, TaskState};

/// Decides for the first of the containers `0`, `1` and so on.
fn decision(setting: &str, configs: &[Value]) -> Decision {
    let task = |(at, config): (usize, &Value)| json!({"Name": at.to_string(), "Driver": "docker", "Config": config});
    let tasks: Vec<Value> = configs.iter().enumerate().map(task).collect();
    let job = json!({"Meta": {META: setting}, "TaskGroups": [{"Tasks": tasks}]});
    let job: Job = serde_json::from_value(job).unwrap();
    decide(&job, &job.task_groups[0], &job.task_groups[0].tasks[0])
}

#[test]
fn a_task_that_needs_the_hosts_users_is_exempt() {
    for (config, expected) in [
        (json!({"privileged": true}), Exemption::Privileged),
        (json!({"userns_mode": "host"}), Exemption::OptedOut),
        (json!({"device_cgroup_rules": ["c 188:* rmw"]}), Exemption::DeviceRules),
        (json!({"network_mode": "host"}), Exemption::HostNamespace("network")),
        (json!({"cap_add": ["net_admin", "cap_sys_time"]}), Exemption::Capability("SYS_TIME")),
        (json!({"sysctl": [{"net.ipv4.vs.conntrack": "1"}]}), Exemption::Sysctl("net.ipv4.vs.")),
        (json!({"volumes": ["/sys/class:/a:ro"]}), Exemption::SystemPath("/sys")),
        (json!({"volumes": ["/mnt:/a:ro,rslave"]}), Exemption::MountPropagation),
        (json!({"mounts": [{"options": ["rbind", "rslave"]}]}), Exemption::MountPropagation),
    ] {
        assert_eq!(decision("required", &[config]), Decision::Exempt(expected));
    }
    let plain = json!({"cap_add": ["NET_ADMIN"], "volumes": ["/system:/a", "/dev/null:/b"]});
    let joiner = json!({"pid_mode": "service:0", "privileged": true});
    let configs = [plain, joiner];
    assert_eq!(decision("auto", &configs[..1]), Decision::Auto);
    assert_eq!(decision("auto", &configs), Decision::Exempt(Exemption::Peer("1".to_owned())));
}

#[test]
fn a_tasks_own_mode_overrides_the_job() {
    let config = json!({"userns_mode": "keep-id", "network_mode": "host"});
    assert_eq!(decision("off", &[config]), Decision::Required);
    assert_eq!(decision("off", &[json!({"image": "a"})]), Decision::Off);
}

#[test]
fn modes_that_would_change_the_owners_of_files_are_refused() {
    assert_eq!(
        Mode::parse("keep-id:uid=7,gid=8"),
        Ok(Mode::Private { uid: Some(7), gid: Some(8) })
    );
    for text in ["auto:size=65536", "auto:uidmapping=33:33:1", "nomap", "container:db"] {
        assert!(Mode::parse(text).unwrap().is_private(), "{text}");
    }
    for text in ["auto:uidmapping=0:1000:1", "ns:/a", "keep-id:uid=1048576", "auto:uid=1", "x"] {
        assert!(Mode::parse(text).is_err(), "{text}");
    }
}

#[test]
fn the_status_outlives_its_event_but_not_the_next_start() {
    let event = |kind: &str| TaskEvent { kind: kind.to_owned(), ..TaskEvent::default() };
    let (mut state, mut started) = (TaskState::default(), event("Started"));
    Status::Active { first_id: 1 << 30 }.record(&mut started);
    for (start, is_active) in [(started, true), (event("Started"), false)] {
        state.push(start);
        for _ in 0..3 * TaskState::KEPT_EVENTS {
            assert_eq!(Status::is_active(&state), is_active);
            state.push(event("Signaling"));
        }
    }
}
