//! Bind mounts that follow changes on the host: `rslave` propagation and a mounted `/dev`.

use std::fs;
use std::os::unix::fs::symlink;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::json;
use stead_driver::{Settings, TaskHandle};

use super::container::{context, shell};
use super::exec_session::{collect, request};
use super::support::{Fixture, may_run, until, within};

/// A host directory with shared mount propagation.
struct SharedMount(std::path::PathBuf);

impl SharedMount {
    fn new(path: std::path::PathBuf) -> Self {
        fs::create_dir_all(path.join("disk")).unwrap();
        let shared = Self(path);
        let (here, none) = (shared.0.as_path(), None::<&str>);
        mount(Some(here), here, none, MsFlags::MS_BIND, none).unwrap();
        mount(none, here, none, MsFlags::MS_SHARED, none).unwrap();
        shared
    }

    /// Simulates mounting a removable disk.
    fn plug_in(&self) {
        let (disk, none) = (self.0.join("disk"), None::<&str>);
        mount(Some("tmpfs"), &disk, Some("tmpfs"), MsFlags::empty(), none).unwrap();
        fs::write(disk.join("photo"), "cat").unwrap();
    }
}

impl Drop for SharedMount {
    fn drop(&mut self) {
        for path in [self.0.join("disk"), self.0.clone()] {
            // The disk may not be mounted.
            umount2(&path, MntFlags::MNT_DETACH).unwrap_or_default();
        }
    }
}

#[tokio::test]
async fn rslave_volume_receives_later_host_mounts() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::with("c-follow", Settings { volumes: true, ..Settings::default() });
    let media = SharedMount::new(fixture.path("media"));
    let mut config = shell(
        "echo ready; until [ -e /follows/disk/photo ]; do sleep 0.05; done; \
         cat /follows/disk/photo; ls /alone/disk",
    );
    let path = media.0.display();
    config["volumes"] = json!([format!("{path}:/follows:rslave"), format!("{path}:/alone")]);
    let task = fixture.start("docker", config, context(&fixture)).await;
    until("the container to start", || fixture.log("stdout").contains("ready")).await;
    media.plug_in();
    assert_eq!(within(task.wait()).await.exit_code, 0);
    assert_eq!(fixture.log("stdout"), "ready\ncat");
    within(task.destroy()).await.unwrap();
    drop(media);
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn shim_keeps_no_copy_of_the_hosts_mount_table() {
    if !may_run() || stead_sys::user_namespace::is_active() {
        return;
    }
    let fixture = Fixture::new("m-small");
    let task = fixture.start("docker", shell("exec sleep 1000"), context(&fixture)).await;
    let pid = task.process().unwrap().pid;
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let shim = status.lines().find_map(|line| line.strip_prefix("PPid:")).unwrap().trim();
    let namespace = |process: &str| fs::read_link(format!("/proc/{process}/ns/mnt")).unwrap();
    assert_eq!(namespace(shim), namespace("thread-self"));
    assert_eq!(exec_output(&task, "echo here", false).await, "here\n");
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn container_starts_with_a_read_only_copy_of_the_hosts_cgroups() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::with("m-sys", Settings { volumes: true, ..Settings::default() });
    let mut config = shell("test -d /host/sys/fs/cgroup");
    config["volumes"] = json!(["/sys:/host/sys:ro"]);
    let task = fixture.start("docker", config, context(&fixture)).await;
    assert_eq!(within(task.wait()).await.exit_code, 0);
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

async fn exec_output(task: &TaskHandle, script: &str, tty: bool) -> String {
    let mut exec_request = request(&["sh", "-c", script]);
    exec_request.tty = tty;
    let (out, err, _) = collect(&mut within(task.exec(&exec_request)).await.unwrap()).await;
    out + &err
}

#[tokio::test]
async fn later_mounts_under_a_read_only_rslave_volume_are_read_only() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::with("m-ro", Settings { volumes: true, ..Settings::default() });
    let media = SharedMount::new(fixture.path("media"));
    let (path, disk) = (media.0.display(), media.0.join("disk"));
    let mut config = shell("exec sleep 1000");
    config["volumes"] =
        json!([format!("{path}:/media:ro,rslave"), format!("{path}/disk:/disk:ro,rslave")]);
    let task = fixture.start("docker", config, context(&fixture)).await;
    let photos = ["media/disk/photo", "disk/photo"]
        .map(|photo| format!("/proc/{}/root/{photo}", task.process().unwrap().pid));
    let visible = || photos.iter().filter(|photo| fs::exists(photo).unwrap()).count();
    for _ in 0..2 {
        media.plug_in();
        until("the disk to appear", || visible() == 2).await;
        let text = exec_output(&task, "touch /media/disk/new /disk/new", false).await;
        assert_eq!(text.matches("Read-only file system").count(), 2, "{text}");
        fs::write(disk.join("host"), "still writable").unwrap();
        umount2(&disk, MntFlags::MNT_DETACH).unwrap();
        until("the disk to disappear", || visible() == 0).await;
    }
    assert!(exec_output(&task, "touch /disk/new", false).await.contains("Read-only file system"));
    within(task.destroy()).await.unwrap();
    drop(media);
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn privileged_container_sees_changes_in_a_mounted_dev() {
    if !may_run() {
        return;
    }
    let settings = Settings { volumes: true, allow_privileged: true, ..Settings::default() };
    let fixture = Fixture::with("m-dev", settings);
    // Stands in for the host's `/dev`.
    let dev = fixture.path("dev");
    for dir in ["pts", "shm", "extra"] {
        fs::create_dir_all(dev.join(dir)).unwrap();
    }
    fs::write(dev.join("ptmx"), "").unwrap();
    fs::write(dev.join("null"), "").unwrap();
    fs::write(fixture.path("alloc/web/local/nested"), "nested\n").unwrap();
    let mut config = shell("exec sleep 1000");
    config["volumes"] = json!([format!("{}:/dev", dev.display()), "local:/dev/extra"]);
    let failure = fixture.try_start("docker", config.clone(), context(&fixture)).await.unwrap_err();
    assert!(failure.to_string().contains("only a privileged container"), "{failure}");

    config["privileged"] = json!(true);
    let task = fixture.start("docker", config, context(&fixture)).await;
    assert_eq!(fs::read_dir(&dev).unwrap().count(), 5, "the runtime changed the source");
    symlink("ttyUSB0", dev.join("zigbee")).unwrap();
    let text = exec_output(&task, "readlink /dev/zigbee; cat /dev/extra/nested; tty", true).await;
    assert_eq!(text, "ttyUSB0\r\nnested\r\n/dev/pts/0\r\n");
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}
