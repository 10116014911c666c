//! Behaviour that images expect from Docker: privileges, syscalls, streams and volumes.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use serde_json::{Value, json};
use stead_driver::{Resources, Settings, TaskConfig, TaskContext, TaskHandle};

use super::container::{context, output, shell};
use super::exec_session::{collect, request};
use super::support::{Fixture, may_run, object, until, within};

/// Compiles the body of a C `main` to a static program. Records a skip if that is not possible.
fn compile(body: &str, program: &Path) -> bool {
    let headers = ["errno", "stdio", "sys/socket", "sys/syscall", "unistd"];
    let includes = headers.map(|name| format!("#include <{name}.h>\n")).concat();
    let source = program.with_extension("c");
    fs::write(&source, format!("{includes}int main(int argc, char **argv) {{ {body} }}\n"))
        .unwrap();
    let mut cc = std::process::Command::new("cc");
    let built = cc.args(["-static", "-o"]).args([program, &source]).status();
    let is_built = built.is_ok_and(|status| status.success());
    if !is_built {
        stead_testkit::skip("needs `cc` and a static libc");
    }
    is_built
}

fn as_web(fixture: &Fixture) -> TaskContext {
    TaskContext { user: Some("web".into()), ..context(fixture) }
}

fn with(mut config: Value, options: &Value) -> Value {
    config.as_object_mut().unwrap().extend(object(options.clone()));
    config
}

async fn exec_output(task: &TaskHandle, script: &str, tty: bool) -> String {
    let mut exec_request = request(&["sh", "-c", script]);
    exec_request.tty = tty;
    let mut session = within(task.exec(&exec_request)).await.unwrap();
    session.input.write(b"typed\n").await.unwrap_or_default();
    let (out, err, _) = collect(&mut session).await;
    out + &err
}

#[tokio::test]
async fn setuid_works_unless_the_job_or_the_node_forbids_it() {
    if !may_run() {
        return;
    }
    for (no_new_privileges, options, euid) in [
        (false, json!([]), "0"),
        (false, json!(["no-new-privileges"]), "1001"),
        (true, json!([]), "1001"),
    ] {
        let fixture =
            Fixture::with("p-suid", Settings { no_new_privileges, ..Settings::default() });
        let (context, program) = (as_web(&fixture), fixture.path("layers/base/bin/euid"));
        if !compile(r#"printf("%d", geteuid());"#, &program) {
            return;
        }
        fs::set_permissions(&program, fs::Permissions::from_mode(0o4755)).unwrap();
        let config = with(shell("euid; exec sleep 1000"), &json!({"security_opt": options}));
        let task = fixture.start("docker", config, context).await;
        until("output", || !fixture.log("stdout").is_empty()).await;
        assert_eq!(fixture.log("stdout"), euid);
        assert_eq!(exec_output(&task, "euid", false).await, euid);
        within(task.destroy()).await.unwrap();
    }
}

#[tokio::test]
async fn init_keeps_no_more_privileges_than_its_program() {
    if !may_run() {
        return;
    }
    let script = "grep -hE '^(CapPrm|Seccomp):' /proc/1/status /proc/self/status >/proc/1/fd/1";
    for (user, capabilities) in [("root", "a80405fb"), ("web", "00000000")] {
        let fixture = Fixture::new("p-init");
        let context = TaskContext { user: Some(user.into()), ..context(&fixture) };
        let text = output(&fixture, with(shell(script), &json!({"init": true})), context).await;
        assert_eq!(text, format!("CapPrm:\t00000000{capabilities}\nSeccomp:\t2\n").repeat(2));
    }
}

