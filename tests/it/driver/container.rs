//! Containers from a busybox image built by the test, without a registry or network.

use std::fs;
use std::os::unix::fs::FileTypeExt as _;

use serde_json::{Value, json};
use stead_driver::{Resources, Settings, TaskContext, TaskHandle};

use super::exec_session::{collect, request};
use super::support::{Fixture, image, is_running, may_run, until, within};

pub(super) fn context(fixture: &Fixture) -> TaskContext {
    let mut context = fixture.context();
    context.env.clear();
    context.image = Some(image(fixture));
    context
}

pub(super) fn shell(script: &str) -> Value {
    json!({"image": "busybox", "command": "sh", "args": ["-c", script]})
}

/// Starts a shell script in a container.
async fn start(fixture: &Fixture, script: &str) -> TaskHandle {
    fixture.start("docker", shell(script), context(fixture)).await
}

/// Runs a container to completion and returns its stdout.
pub(super) async fn output(fixture: &Fixture, config: Value, context: TaskContext) -> String {
    let task = fixture.start("docker", config, context).await;
    let exit = within(task.wait()).await;
    let (out, err) = (fixture.log("stdout"), fixture.log("stderr"));
    assert_eq!(exit.exit_code, 0, "{out}{err}{exit:?}");
    within(task.destroy()).await.unwrap();
    out
}

#[tokio::test]
async fn a_container_runs_and_leaves_nothing() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-run");
    let script = "cat /srv/file; pwd; echo $FROM_IMAGE $A; id; hostname; echo $HOME; echo x > /alloc/a; \
                  echo y > /local/l; echo z > /secrets/s; echo err >&2; exit 5";
    let mut context = context(&fixture);
    context.env.insert("A".into(), "task".into());
    let task = fixture.start("docker", shell(script), context).await;
    let exit = within(task.wait()).await;
    assert_eq!((exit.exit_code, exit.signal, exit.oom_killed), (5, 0, false));
    let expected =
        "top\n/srv/made\nyes task\nuid=0(root) gid=0(root) groups=0(root)\n5f3c1a2e0000\n/root\n";
    assert_eq!(fixture.log("stdout"), expected);
    assert_eq!(fixture.log("stderr"), "err\n");
    for (file, text) in [("alloc/a", "x\n"), ("web/local/l", "y\n"), ("web/secrets/s", "z\n")] {
        assert_eq!(fs::read_to_string(fixture.path("alloc").join(file)).unwrap(), text);
    }
    assert_eq!(fs::read_to_string(fixture.path("layers/top/srv/file")).unwrap(), "top\n");
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn security_defaults_match_docker() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-posture");
    let script = "grep -E '^(CapEff|CapBnd|NoNewPrivs|Seccomp):' /proc/self/status; \
                  cat /proc/kcore | head -c 1 | od -c | head -1; \
                  echo 1 > /proc/sys/kernel/sysrq; echo sys $?; \
                  touch /sys/x; echo touch $?; \
                  mount -t tmpfs none /tmp; echo mount $?; \
                  unshare -U true; echo unshare $?; \
                  echo $$; ls /dev";
    let text = output(&fixture, shell(script), context(&fixture)).await;
    for line in [
        "CapEff:\t00000000a80405fb",
        "CapBnd:\t00000000a80405fb",
        "NoNewPrivs:\t0",
        "Seccomp:\t2",
        "sys 1\n",
        "touch 1\n",
        "mount 1\n",
        "unshare 1\n",
        "0000000\n",
        "\n1\n",
    ] {
        assert!(text.contains(line), "{line:?} is not in {text}");
    }
    assert!(!text.contains("vda") && !text.contains("sda") && text.contains("ptmx"), "{text}");
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn seccomp_applies_with_no_new_privileges() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-gain");
    let mut config =
        shell("grep -E '^(NoNewPrivs|Seccomp):' /proc/self/status; unshare -U true; echo $?");
    config["security_opt"] = json!(["no-new-privileges"]);
    let text = output(&fixture, config, context(&fixture)).await;
    assert_eq!(text, "NoNewPrivs:\t1\nSeccomp:\t2\n1\n");
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn a_container_cannot_raise_its_limits() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-raise");
    // With cgroup v2 the container sees its own cgroup, and with v1 none.
    let script = "exec 2>&1
        files=$(find /sys/fs/cgroup -name memory.max -o -name memory.limit_in_bytes) || exit
        for file in $files; do echo 999997440 >$file; done
        mount -t cgroup2 none /tmp; mount -t cgroup -o memory none /tmp; mount -o remount,rw /sys
        echo tried; exec sleep 1000";
    let task = start(&fixture, script).await;
    until("the container has tried", || fixture.log("stdout").ends_with("tried\n")).await;
    let (text, is_v2) =
        (fixture.log("stdout"), fs::exists("/sys/fs/cgroup/cgroup.controllers").unwrap());
    assert_eq!(text.matches("Read-only file system").count(), usize::from(is_v2), "{text}");
    assert_eq!(text.matches("mount: permission denied").count(), 3, "{text}");
    let file = if is_v2 { "memory.max" } else { "memory.limit_in_bytes" };
    let limits = fixture.cgroups().into_iter().flat_map(|dir| fs::read_to_string(dir.join(file)));
    assert_eq!(limits.collect::<Vec<_>>(), [format!("{}\n", 64 << 20)]);
    task.signal(libc::SIGKILL).unwrap();
    within(task.wait()).await;
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn devices_that_were_not_given_cannot_be_opened() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-device");
    // 1:11 is `/dev/kmsg`, which is not allowed, and 1:3 is `/dev/null`, which is.
    let script = "exec 2>&1; mknod /tmp/kmsg c 1 11 && head -c 1 /tmp/kmsg; echo kmsg $?; \
                  echo y > /dev/null; echo null $?";
    let text = output(&fixture, shell(script), context(&fixture)).await;
    // Without a device filter in the kernel, `mknod` is the command that fails.
    assert!(text.ends_with("/tmp/kmsg: Operation not permitted\nkmsg 1\nnull 0\n"), "{text}");
}

