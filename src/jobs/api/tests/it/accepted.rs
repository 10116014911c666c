//! Jobs that Nomad accepts although they look invalid.

use serde_json::{Value, json};
use stead_api::admission::{AdmissionContext, admit};
use stead_api::job::Job;

fn admitted(group: &Value) -> Result<stead_model::Job, String> {
    let (job, _) = Job::decode(json!({"ID": "j", "Name": "j", "TaskGroups": [group]})).unwrap();
    let admitted = admit(job, &[], &AdmissionContext::default());
    admitted.map(|(job, _)| job).map_err(|error| error.to_string())
}

fn task(name: &str) -> Value {
    json!({"Name": name, "Driver": "exec", "Config": {"command": "x"}})
}

#[test]
fn only_a_groups_restart_attempts_must_fit_in_the_interval() {
    let policy = json!({
        "Attempts": 10, "Interval": 60_000_000_000_i64, "Delay": 10_000_000_000_i64, "Mode": "fail",
    });
    let mut group = json!({"Name": "g", "Tasks": [task("t")]});
    group["Tasks"][0]["RestartPolicy"] = policy.clone();
    assert_eq!(admitted(&group).unwrap().task_groups[0].tasks[0].restart_policy.attempts, 10);
    group["RestartPolicy"] = policy;
    assert!(admitted(&group).unwrap_err().contains("can't restart the TaskGroup 10 times"));
}

#[test]
fn native_connect_service_belongs_to_the_only_task() {
    let service = json!({"Name": "s", "PortLabel": "80", "Connect": {"Native": true}});
    let mut group = json!({"Name": "g", "Services": [service], "Tasks": [task("t")]});
    let job = admitted(&group).unwrap();
    assert_eq!(job.task_groups[0].services[0].task_name, "t");
    assert_eq!(job.task_groups[0].tasks[0].kind, "connect-native:s");
    group["Tasks"] = json!([task("t"), task("u")]);
    assert!(admitted(&group).unwrap_err().contains("requires setting the task"));
}
