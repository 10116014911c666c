//! Docker named volumes.

use std::net::TcpListener;
use std::os::fd::AsRawFd as _;
use std::process::Command;

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, SockaddrIn};
use stead_testkit::lab::eventually;
use stead_testkit::require_root;

use super::{
    MANY_FILES, agent_with, assert_has, driver_options, entries, mount, mounting, output_text,
    requesting, run, submit, task, volume, volumes, volumes_dir,
};

const HOST_PATHS: &str = "plugin \"docker\" {\nconfig {\nvolumes {\nenabled = true\n}\n}\n}";

#[test]
fn a_volume_is_filled_once_and_outlives_its_job() {
    if !require_root() {
        return;
    }
    let agent = agent_with("");
    let config = [
        mount("a", "/seeded", "volume_options {\nlabels {\nkind = \"test\"\n}\n}"),
        mount("b", "/many", "volume_options {\nno_copy = true\n}"),
        "volume_driver = \"local\"\nvolumes = [\"c:/empty\", \"d:/new\"]".to_owned(),
    ];
    let script = "stat -c '%u %a' /seeded /seeded/file /many /empty /new; cat /seeded/file; ls /many; \
                  echo task >/seeded/file";
    let output = run(&agent, &task("t", &config.concat(), "", script)).unwrap();
    assert_eq!(output, "70 750\n70 750\n0 755\n70 750\n0 755\nimage\n");
    agent.ok(&["system", "gc"]);

    let script = "cat /many/*; touch /many/x 2>&1 || true";
    let output = run(&agent, &mounting("a", "/many", "readonly = true", script)).unwrap();
    assert_eq!(output, "task\ntouch: /many/x: Read-only file system\n");
    let a = volume(&agent, "a", "ready");
    assert_eq!(run(&agent, &requesting("a", "cat /data/file")).unwrap(), "task\n");
    assert_eq!(a.usage(&agent)["Files"], 1);
    assert_has(&a.delete(&agent, "?if_empty=true"), "volume holds data");
    assert_eq!(entries(&a.path), ["file"]);
    a.delete(&agent, "");
    assert!(entries(&volumes_dir(&agent)).iter().all(|name| !name.contains(&a.id)));
    assert_eq!(run(&agent, &mounting("a", "/seeded", "", "cat /seeded/file")).unwrap(), "image\n");
}

#[test]
fn tasks_that_start_together_see_a_complete_volume() {
    if !require_root() {
        return;
    }
    let agent = agent_with("");
    let script = format!("[ $(ls -A /many | wc -l) = {MANY_FILES} ]");
    let tasks = ["t", "u", "v"].map(|name| task(name, &mount("m", "/many", ""), "", &script));
    run(&agent, &tasks.concat()).unwrap();
    assert_eq!(volumes(&agent).len(), 1);

    let anonymous = mounting("", "/seeded", "", "cat /seeded/file; echo task >/seeded/file");
    for _ in 0..2 {
        assert_eq!(run(&agent, &anonymous).unwrap(), "image\n");
    }
    assert_eq!(volumes(&agent).len(), 1);
}

#[test]
fn a_name_reaches_no_other_volume_and_a_mounted_volume_stays() {
    if !require_root() {
        return;
    }
    let disk = tempfile::tempdir().unwrap();
    std::fs::write(disk.path().join("static"), "").unwrap();
    let path = disk.path().display();
    let agent = agent_with(&format!("client {{\nhost_volume \"v\" {{\npath = \"{path}\"\n}}\n}}"));
    assert_eq!(run(&agent, &mounting("v", "/v", "", "ls /v; touch /v/default")).unwrap(), "");

    agent.ok(&["namespace", "apply", "other"]);
    let group = mounting("v", "/v", "", "touch /v/other");
    let job = format!(
        "job \"j\" {{\ntype = \"batch\"\nnamespace = \"other\"\ngroup \"g\" {{{group}}}\n}}"
    );
    agent.ok(&["job", "run", "-detach", &agent.job("other.hcl", &job)]);
    let dir = volumes_dir(&agent);
    let has_only = |file: &str| entries(&dir).iter().any(|id| entries(&dir.join(id)) == [file]);
    eventually("the other namespace has its own volume", || has_only("other").then_some(()));
    assert!(has_only("default"));
    assert_eq!(entries(disk.path()), ["static"]);

    // Only the node can expand this name.
    submit(&agent, "busy", &mounting("in-${node.datacenter}", "/v", "", "sleep 600"));
    agent.alloc_with("busy", "running");
    let busy = volume(&agent, "in-dc1", "ready");
    let response = busy.delete(&agent, "");
    assert!(busy.path.is_dir(), "{response}");

    let bind = driver_options(&format!("type = \"none\"\no = \"bind\"\ndevice = \"{path}\""));
    let out = submit(&agent, "bind", &mounting("w", "/v", &bind, "true"));
    assert_has(&output_text(&out), "volumes { enabled = true }");
    assert_has(&super::finish(&agent, "bind").unwrap_err(), "is not allowed on this node");
}

