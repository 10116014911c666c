//! Fuzzes job decoding and filter parsing. A decoded job must survive a JSON round trip, and an
//! admitted job must have an empty diff against itself. The shared JSON reader must agree with
//! `serde_json`.

use serde_json::{Value, json};
use stead_api::admission::{AdmissionContext, admit};
use stead_api::filter::{FieldType, Filter};
use stead_api::job::Job;
use stead_api::{decode, diff};
use stead_model::Allocation;

fn filter(text: &str) {
    let Ok(filter) = Filter::parse(text) else { return };
    let object = json!({ "ID": "a", "Meta": { "a": "b" }, "Tasks": [{ "Name": "t", "Count": 1 }] });
    for schema in [FieldType::Noun, FieldType::Free] {
        drop(filter.matches(&object, &schema));
    }
}

fn reparsed(job: &Job) -> Job {
    Job::decode(serde_json::to_value(job).unwrap()).unwrap().0
}

pub(crate) fn run(body: &[u8]) {
    if let Ok(text) = std::str::from_utf8(body) {
        filter(text);
    }
    let expected = serde_json::from_slice::<Value>(body).ok();
    assert_eq!(stead_sys::json::from_slice::<Value>(body).ok(), expected);
    let Ok(value) = decode::from_slice::<Value>(body) else { return };
    // Jobs are sent both bare and as the `Job` field of a registration.
    let value = value.get("Job").cloned().unwrap_or(value);
    let Ok((job, dropped)) = Job::decode(value) else { return };
    // The first round trip drops server-only fields, so compare the second.
    let once = reparsed(&job);
    assert_eq!(reparsed(&once), once);
    let Ok((job, _)) = admit(job, &dropped, &AdmissionContext::default()) else { return };
    assert_eq!(diff::between(Some(&job), Some(&job)).kind, diff::DiffType::None);
    drop(diff::between(None, Some(&job)));
    for group in &job.task_groups {
        drop(group.host_port_labels());
        let (task_group, job) = (group.name.clone(), Some(job.clone().into()));
        let alloc = Allocation { task_group, job, ..Allocation::default() };
        drop(stead_connect::plan::Plan::of(&alloc, &str::to_owned));
        for task in &group.tasks {
            let config = task.config.clone().unwrap_or_default();
            for driver in ["docker", "podman", "containerd-driver", "java", "qemu"] {
                drop(stead_driver::static_config_error(driver, &config));
            }
        }
    }
}
