use serde_json::{Value, json};
use stead_model::Job;

use crate::of_instance;

/// Describes the mounts of the second instance of a task with these fields.
fn describe(task: &Value, volumes: &Value) -> Vec<String> {
    let mut task = task.clone();
    task["Name"] = json!("t");
    let job: Job = serde_json::from_value(json!({
        "ID": "app", "Name": "app", "Meta": {"root": "/srv", "stead_image_volumes": "discard"},
        "TaskGroups": [{"Name": "g", "Volumes": volumes, "Tasks": [task]}],
    }))
    .unwrap();
    let mounts = of_instance(&job, &job.task_groups[0], 1).into_iter();
    let access = |writes| if writes { "rw" } else { "ro" };
    mounts
        .map(|it| format!("{:?} {}:{}:{}", it.kind, it.name, it.target, access(it.writes)))
        .collect()
}

#[test]
fn each_spelling_of_a_source_has_one_kind() {
    for (entries, expected) in [
        ("/srv/a:/a:ro /srv/a:/b", "Path /srv/a:/a:ro, Path /srv/a:/b:rw"),
        ("db-${NOMAD_ALLOC_INDEX}:/db", "Named(Local) db-1:/db:rw"),
        ("${NOMAD_META_root}/${NOMAD_JOB_NAME}:/d", "Path /srv/app:/d:rw"),
        ("${NOMAD_META_root}:/d", "Path /srv:/d:rw"),
        ("${meta.disk}/app:/d", "Variable ${meta.disk}/app:/d:rw"),
        ("/run/${meta.name}:/d ${NOMAD_TASK_DIR}/x:/x /srv/${NOMAD_ALLOC_ID}:/y local/z:/z", ""),
        ("./uploads:/up", "Anonymous /up of app.t:/up:rw"),
        ("/run/x.sock:/s /var/log:/l", "System /run/x.sock:/s:rw, System /var/log:/l:rw"),
        ("/run/media/usb/db:/d", "Path /run/media/usb/db:/d:rw"),
    ] {
        let volumes: Vec<&str> = entries.split(' ').collect();
        let config = json!({"volume_driver": "local", "volumes": volumes});
        let found = describe(&json!({"Driver": "docker", "Config": config}), &json!({}));
        assert_eq!(found.join(", "), expected, "{entries}");
    }
}

#[test]
fn a_task_without_isolation_writes_its_volumes_and_unknown_files() {
    let volumes = json!({"v": {"Name": "v", "Type": "host", "Source": "db", "PerAlloc": true}});
    let found = describe(&json!({"Driver": "raw_exec"}), &volumes);
    assert_eq!(found, ["Block db[1]::rw", "Unknown the files of app.t::rw"]);
}