#[test]
fn driver_options_mount_a_file_system_that_the_host_never_sees() {
    if !require_root() {
        return;
    }
    let (agent, disk) = (agent_with(HOST_PATHS), tempfile::tempdir().unwrap());
    let path = disk.path().display();
    let bind = driver_options(&format!("type = \"none\"\no = \"bind\"\ndevice = \"{path}\""));
    run(&agent, &mounting("b", "/seeded", &bind, "touch /seeded/new")).unwrap();
    assert_eq!(run(&agent, &mounting("b", "/v", "", "ls /v")).unwrap(), "file\nnew\n");
    volume(&agent, "b", "ready").delete(&agent, "");
    assert_eq!(entries(disk.path()), ["file", "new"]);

    let tmpfs = driver_options("type = \"tmpfs\"\no = \"size=1m,noexec\"\ndevice = \"tmpfs\"");
    let output =
        run(&agent, &mounting("t", "/seeded", &tmpfs, "grep seeded /proc/mounts; ls /seeded"));
    for expected in ["tmpfs rw,noexec", "size=1024k", "\nfile\n"] {
        assert_has(output.as_ref().unwrap(), expected);
    }

    run(&agent, &mounting("local", "/seeded", "", "true")).unwrap();
    assert_has(&run(&agent, &mounting("local", "/v", &bind, "true")).unwrap_err(), "would hide");
    assert!(!std::fs::read_to_string("/proc/mounts").unwrap().contains("binds/volume-"));
}

#[test]
fn an_unreachable_server_gives_an_event_without_the_password() {
    if !require_root() {
        return;
    }
    let agent = agent_with(HOST_PATHS);
    // A bound socket that does not listen refuses connections, and keeps others off the port.
    let closed =
        socket::socket(AddressFamily::Inet, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)
            .unwrap();
    socket::bind(closed.as_raw_fd(), &SockaddrIn::new(127, 0, 0, 1, 0)).unwrap();
    let port = socket::getsockname::<SockaddrIn>(closed.as_raw_fd()).unwrap().port();
    let nfs = format!("type = \"nfs\"\no = \"addr=127.0.0.1,port={port}\"\ndevice = \":/export\"");
    let failure = run(&agent, &mounting("n", "/v", &driver_options(&nfs), "true")).unwrap_err();
    assert_has(
        &failure,
        &format!("nfs :/export: the server \"127.0.0.1\" is unreachable on port {port}"),
    );

    // This server accepts connections, but the kernel rejects the options before it connects.
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = server.local_addr().unwrap().port();
    agent.ok(&["var", "put", "nomad/jobs/once", "password=hunter2"]);
    let secret = "secret \"nas\" {\nprovider = \"nomad\"\npath = \"nomad/jobs/once\"\n}";
    let cifs = |password: &str| {
        let options = format!(
            "type = \"cifs\"\no = \"port={port},vers=0,password={password}\"\ndevice = \"//127.0.0.1/a\""
        );
        task("t", &mount("c", "/v", &driver_options(&options)), secret, "true")
    };
    let failure = run(&agent, &cifs("${secret.nas.password}")).unwrap_err();
    assert_has(&failure, "volume `c`: failed to mount cifs //127.0.0.1/a");
    let found = Command::new("grep").args(["-rlD", "skip", "hunter2"]).arg(agent.dir()).output();
    assert_eq!((output_text(&found.unwrap()), failure.contains("hunter2")), (String::new(), false));
    assert_has(
        &run(&agent, &mounting("c", "/v", "", "true")).unwrap_err(),
        "repeat its `volume_options`",
    );
    assert_has(
        &output_text(&submit(&agent, "clear", &cifs("clear"))),
        "can see the password in volume_options",
    );
}
