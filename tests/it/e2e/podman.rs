//! Jobs for Podman's driver on the built-in runtime.

use serde_json::json;
use stead_testkit::lab::{
    Agent, GATEWAY, LAN, await_page, busybox_archive, task, web_server, with_agent,
};

use crate::STEAD;

const OPTIONS: &str = r#"
image       = "docker://web:1"
working_dir = "/work"
hostname    = "pod"
shm_size    = "2m"
devices     = ["/dev/null:/dev/nothing:rw"]
volumes     = ["local:/plain", "local:/strict:ro,noexec,Z"]
tmpfs       = ["/bin:size=16m", "/scratch:size=1m,mode=700,uid=7,noexec"]
memory_reservation = "16m"
memory_swap        = "64m"
ulimit { nofile = "100:200" }
"#;

const FACTS: &str = "echo $PWD $HOSTNAME $(ulimit -n); grep containers.internal /etc/hosts; \
    df -k /dev/shm /scratch; stat -c '%n %a %u' /scratch; stat -c '%n %t:%T' /dev/nothing; \
    stat -f -c '%n %T' /bin; cp /bin/busybox /plain; /plain/busybox echo plain runs; \
    /strict/busybox true || echo strict is noexec; touch /strict/a || echo strict is read-only; \
    cp /bin/busybox /bin/echo && /bin/echo tmpfs runs; grep /scratch /proc/mounts";

#[test]
fn options_have_podmans_names_and_meanings() {
    with_agent(STEAD, "", |node| {
        let facts = node.batch("facts", &task("t", "podman", OPTIONS, "", FACTS)).unwrap();
        let words = facts.split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [
            "/work pod 100",
            &format!("{GATEWAY} host.containers.internal"),
            "2048 0 2048 0% /dev/shm",
            "1024 0 1024 0% /scratch",
            "/scratch 700 7",
            "/dev/nothing 1:3",
            "/bin tmpfs",
            "plain runs strict is noexec strict is read-only tmpfs runs",
            "nosuid,nodev,noexec",
        ] {
            assert!(words.contains(expected), "{expected}\n{facts}");
        }
        let missing = task("t", "podman", "volumes = [\"data:/data\"]", "", "true");
        let events = node.batch("missing", &missing).unwrap_err();
        assert!(events.contains("failed to mount data"), "{events}");
        // Each copy of `/bin` fits into the task's memory, but not all of them.
        let copies = task("t", "podman", &format!("tmpfs = {:?}", ["/bin"; 64]), "", "true");
        let events = node.batch("copies", &copies).unwrap_err();
        assert!(events.contains("exceed the task's memory limit"), "{events}");
        let refused = task("t", "podman", "userns = \"ns:/run/userns\"", "", "true");
        let warning = node.submit("refused", "batch", &refused);
        assert!(warning.contains("driver `podman`: config key `userns`"), "{warning}");

        let ports = "network {\nport \"http\" {\nstatic = 8080\nto = 80\n}\n}\n\
                     constraint {\nattribute = \"${attr.driver.podman.rootless}\"\nvalue = false\n}\n";
        let server = task("a", "podman", "ports = [\"http\"]", "", &web_server("pod", "80"));
        let sidecar = task("b", "podman", "network_mode = \"task:a\"", "", "sleep 1000");
        let alloc = node.service("pod", &format!("{ports}{server}{sidecar}"));
        await_page(&node.neighbour, &format!("{LAN}:8080"), "pod");
        node.await_page_in(&alloc, "b", "127.0.0.1", "pod");
        node.agent.kill();
        node.agent.launch();
        assert_eq!(node.started("pod"), alloc);
        assert_eq!(node.exec(&alloc, "a", "cat /local/index.html"), "pod");
    });
}

#[test]
fn images_come_from_short_names_and_archives() {
    with_agent(STEAD, "", |node| {
        let archive = node.agent.dir().join("own.tar");
        std::fs::write(&archive, busybox_archive(&json!({"Env": ["ORIGIN=archive"]}))).unwrap();
        let path = archive.to_str().unwrap();
        node.agent.ok(&["image", "load", "-name", "localhost/built", path]);
        let copy = format!("cp {path} ../t/local/own.tar");
        let copy = task("copy", "raw_exec", "", "lifecycle { hook = \"prestart\" }", &copy);
        for (name, image, first) in [
            ("short", "built".to_owned(), ""),
            ("host", format!("docker-archive:{path}"), ""),
            ("relative", "docker-archive:local/own.tar".to_owned(), copy.as_str()),
        ] {
            let main = task("t", "podman", &format!("image = {image:?}"), "", "echo $ORIGIN");
            assert_eq!(node.batch(name, &format!("{first}{main}")).unwrap(), "archive\n");
        }
        let events = node.agent.allocs("short")[0]["TaskStates"].to_string();
        assert!(!events.contains("Downloading"), "a stored `latest` is not pulled: {events}");
    });
}

#[test]
fn plugin_block_opens_only_what_it_says() {
    const BLOCK: &str =
        "plugin \"nomad-driver-podman\" {\nconfig {\nsocket_path = \"unix:///a.sock\"\n}\n}";
    with_agent(STEAD, BLOCK, |node| {
        let mount = format!("volumes = [\"{}:/host:ro\"]", node.agent.dir().display());
        let reader = |driver| task("t", driver, &mount, "", "ls /host/agent.hcl");
        let events = node.batch("closed", &reader("podman")).unwrap_err();
        assert!(events.contains("nomad-driver-podman"), "{events}");
        assert!(node.agent.log().contains("`socket_path` has no effect"));
        node.reconfigure("socket_path = \"unix:///a.sock\"", "volumes { enabled = true }");
        assert_eq!(node.batch("open", &reader("podman")).unwrap(), "/host/agent.hcl\n");
        assert!(node.batch("docker", &reader("docker")).unwrap_err().contains("not allowed"));
        let privileged = task("t", "podman", "privileged = true", "", "true");
        assert!(node.batch("privileged", &privileged).unwrap_err().contains("allow_privileged"));
    });
}

#[test]
fn denying_docker_denies_podman() {
    let agent = Agent::with(STEAD, "client {\noptions { \"driver.denylist\" = \"docker\" }\n}");
    let drivers = &agent.api("/v1/nodes")[0]["Drivers"];
    assert!(drivers["podman"].is_null() && !drivers["raw_exec"].is_null(), "{drivers}");
}