/// The filter must check clone(2)'s flags.
#[tokio::test]
async fn clone_makes_processes_but_no_namespaces() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-clone");
    let source = fixture.path("clone.c");
    let code = "#define _GNU_SOURCE\n#include <sched.h>\n#include <stdio.h>\n#include <errno.h>\n\
        #include <unistd.h>\n#include <sys/syscall.h>\n#include <signal.h>\n#include <sys/wait.h>\n\
        int main(void){ long p = syscall(SYS_clone, SIGCHLD, 0, 0, 0, 0); if (p == 0) _exit(0); \
        printf(\"fork %d\\n\", p > 0); wait(0); p = syscall(SYS_clone, SIGCHLD|CLONE_NEWUSER, 0, 0, 0, 0); \
        if (p == 0) _exit(0); printf(\"newuser %d\\n\", p < 0 ? errno : 0); \
        p = syscall(SYS_clone3, 0, 0); printf(\"clone3 %d\\n\", errno); return 0; }\n";
    fs::write(&source, code).unwrap();
    let program = fixture.path("alloc/web/local/clone");
    let built = std::process::Command::new("cc")
        .arg("-static")
        .arg(&source)
        .arg("-o")
        .arg(&program)
        .status();
    if !built.is_ok_and(|status| status.success()) {
        stead_testkit::skip("needs `cc` and a static libc");
        return;
    }
    let text = output(&fixture, shell("/local/clone"), context(&fixture)).await;
    assert_eq!(text, format!("fork 1\nnewuser {}\nclone3 {}\n", libc::EPERM, libc::ENOSYS));
}

