use std::sync::Arc;

use serde_json::json;

use super::*;
use crate::{TaskEvent, Timestamp};

fn job(version: u64) -> Arc<Job> {
    let tasks = ["vpn", "vpn_ui"].map(|name| json!({ "Name": name, "Driver": "docker" }));
    let policy = json!({ "Attempts": 0, "Unlimited": false });
    let job = json!({
        "ID": "p", "Type": "service", "Version": version,
        "Meta": { project::PROJECT_META: "p", CREATE_META: "1" },
        "TaskGroups": [{ "Name": "vpn", "Count": 1, "ReschedulePolicy": policy, "Tasks": tasks }],
    });
    Arc::new(serde_json::from_value(job).unwrap())
}

fn alloc(version: u64, hold: &str) -> Allocation {
    let states = json!({ "vpn": { "Paused": hold } });
    let alloc =
        json!({ "JobID": "p", "Name": "p.vpn[0]", "TaskGroup": "vpn", "TaskStates": states });
    serde_json::from_value::<Allocation>(alloc).unwrap().attached(job(version))
}

#[test]
fn replacement_inherits_a_stop_and_is_created_only_once() {
    for (version, last, expected) in [
        (0, None, None),
        (1, None, Some(Hold::Created)),
        (1, Some(alloc(0, "")), Some(Hold::Created)),
        (1, Some(alloc(1, "")), None),
        (2, Some(alloc(1, "stopped")), Some(Hold::Stopped)),
        (2, Some(alloc(1, "removed")), Some(Hold::Removed)),
        (2, Some(alloc(1, "paused")), None),
    ] {
        let states = initial_states(&job(version), "vpn", "p.vpn[0]", last.iter());
        assert_eq!(states.get("vpn").and_then(Hold::of), expected, "{version} {last:?}");
    }
}

#[test]
fn record_outlives_any_number_of_events() {
    let mut state = TaskState::default();
    Record::edit(&mut state, Timestamp(1), |record| record.exit_code = Some(3));
    for _ in 0..3 * TaskState::KEPT_EVENTS {
        push_event(&mut state, TaskEvent::default());
    }
    assert_eq!(Record::of(&state).exit_code, Some(3));
    assert_eq!(state.events.len(), TaskState::KEPT_EVENTS + 1);
}

#[test]
fn group_service_belongs_to_the_task_with_the_longest_matching_name() {
    let alloc = alloc(0, "");
    let owners = ["p-vpn-81", "p-vpn-ui", "p-vpn-ui-81", "p-vpnx"]
        .map(|service| provider(&alloc, service).map_or("", |task| task.name.as_str()));
    assert_eq!(owners, ["vpn", "vpn_ui", "vpn_ui", ""]);
}
