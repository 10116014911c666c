//! The `exec` driver: host programs in a root built from read-only host directories.

use std::fs;

use serde_json::json;
use stead_driver::{Settings, TaskContext};

use super::support::{Fixture, may_run, within};

#[tokio::test]
async fn a_host_program_runs_as_nobody_in_a_root_of_its_own() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("x-run");
    fs::set_permissions(
        fixture.path("alloc/web/local"),
        std::os::unix::fs::PermissionsExt::from_mode(0o777),
    )
    .unwrap();
    let script = "id -un; pwd; ls -d /root /home /work 2>/dev/null; touch /usr/x /etc/x 2>&1 | grep -c 'Read-only file system'; \
                  echo l > /local/l; echo t > /tmp/t && cat /tmp/t; grep -c . /etc/hosts; cat /proc/1/comm; \
                  grep -E 'Seccomp:|NoNewPrivs|CapEff' /proc/self/status; ls /proc | grep -c '^[0-9]'";
    let config = json!({"command": "bash", "args": ["-c", script]});
    let task = fixture.start("exec", config, fixture.context()).await;
    let exit = within(task.wait()).await;
    let text = fixture.log("stdout");
    assert_eq!(exit.exit_code, 0, "{text}{}", fixture.log("stderr"));
    assert!(text.starts_with("nobody\n/\n2\nt\n"), "{text}");
    assert!(
        text.contains("\nbash\nCapEff:\t0000000000000400\nNoNewPrivs:\t1\nSeccomp:\t2\n"),
        "{text}"
    );
    assert_eq!(fs::read_to_string(fixture.path("alloc/web/local/l")).unwrap(), "l\n");
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn denylisted_user_is_rejected() {
    if !may_run() {
        return;
    }
    for user in ["root", "0", "0:0"] {
        let fixture = Fixture::new("x-root");
        let context = TaskContext { user: Some(user.into()), ..fixture.context() };
        let result = fixture.try_start("exec", json!({"command": "/bin/true"}), context).await;
        let message = result.unwrap_err().to_string();
        assert!(message.contains(&format!("running as user `{user}` is not allowed")), "{message}");
    }
    let fixture =
        Fixture::with("x-root-yes", Settings { denied_users: vec![], ..Settings::default() });
    let context = TaskContext { user: Some("root".into()), ..fixture.context() };
    let task = fixture.start("exec", json!({"command": "/bin/true"}), context).await;
    assert_eq!(within(task.wait()).await.exit_code, 0);
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn a_program_in_the_task_directory_is_found() {
    if !may_run() {
        return;
    }
    let fixture = Fixture::new("x-local");
    let program = fixture.path("alloc/web/local/hello");
    fs::write(&program, "#!/bin/sh\necho hello $1\n").unwrap();
    fs::set_permissions(&program, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let config = json!({"command": "local/hello", "args": ["you"]});
    let task = fixture.start("exec", config, fixture.context()).await;
    assert_eq!(within(task.wait()).await.exit_code, 0, "{}", fixture.log("stderr"));
    assert_eq!(fixture.log("stdout"), "hello you\n");
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}

#[tokio::test]
async fn chroot_env_replaces_the_host_directories() {
    if !may_run() {
        return;
    }
    let shared = tempfile::NamedTempFile::new().unwrap();
    fs::write(&shared, "shared\n").unwrap();
    fs::set_permissions(&shared, std::os::unix::fs::PermissionsExt::from_mode(0o666)).unwrap();
    let same = ["/bin", "/lib", "/lib64", "/usr", "/usr/bin", "/missing"];
    let same = same.into_iter().map(|path| (path.into(), path.into()));
    let chroot_env = same.chain([("/opt/a/file".into(), shared.path().into())]).collect();
    let fixture = Fixture::with("x-env", Settings { chroot_env, ..Settings::default() });
    let script = "id -u; cat /opt/a/file; echo x >/opt/a/file || echo ro; ls /etc";
    let config = json!({"command": "/bin/sh", "args": ["-c", script]});
    let task = fixture.start("exec", config, fixture.context()).await;
    within(task.wait()).await;
    let expected = "65534\nshared\nro\nhostname\nhosts\nresolv.conf\n";
    assert_eq!(fixture.log("stdout"), expected, "{}", fixture.log("stderr"));
    within(task.destroy()).await.unwrap();
    fixture.assert_nothing_is_left();
}