#[tokio::test]
async fn unknown_syscalls_fail_with_enosys_and_af_alg_is_blocked() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("p-calls");
    let body = r#"long calls[][2] = {{1000, 0}, {SYS_keyctl, 0}, {SYS_socket, AF_ALG},
            {SYS_socket, AF_ALG | 1L << 32}, {SYS_socket, AF_VSOCK}, {SYS_socket, AF_UNIX}};
        for (int i = 0; i < 6; i++)
            printf("%d ", syscall(calls[i][0], calls[i][1], SOCK_SEQPACKET, 0) < 0 ? errno : 0);"#;
    if !compile(body, &fixture.path("alloc/web/local/calls")) {
        return;
    }
    let expected = format!("{} {}0 ", libc::ENOSYS, format!("{} ", libc::EPERM).repeat(4));
    let task = fixture.start("docker", shell("/local/calls; sleep 1000"), context(&fixture)).await;
    until("output", || !fixture.log("stdout").is_empty()).await;
    assert_eq!(fixture.log("stdout"), expected);
    assert_eq!(exec_output(&task, "/local/calls", false).await, expected);
    within(task.destroy()).await.unwrap();
}

#[tokio::test]
async fn any_user_can_reopen_the_standard_streams() {
    if !may_run() {
        return;
    }
    // Changes the user after the start, as entrypoints with gosu do.
    let body = r#"if (!getuid() && setuid(1234)) return 1;
        FILE *out = fopen("/dev/stdout", "w"), *err = fopen("/dev/stderr", "a");
        if (out && err && (argc > 1 || fopen("/dev/stdin", "r"))) fputs("reopened", out);
        else perror("failed");"#;
    for (user, options) in [
        ("root", json!({"interactive": true})),
        ("root", json!({"tty": true})),
        ("web", json!({"tty": true, "init": true})),
        ("web", json!({})),
    ] {
        let fixture = Fixture::new("p-stdio");
        if !compile(body, &fixture.path("alloc/web/local/reopen")) {
            return;
        }
        let context = TaskContext { user: Some(user.into()), ..context(&fixture) };
        let config = with(shell("/local/reopen 2>&1; sleep 1000"), &options);
        let task = fixture.start("docker", config, context).await;
        until("output", || !fixture.log("stdout").is_empty()).await;
        assert_eq!(fixture.log("stdout"), "reopened", "{user} {options}");
        assert_eq!(exec_output(&task, "/local/reopen", false).await, "reopened");
        // Only the session's own user can read its terminal.
        let script = if user == "web" { "/local/reopen" } else { "/local/reopen output-only" };
        let text = exec_output(&task, script, true).await;
        assert!(text.contains("reopened"), "{user} {options}: {text}");
        within(task.destroy()).await.unwrap();
    }
}

#[tokio::test]
async fn output_is_writable_with_logs_disabled() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("p-nolog");
    let mut context = context(&fixture);
    context.logs.disabled = true;
    let task = fixture.start("docker", shell("echo out && echo err >&2"), context).await;
    assert_eq!(within(task.wait()).await.exit_code, 0);
    within(task.destroy()).await.unwrap();
}

#[tokio::test]
async fn working_directory_is_created_after_the_mounts() {
    if !may_run() {
        return;
    }
    for dir in ["/local/a/b", "/scratch/a", "/new"] {
        let fixture = Fixture::new("p-cwd");
        let options = json!({"work_dir": dir, "readonly_rootfs": true,
                             "mount": [{"type": "tmpfs", "target": "/scratch"}]});
        let config = with(shell("test -f /.dockerenv && pwd; sleep 1000"), &options);
        let task = fixture.start("docker", config, as_web(&fixture)).await;
        until("output", || fixture.log("stdout") == format!("{dir}\n")).await;
        assert_eq!(exec_output(&task, "pwd", false).await, format!("{dir}\n"));
        within(task.destroy()).await.unwrap();
    }
    for dir in ["/alloc/logs/new", "/proc/self/cwd"] {
        let fixture = Fixture::new("p-cwd-no");
        let config = with(shell("true"), &json!({"work_dir": dir}));
        let failure = fixture.try_start("docker", config, context(&fixture)).await.unwrap_err();
        let expected = format!("failed to use {dir} as the working directory");
        assert!(failure.to_string().contains(&expected), "{failure}");
        fixture.assert_nothing_is_left();
    }
}

