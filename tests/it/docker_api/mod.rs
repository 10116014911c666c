//! The read-only Docker Engine API, with the real `docker` CLI and Traefik.
//!
//! The agent runs in a mount namespace with an empty `/run`, so this machine's Docker is out of reach.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use serde_json::{Value, json};
use stead_testkit::lab::{Isolated, await_page, eventually, job, task, web_server, with_agent};
use stead_testkit::{conda_program, require_root};

use crate::STEAD;

const SECRET: &str = "value-of-a-variable-5d1c";

/// A program that is killed with the test.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The task `cli`, which has the `docker` program and gets the socket from a host volume.
struct Cli<'a> {
    node: &'a Isolated,
    alloc: &'a str,
}

impl Cli<'_> {
    /// Returns the output of both streams.
    fn docker(&self, arguments: &str) -> String {
        let script = format!("/cli/docker -H unix:///run/docker.sock 2>&1 {arguments}");
        self.node.exec(self.alloc, "cli", &script)
    }

    fn json(&self, arguments: &str) -> Value {
        let text = self.docker(&format!("{arguments} --format '{{{{json .}}}}'"));
        serde_json::from_str(&text).unwrap_or_else(|_| panic!("docker {arguments}: {text}"))
    }
}

/// Starts the task `cli`, which also writes the events to a file.
fn start_cli(node: &Isolated) -> String {
    let volumes = "volume \"docker\" {\ntype = \"host\"\nsource = \"docker\"\n}\n\
                   volume \"cli\" {\ntype = \"host\"\nsource = \"cli\"\nread_only = true\n}\n";
    let mounts = "volume_mount {\nvolume = \"docker\"\ndestination = \"/run/docker.sock\"\n}\n\
                  volume_mount {\nvolume = \"cli\"\ndestination = \"/cli\"\n}";
    let script = "/cli/docker -H unix:///run/docker.sock events \
                  --format '{{.Action}} {{.Actor.Attributes.name}}' >/local/events; sleep 600";
    let task = task("cli", "exec", "", mounts, script).replace("memory = 32", "memory = 256");
    node.service("cli", &format!("{volumes}{task}"))
}

/// Starts a container that mounts the socket in both ways, and has a secret in its arguments and labels.
fn start_web(node: &Isolated) -> String {
    let config = r#"
ports           = ["http"]
readonly_rootfs = true
volumes         = ["/var/run/docker.sock:/var/run/docker.sock:ro"]
mount {
  type   = "bind"
  source = "/run/podman/podman.sock"
  target = "/podman.sock"
}
labels = {
  "traefik.enable"                = "true"
  "traefik.http.routers.web.rule" = "PathPrefix(`/`)"
  "job"                           = "${NOMAD_JOB_NAME}"
  "password"                      = "${PASSWORD}"
}"#;
    let env = format!("env {{\nPASSWORD = {SECRET:?}\n}}");
    let script = format!(": ${{PASSWORD}}; echo one; echo two >&2; {}", web_server("hello", "80"));
    let network = "network {\nport \"http\" {\nto = 80\n}\n}\n";
    node.service("web", &format!("{network}{}", task("web", "docker", config, &env, &script)))
}

/// Returns the socket of the container `name`, reached through its mounts.
fn socket_of(cli: &Cli<'_>, name: &str, target: &str) -> String {
    format!("unix:///proc/{}/root{target}", cli.json(&format!("inspect {name}"))["State"]["Pid"])
}

fn check_descriptions(cli: &Cli<'_>, web: &str, name: &str) {
    assert_eq!(cli.json("version")["Server"]["ApiVersion"], "1.47");
    assert_eq!(cli.json("info")["ContainersRunning"], 2);
    assert_eq!(cli.docker("ps --format '{{.Names}}'"), format!("{name}\ncli-{}", cli.alloc));
    let listed = cli.json(&format!("ps --filter label=com.hashicorp.nomad.alloc_id={web}"));
    assert_eq!((&listed["Image"], &listed["State"]), (&json!("web:1"), &json!("running")));
    assert!(listed["Ports"].as_str().unwrap().contains("->80/tcp"), "{listed}");

    let inspected = cli.json(&format!("inspect {name}"));
    let labels = &inspected["Config"]["Labels"];
    assert_eq!((&labels["job"], &labels["password"]), (&json!("web"), &json!("${PASSWORD}")));
    assert_eq!(inspected["Config"]["Env"], json!([]));
    let everything = format!("{inspected} {}", cli.docker("ps --no-trunc --format json"));
    assert!(!everything.contains(SECRET) && !everything.contains("ORIGIN"), "{everything}");
    assert_eq!(cli.json("image inspect web:1")["Id"], inspected["Image"]);
    assert_eq!(
        cli.docker("images --format '{{.Repository}}:{{.Tag}}' | sort"),
        "localhost/exec:latest\nweb:1"
    );
    assert!(cli.docker("system df --format '{{.Type}} {{.TotalCount}}'").contains("Containers 2"));
    assert_eq!(cli.docker("network ls --format '{{.Name}}'"), "bridge\nhost\nnone");

    let stats = cli.json(&format!("stats --no-stream {name}"));
    assert!(stats["MemUsage"].as_str().unwrap().ends_with("iB / 32MiB"), "{stats}");
    assert_eq!((&stats["CPUPerc"], &stats["PIDs"]), (&json!("0.00%"), &json!("1")));
    // The long argument makes the body larger than the socket's buffer.
    let run = "run web:1 $(seq 60000)".to_owned();
    for write in [run, format!("stop {name}"), format!("exec {name} true")] {
        let refusal = cli.docker(&write);
        assert!(refusal.contains("from daemon: stead's Docker API is read-only"), "{refusal}");
    }
}