#[tokio::test]
async fn users_come_from_the_image_or_the_task() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-user");
    let mut context = context(&fixture);
    if let Some(image) = &mut context.image {
        image.user = "web".into();
    }
    let script = "id; echo $HOME; grep CapEff /proc/self/status; echo again > /dev/stdout; true";
    let text = output(&fixture, shell(script), context.clone()).await;
    let expected = "uid=1001(web) gid=1002(web) groups=1002(web),1003(extra)\n/home/web\n\
                    CapEff:\t0000000000000000\nagain\n";
    assert_eq!(text, expected);
    context.user = Some("nosuch".into());
    let failure =
        fixture.try_start("docker", shell("true"), context).await.unwrap_err().to_string();
    assert_eq!(failure, "task web: user `nosuch` not found in /etc/passwd");
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn failed_start_reports_the_cause_and_cleans_up() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-fail");
    let config = json!({"image": "busybox", "command": "/no/such"});
    let failure = fixture.try_start("docker", config, context(&fixture)).await.unwrap_err();
    assert_eq!(failure.to_string(), "task web: `/no/such` does not exist in the container");
    fixture.assert_nothing_is_left();
    let mut missing = context(&fixture);
    if let Some(image) = &mut missing.image {
        image.layers = vec![fixture.path("nowhere")];
    }
    let failure = fixture.try_start("docker", shell("true"), missing).await.unwrap_err();
    assert!(failure.to_string().contains("failed to mount the image: "), "{failure}");
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn a_container_that_ignores_its_signal_is_killed_with_its_children() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-kill");
    let task =
        start(&fixture, "trap '' TERM; sleep 1000 & echo up; while :; do sleep 1; done").await;
    until("output", || fixture.log("stdout") == "up\n").await;
    task.signal(libc::SIGTERM).unwrap();
    let pid = task.process().unwrap().pid;
    assert!(is_running(pid) && task.stats().unwrap().pids.len() >= 2);
    within(task.kill()).await.unwrap();
    let exit = within(task.wait()).await;
    assert_eq!((exit.exit_code, exit.signal), (137, 9));
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn memory_and_processes_are_limited_in_containers() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-limits");
    let mut context = context(&fixture);
    context.resources = Resources { memory_mb: 24, ..Resources::default() };
    let task = fixture.start("docker", shell("tail /dev/zero"), context.clone()).await;
    let exit = within(task.wait()).await;
    assert!(exit.oom_killed && exit.exit_code == 137, "{exit:?}");
    within(task.destroy()).await.unwrap();
    let config = json!({"image": "b", "command": "sh", "pids_limit": 20,
                        "args": ["-c", "b() { b | b & }; b; sleep 100"]});
    let task = fixture.start("docker", config, context).await;
    until("the limit", || fixture.log("stderr").contains("fork")).await;
    assert!(task.stats().unwrap().pids.len() <= 20);
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn commands_run_inside_with_and_without_a_terminal() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-exec");
    let mut context = context(&fixture);
    context.user = Some("web".into());
    let task = fixture.start("docker", shell("exec sleep 1000"), context).await;
    let script = "id -u; pwd; echo $FROM_IMAGE; grep -E 'Seccomp:|NoNewPrivs|CapBnd' /proc/self/status; exit 4";
    let mut session = within(task.exec(&request(&["sh", "-c", script]))).await.unwrap();
    let (out, err, code) = collect(&mut session).await;
    let expected = "1001\n/srv/made\nyes\nCapBnd:\t00000000a80405fb\nNoNewPrivs:\t0\nSeccomp:\t2\n";
    assert_eq!((out.as_str(), err.as_str(), code), (expected, "", 4));
    let mut exec_request =
        request(&["sh", "-c", "stty size; tty; echo $TERM; read x; echo got $x; echo err >&2"]);
    exec_request.tty = true;
    exec_request.size = Some(stead_driver::TerminalSize { width: 90, height: 20 });
    let mut session = within(task.exec(&exec_request)).await.unwrap();
    session.input.write(b"word\n").await.unwrap();
    let (out, _, code) = collect(&mut session).await;
    assert!(out.contains("20 90") && out.contains("got word") && out.contains("err"), "{out}");
    assert!(out.contains("/dev/pts/") && out.contains("xterm"), "{out}");
    assert_eq!(code, 0);
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn failed_exec_does_not_block_container_exit() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-exec-no");
    let task = start(&fixture, "trap 'exit 5' TERM; echo up; while :; do sleep 0.05; done").await;
    until("output", || fixture.log("stdout") == "up\n").await;
    let failure = within(task.exec(&request(&["no-such"]))).await.unwrap_err();
    let expected = "`no-such` not found in the container's PATH";
    assert_eq!(failure.to_string(), expected);
    let cut_off = within(task.exec(&request(&["sleep", "1000"]))).await.unwrap();
    drop(cut_off);
    task.signal(libc::SIGTERM).unwrap();
    assert_eq!(within(task.wait()).await.exit_code, 5);
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn exec_is_killed_if_the_agent_disconnects_during_start() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-exec-gone");
    let task = start(&fixture, "exec sleep 1000").await;
    for wait in 0..20 {
        let exec_request = request(&["sleep", "1001"]);
        let started = task.exec(&exec_request);
        let timed_out = tokio::time::timeout(std::time::Duration::from_millis(wait * 10), started);
        drop(timed_out.await);
    }
    until("the exec commands to exit", || task.stats().unwrap().pids.len() == 1).await;
    let memory = task.stored().state.join("memory");
    let left = fs::read_dir(memory).unwrap().map(|entry| entry.unwrap().file_name());
    let left: Vec<_> = left.filter(|name| name.to_str().unwrap().starts_with("exec-")).collect();
    assert!(left.is_empty(), "{left:?}");
    task.signal(libc::SIGKILL).unwrap();
    assert_eq!(within(task.wait()).await.signal, 9);
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn orphaned_exec_does_not_block_container_kill() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-exec-orphan");
    let task = start(&fixture, "exec sleep 1000").await;
    let session = within(task.exec(&request(&["sleep", "1001"]))).await.unwrap();
    let parent = || {
        let pids = task.stats().unwrap().pids;
        let command = pids.into_iter().find(|pid| Some(*pid) != task.process().map(|p| p.pid))?;
        let status = fs::read_to_string(format!("/proc/{command}/status")).ok()?;
        status.lines().find_map(|line| line.strip_prefix("PPid:\t")?.parse::<i32>().ok())
    };
    let helper = nix::unistd::Pid::from_raw(parent().unwrap());
    nix::sys::signal::kill(helper, nix::sys::signal::Signal::SIGKILL).unwrap();
    until("the orphan to be reparented", || parent() != Some(helper.as_raw())).await;
    within(task.kill()).await.unwrap();
    assert_eq!(within(task.wait()).await.signal, 9);
    drop(session);
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn a_container_survives_its_shim_and_its_agent() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-shim");
    let task = start(
        &fixture,
        "echo before; while [ ! -e /local/go ]; do sleep 0.01; done; echo after; exit 11",
    )
    .await;
    until("output", || fixture.log("stdout") == "before\n").await;
    let stored = task.stored();
    let run: Value =
        serde_json::from_str(&fs::read_to_string(stored.state.join("run.json")).unwrap()).unwrap();
    let shim = i32::try_from(run["shim"]["pid"].as_i64().unwrap()).unwrap();
    drop(task);
    let task = within(fixture.driver("docker").recover(stored)).await;
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(shim), nix::sys::signal::Signal::SIGKILL)
        .unwrap();
    let waiting = tokio::spawn({
        let task = task.clone();
        async move { task.wait().await }
    });
    until("the shim to exit", || !is_running(shim)).await;
    let mut session = within(task.exec(&request(&["true"]))).await.unwrap();
    assert_eq!(collect(&mut session).await.2, 0);
    // The task's exit kills every command in its container, so none can trigger it and succeed.
    fs::write(fixture.path("alloc/web/local/go"), "").unwrap();
    let exit = within(waiting).await.unwrap();
    assert_eq!((exit.exit_code, exit.err), (11, None));
    assert_eq!(fixture.log("stdout"), "before\nafter\n");
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn volumes_are_mounted_and_symlinks_cannot_escape() {
    if !may_run() {
        return;
    }
    let settings = Settings { volumes: true, ..Settings::default() };
    let fixture = Fixture::with("c-volumes", settings);
    fs::create_dir(fixture.path("data")).unwrap();
    let mut config = shell(
        "echo w > /data/w; echo r > /ro/r; echo $?; echo n > /new/n; mount | grep ' /t '; cat /etc/hosts",
    );
    config["volumes"] = json!([
        format!("{}:/data", fixture.path("data").display()),
        format!("{}:/ro:ro", fixture.path("data").display()),
        "local/new:/new"
    ]);
    config["mount"] =
        json!([{"type": "tmpfs", "target": "/t", "tmpfs_options": [{"size": 65536}]}]);
    config["extra_hosts"] = json!(["db:10.1.2.3"]);
    let text = output(&fixture, config, context(&fixture)).await;
    assert!(
        text.starts_with("1\n") && text.contains("size=64k") && text.contains("10.1.2.3\tdb"),
        "{text}"
    );
    assert_eq!(fs::read_to_string(fixture.path("data/w")).unwrap(), "w\n");
    assert!(fixture.path("alloc/web/local/new/n").exists());

    std::os::unix::fs::symlink("/etc", fixture.path("alloc/web/local/link")).unwrap();
    let mut config = shell("cat /l/passwd");
    config["volumes"] = json!(["local/link:/l"]);
    let failure =
        fixture.try_start("docker", config, context(&fixture)).await.unwrap_err().to_string();
    assert!(failure.contains("mount local/link"), "{failure}");
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn symlinked_task_directory_is_rejected() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-links");
    let config = |script: &str| {
        let mut config = shell(script);
        config["volumes"] = json!([".:/own"]);
        config
    };
    let script = "mv /own/local /own/before && ln -s / /own/local";
    output(&fixture, config(script), context(&fixture)).await;
    let failure = fixture.try_start("docker", config("ls /local"), context(&fixture)).await;
    let message = failure.unwrap_err().to_string();
    assert!(message.contains("failed to mount /local"), "{message}");
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn block_devices_require_allow_privileged() {
    if !may_run() {
        return;
    }
    let is_disk = |entry: &fs::DirEntry| entry.file_type().unwrap().is_block_device();
    let mut disks = fs::read_dir("/dev").unwrap().map(Result::unwrap).filter(is_disk);
    let Some(disk) = disks.next() else {
        stead_testkit::skip("needs a block device in /dev");
        return;
    };
    let mut config = shell("true");
    config["devices"] = json!([{"host_path": disk.path()}]);
    let fixture = Fixture::new("c-disk");
    let failure = fixture.try_start("docker", config.clone(), context(&fixture)).await;
    let message = failure.unwrap_err().to_string();
    assert!(message.contains("set `allow_privileged = true`"), "{message}");
    fixture.assert_nothing_is_left();
    let fixture =
        Fixture::with("c-disk-yes", Settings { allow_privileged: true, ..Settings::default() });
    output(&fixture, config, context(&fixture)).await;
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn terminal_output_is_logged() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-tty");
    let mut config = shell("tty; echo err >&2; echo $TERM");
    config["tty"] = json!(true);
    let text = output(&fixture, config, context(&fixture)).await;
    assert!(text.contains("/dev/pts/0\r\n") || text.contains("/dev/console\r\n"), "{text}");
    assert!(text.ends_with("err\r\nxterm\r\n"), "{text}");
}

#[tokio::test]
async fn read_only_root_and_restrictions_apply() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-ro");
    let mut config = shell(
        "touch /x; echo $?; touch /local/y; echo $?; grep CapEff /proc/self/status; \
                            grep 'Max core' /proc/self/limits; ls /sys/class/net; id",
    );
    config["readonly_rootfs"] = json!(true);
    config["cap_drop"] = json!(["all"]);
    config["cap_add"] = json!(["chown"]);
    config["ulimit"] = json!([{"core": "0:0"}]);
    config["network_mode"] = json!("none");
    config["group_add"] = json!(["extra"]);
    let text = output(&fixture, config, context(&fixture)).await;
    assert!(text.starts_with("1\n0\nCapEff:\t0000000000000001\n"), "{text}");
    assert!(text.contains("Max core file size        0                    0"), "{text}");
    assert!(text.contains("\nlo\nuid=0(root) gid=0(root) groups=0(root),1003(extra)\n"), "{text}");
}

#[tokio::test]
async fn built_in_init_reaps_and_forwards_signals() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("c-init");
    let mut config = shell(
        "trap 'echo term; exit 6' TERM; (sleep 0 &) ; echo $$; tr -d '\\0' < /proc/1/cmdline; while :; do sleep 0.05; done",
    );
    config["init"] = json!(true);
    let task = fixture.start("docker", config, context(&fixture)).await;
    // The init process's command line reveals no host paths.
    until("output", || fixture.log("stdout") == "2\ninit").await;
    task.signal(libc::SIGTERM).unwrap();
    let exit = within(task.wait()).await;
    assert_eq!((exit.exit_code, fixture.log("stdout").as_str()), (6, "2\ninitterm\n"));
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}
