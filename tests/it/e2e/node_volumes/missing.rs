//! Tasks wait for a disk that is not mounted, and for a directory that has disappeared.

use std::fs;
use std::path::Path;
use std::process::Command;

use stead_testkit::lab::{Agent, eventually, id, succeed};
use stead_testkit::require_root;

use super::{
    Unmount, agent_with, assert_has, entries, events, finish, mounting, requesting, run, submit,
    task, volumes_dir,
};

const HOST_PATHS: &str = "plugin \"docker\" {\nconfig {\nvolumes {\nenabled = true\n}\n}\n}\n";

fn binding(source: &Path, script: &str) -> String {
    task("t", &format!("volumes = [\"{}:/data\"]", source.display()), "", script)
}

/// Mounts the directory `disk`, which keeps its files while it is not mounted.
fn attach(disk: &Path, point: &Path) -> Unmount {
    succeed(Command::new("mkdir").arg("-p").args([disk, point]));
    succeed(Command::new("mount").arg("--bind").args([disk, point]));
    Unmount(point.to_owned())
}

/// Waits until the job waits for its data, and returns its events.
fn waiting(agent: &Agent, job: &str) -> String {
    eventually(&format!("{job} waits"), || {
        agent.allocs(job).iter().map(events).find(|it| it.contains("Waiting for the task's data"))
    })
}

#[test]
fn every_kind_of_mount_waits_for_its_disk() {
    if !require_root() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let (disk, outer) = (dir.path().join("disk"), dir.path().join("outer"));
    let point = outer.join("point");
    let mounted = attach(&disk, &point);
    fs::create_dir(point.join("sub")).unwrap();
    let volume = format!("host_volume \"sub\" {{\npath = \"{}/sub\"\n}}", point.display());
    let mut agent = agent_with(&format!("{HOST_PATHS}client {{\n{volume}\n}}"));
    run(&agent, &binding(&outer, "echo kept >/data/point/sub/file")).unwrap();

    agent.terminate();
    drop(mounted);
    agent.launch();
    let jobs = [
        ("volume", requesting("sub", "cat /data/file")),
        ("bind", binding(&point.join("sub"), "cat /data/file")),
        ("nested", binding(&outer, "cat /data/point/sub/file")),
    ];
    for (job, group) in &jobs {
        submit(&agent, job, group);
        assert_has(&waiting(&agent, job), &format!("{} is not mounted", point.display()));
    }
    assert_eq!(entries(&point), [""; 0]);
    let mounted = attach(&disk, &point);
    for (job, _) in jobs {
        assert_eq!(finish(&agent, job).unwrap(), "kept\n");
    }

    drop(mounted);
    submit(&agent, "accepted", &binding(&point, "ls -A /data"));
    let marker = point.join(".stead-no-disk");
    assert_has(&waiting(&agent, "accepted"), marker.to_str().unwrap());
    fs::write(marker, "").unwrap();
    assert_eq!(finish(&agent, "accepted").unwrap(), "");

    let mounted = attach(&disk, &volumes_dir(&agent));
    run(&agent, &mounting("named", "/data", "", "echo kept >/data/file")).unwrap();
    let named = super::volume(&agent, "named", "ready");
    drop(mounted);
    eventually("the deletion is refused for the disk", || {
        named.delete(&agent, "").contains("is not mounted").then_some(())
    });
    submit(&agent, "named", &mounting("named", "/data", "", "cat /data/file"));
    waiting(&agent, "named");
    let _mounted = attach(&disk, &volumes_dir(&agent));
    assert_eq!(finish(&agent, "named").unwrap(), "kept\n");
}

#[test]
fn a_renamed_directory_is_created_again_only_after_a_purge() {
    if !require_root() {
        return;
    }
    let agent = agent_with(HOST_PATHS);
    let (project, renamed) = (agent.dir().join("project"), agent.dir().join("renamed"));
    let data = project.join("data");
    submit(
        &agent,
        "app",
        &binding(&data, "cat /data/file || { echo kept >/data/file; sleep 999; }"),
    );
    let alloc = id(&agent.await_alloc("app", "running"));
    eventually("the task has written", || data.join("file").exists().then_some(()));
    fs::rename(&project, &renamed).unwrap();
    agent.ok(&["alloc", "restart", &alloc]);
    assert_has(&waiting(&agent, "app"), "project/data no longer exists");
    assert!(!project.exists());
    std::os::unix::fs::symlink("disk/project", &project).unwrap();
    agent.watch("/v1/job/app/allocations", "the hint is about the symlink", |allocs| {
        allocs.to_string().contains("does not exist; hint: mount its disk").then_some(())
    });
    fs::remove_file(&project).unwrap();
    fs::rename(&renamed, &project).unwrap();
    assert_eq!(finish(&agent, "app").unwrap(), "kept\n");

    fs::remove_dir_all(&project).unwrap();
    submit(&agent, "app", &binding(&data, "true"));
    eventually("the directory is created", || data.exists().then_some(()));
}