#[tokio::test]
async fn image_volumes_are_seeded_writable_and_kept_across_restarts() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("p-volume");
    let (context, base) = (as_web(&fixture), fixture.path("layers/base"));
    fs::create_dir_all(base.join("var/data")).unwrap();
    fs::write(base.join("var/data/seed"), "seed\n").unwrap();
    for path in ["var/data", "var/data/seed"] {
        chown(base.join(path), Some(1001), Some(1002)).unwrap();
    }
    symlink("var/data", base.join("data")).unwrap();
    fs::create_dir_all(context.dirs.local.join("db/files")).unwrap();
    fs::write(context.dirs.local.join("db/files/job"), "job\n").unwrap();
    let script = "cat /data/seed /db/files/job && echo run >>/data/seed && touch /missing/x \
                  && touch /x 2>&1 | grep -q 'Read-only file system'";
    let options = json!({"readonly_rootfs": true, "volumes": ["local/db:/db"]});
    let config = TaskConfig { config: object(with(shell(script), &options)) };
    let driver = fixture.driver("docker");
    for _ in 0..2 {
        let mut plan = driver.plan(&config).unwrap();
        let declared = ["/data", "missing/", "/db/files", "/proc", "/srv/file", "/"];
        plan.set_image_volumes(fixture.path("volumes"), declared);
        let task = within(driver.start(plan, context.clone())).await.unwrap();
        assert_eq!(within(task.wait()).await.exit_code, 0, "{}", fixture.log("stderr"));
        within(task.destroy()).await.unwrap();
    }
    assert_eq!(fixture.log("stdout"), "seed\njob\nseed\nrun\njob\n");
    assert_eq!(fs::read_dir(fixture.path("volumes")).unwrap().count(), 2);
    assert_eq!(fs::read_to_string(base.join("var/data/seed")).unwrap(), "seed\n");
    fixture.assert_nothing_is_left();
}

/// Runs a task to its end and returns its notices.
async fn notices(fixture: &Fixture, script: &str, context: TaskContext) -> Vec<String> {
    let task = fixture.start("docker", shell(script), context).await;
    let (messages, seen): (Mutex<Vec<String>>, PathBuf) =
        (Mutex::default(), fixture.path("alloc/web/local/seen"));
    within(task.wait_with_notices(|message| {
        messages.lock().unwrap().push(message);
        fs::write(&seen, "").unwrap();
    }))
    .await;
    within(task.destroy()).await.unwrap();
    messages.into_inner().unwrap()
}

#[tokio::test]
async fn oom_kill_of_a_child_is_reported_once() {
    if !may_run() {
        return;
    }
    for (script, count) in [
        ("tail /dev/zero; until [ -e /local/seen ]; do sleep 0.05; done", 1),
        ("tail /dev/zero; true", 1),
        // The exit status reports this one.
        ("exec tail /dev/zero", 0),
    ] {
        let fixture = Fixture::new("p-oom");
        let resources = Resources { memory_mb: 24, ..Resources::default() };
        let found = notices(&fixture, script, TaskContext { resources, ..context(&fixture) }).await;
        assert_eq!(found.len(), count, "{script}: {found:?}");
        assert!(found.iter().all(|text| text.starts_with("A process of the task was OOM-killed")));
        fixture.assert_nothing_is_left();
    }
}

#[tokio::test]
async fn failures_without_net_raw_name_allow_caps() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("p-raw");
    let found = notices(&fixture, "busybox ping -c 1 127.0.0.1", context(&fixture)).await;
    assert!(found.len() == 1 && found[0].contains("`allow_caps`"), "{found:?}");

    let (context, program) = (context(&fixture), fixture.path("layers/base/bin/probe"));
    fs::copy("/bin/busybox", &program).unwrap();
    // `cap_net_raw=ep`, as in `struct vfs_cap_data`.
    let attribute = [0x0200_0001_u32, 1 << 13, 0, 0, 0].map(u32::to_le_bytes).concat();
    xattr::set(&program, "security.capability", &attribute).unwrap();
    let config = json!({"image": "busybox", "command": "probe"});
    let failure = fixture.try_start("docker", config, context).await.unwrap_err().to_string();
    assert!(
        failure.contains("lacks: CAP_NET_RAW;") && failure.contains("`allow_caps`"),
        "{failure}"
    );
    fixture.assert_nothing_is_left();
}