fn check_logs(cli: &Cli<'_>, docker: &Path, web: &str, name: &str) {
    assert_eq!(cli.docker(&format!("logs {name} 2>/dev/null")), "one");
    let stamped = cli.docker(&format!("logs -t --tail 1 {name}"));
    let (time, text) = stamped.split_once(' ').unwrap();
    assert!(text == "two" && time.len() == 30, "{stamped}");

    let (socket, output) =
        (socket_of(cli, name, "/podman.sock"), cli.node.agent.dir().join("logs"));
    let mut follow = Command::new(docker);
    follow.args(["-H", &socket, "logs", "-f", name]).stderr(Stdio::null());
    let mut follow = Process(follow.stdout(File::create(&output).unwrap()).spawn().unwrap());
    let await_output = |text: &str| {
        eventually(text, || (std::fs::read_to_string(&output).unwrap() == text).then_some(()));
    };
    await_output("one\n");
    let since = jiff::Timestamp::now();
    cli.node.exec(web, "web", "echo three >/proc/1/fd/1");
    await_output("one\nthree\n");
    assert_eq!(cli.docker(&format!("logs --since {since} {name}")), "three");

    cli.node.agent.ok(&["alloc", "restart", web]);
    let status = eventually("following ends with the task", || follow.0.try_wait().unwrap());
    assert!(status.success());
    let expected = format!("kill {name}\ndie {name}\nstart {name}");
    eventually(&expected, || {
        cli.node.exec(cli.alloc, "cli", "cat /local/events").ends_with(&expected).then_some(())
    });
}

fn check_traefik(node: &Isolated, traefik: &Path, socket: &str) {
    let mut command = Command::new(traefik);
    command.current_dir(node.agent.dir()).env_clear().stdout(Stdio::null()).args([
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        "--entrypoints.web.address=127.0.0.1:8000",
        "--providers.docker.exposedbydefault=false",
        &format!("--providers.docker.endpoint={socket}"),
    ]);
    let _traefik = Process(command.spawn().unwrap());
    await_page(&node.host, "127.0.0.1:8000", "hello");
}

fn check_all(node: &mut Isolated, docker: &Path, traefik: &Path) {
    node.agent.ok(&["namespace", "apply", "other"]);
    let other = job("other", "service", &task("other", "raw_exec", "", "", "sleep 600"));
    let other = node.agent.job("other.hcl", &other);
    node.agent.ok(&["job", "run", "-detach", "-namespace", "other", &other]);
    let (alloc, web) = (start_cli(node), start_web(node));
    let (cli, name) = (Cli { node, alloc: &alloc }, format!("web-{web}"));
    check_descriptions(&cli, &web, &name);
    check_logs(&cli, docker, &web, &name);
    let socket = socket_of(&cli, &name, "/var/run/docker.sock");

    // The tasks keep running, and their sockets follow the new setting.
    node.reconfigure("node_wide_namespaces = []", "node_wide_namespaces = [\"def*\"]");
    let cli = Cli { node, alloc: &alloc };
    eventually("the socket shows the other namespace", || {
        (cli.docker("ps --filter name=^other- --format '{{.Image}}'") == "localhost/raw_exec")
            .then_some(())
    });
    assert_eq!(socket_of(&cli, &name, "/var/run/docker.sock"), socket);
    check_traefik(node, traefik, &socket);

    // A socket that exists on the host is mounted as it is.
    let _listener = UnixListener::bind("/var/run/docker.sock").unwrap();
    node.agent.ok(&["alloc", "restart", &alloc]);
    let inode = Path::new("/var/run/docker.sock").metadata().unwrap().ino().to_string();
    eventually("the task has the host's socket", || {
        (node.exec(&alloc, "cli", "stat -c %i /run/docker.sock") == inode).then_some(())
    });
    node.agent.ok(&["job", "stop", "-detach", "-namespace", "other", "other"]);
}

/// Moves this thread, and all that it starts, to a mount namespace with an empty `/run`.
fn hide_run() {
    unshare(CloneFlags::CLONE_NEWNS).unwrap();
    let none = None::<&str>;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_SLAVE, none).unwrap();
    mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), none).unwrap();
    assert_eq!(Path::new("/var/run").canonicalize().unwrap(), PathBuf::from("/run"));
}

#[test]
fn docker_cli_and_traefik_read_the_tasks_across_an_agent_restart() {
    if !require_root() {
        return;
    }
    let Some((docker, traefik)) = conda_program("docker").zip(conda_program("traefik")) else {
        return;
    };
    let config = format!(
        "client {{\ndocker_api {{\nenabled = true\nnode_wide_namespaces = []\n}}\n\
         host_volume \"docker\" {{\npath = \"/var/run/docker.sock\"\n}}\n\
         host_volume \"cli\" {{\npath = \"{}\"\nread_only = true\n}}\n}}",
        docker.parent().unwrap().display()
    );
    let test = std::thread::spawn(move || {
        hide_run();
        with_agent(STEAD, config.leak(), move |node| check_all(node, &docker, &traefik));
    });
    test.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

#[test]
fn a_plan_describes_the_socket_that_the_service_gets() {
    crate::scripts::scenario("it/docker_api/statement");
}

#[test]
fn traefik_routes_to_another_project_across_restarts() {
    if conda_program("traefik").is_some() {
        crate::scripts::scenario("it/docker_api/projects");
    }
}
