//! Tests of service DNS, queried from a task with the C library's resolver.

use std::net::UdpSocket;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use stead_testkit::lab::{Agent, Cluster, Lan, client_of, eventually};

use crate::STEAD;

const WEB: &str = r#"
job "web" {
  group "app" {
    network {
      port "http" {}
    }
    service {
      name     = "web"
      provider = "nomad"
      port     = "http"
    }
    task "main" {
      driver = "raw_exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
    }
  }
}
"#;

const RESOLVER: &str = r#"
job "asker" {
  group "app" {
    network {
      mode = "bridge"
    }
    task "main" {
      driver = "exec"
      config {
        command = "/bin/sleep"
        args    = ["1000"]
      }
    }
  }
}
"#;

/// Waits until `name` resolves to `address` in the task, or fails to resolve if that is `None`.
fn wait_until_resolves(server: &Agent, task: &str, name: &str, address: Option<&str>) {
    eventually(&format!("{name} resolves to {address:?}"), || {
        let asked = ["alloc", "exec", "-i=false", task, "/usr/bin/getent", "ahostsv4", name];
        let out = server.cli(&asked);
        let text = String::from_utf8_lossy(&out.stdout);
        match address {
            Some(address) => text.starts_with(address).then_some(()),
            // getent(1) exits with 2 if the name is not found.
            None => (out.status.code() == Some(2)).then_some(()),
        }
    });
}

#[test]
fn service_name_resolves_while_the_service_runs() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("web.hcl", WEB);
    cluster.server.run_job("asker.hcl", RESOLVER);
    cluster.server.await_alloc("web", "running");
    let asker = cluster.server.alloc_with("asker", "running");
    let address = cluster.client.ip.clone();
    for name in ["web", "web.default", "web.service.stead", "web.default.service.stead."] {
        wait_until_resolves(&cluster.server, &asker, name, Some(&address));
    }

    cluster.client.kill();
    cluster.client.spawn();
    wait_until_resolves(&cluster.server, &asker, "web", Some(&address));

    cluster.server.ok(&["job", "stop", "-detach", "web"]);
    wait_until_resolves(&cluster.server, &asker, "web.default.service.stead.", None);
}

/// Gives the calling thread and its children the files of a host with systemd-resolved. Nothing
/// listens at the upstream address.
const RESOLVED_FILES: &str = "mount --make-rslave /; mount -t tmpfs none /run
    mkdir -p /run/upper /run/work /run/systemd/resolve
    mount -t overlay none -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc
    echo 'nameserver 127.0.0.53' >/run/systemd/resolve/stub-resolv.conf
    echo 'nameserver 127.0.0.9' >/run/systemd/resolve/resolv.conf
    ln -sfn ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf";

/// Answers each query with the address 100.64.0.99, until none arrives for a minute or an empty
/// datagram arrives.
fn serve_stub(socket: &UdpSocket) {
    const RECORD: [u8; 16] = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4, 100, 64, 0, 99];
    socket.set_read_timeout(Some(Duration::from_mins(1))).unwrap();
    let mut query = [0; 512];
    while let Ok((12.., from)) = socket.recv_from(&mut query) {
        let end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 5;
        let header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
        socket.send_to(&[&header, &query[12..end], &RECORD].concat(), from).unwrap();
    }
}

#[test]
fn exec_task_resolves_names_that_only_systemd_resolved_knows() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let test = std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let mounted = stead_sys::command::command("sh").args(["-ec", RESOLVED_FILES]).output();
        assert!(mounted.as_ref().unwrap().status.success(), "{mounted:?}");
        let cluster = Cluster::new(&lan);
        let socket = cluster.client.on(|| UdpSocket::bind("127.0.0.53:53").unwrap());
        let sender = socket.try_clone().unwrap();
        let stub = std::thread::spawn(move || serve_stub(&socket));
        cluster.server.run_job("asker.hcl", RESOLVER);
        let asker = cluster.server.await_alloc("asker", "running");
        let asker = asker["ID"].as_str().unwrap();
        wait_until_resolves(&cluster.server, asker, "nas.tailnet.example.", Some("100.64.0.99"));
        sender.send_to(&[], "127.0.0.53:53").unwrap();
        stub.join().unwrap();
    });
    test.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
}

/// Resolves `web` in a loop, and logs each result.
fn looping_resolver() -> String {
    let script = "while :; do getent ahostsv4 web >/dev/null && echo found || echo missing; sleep 0.02; done";
    RESOLVER
        .replace("/bin/sleep", "/bin/sh")
        .replace("[\"1000\"]", &format!("[\"-c\", \"{script}\"]"))
}

#[test]
fn service_names_resolve_throughout_an_agent_restart() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let mut cluster = Cluster::new(&lan);
    cluster.server.run_job("web.hcl", WEB);
    cluster.server.run_job("asker.hcl", &looping_resolver());
    let asker = cluster.server.alloc_with("asker", "running");
    let log = cluster.client.dir().join("data/alloc").join(asker).join("alloc/logs/main.stdout.0");
    let read = || std::fs::read_to_string(&log).unwrap_or_default();
    let first = eventually("web resolves", || read().find("found"));
    let wait_for_lookups = || {
        let before = read().len();
        eventually("the task makes more lookups", || (read().len() > before + 30).then_some(()));
    };

    cluster.client.terminate();
    wait_for_lookups();
    cluster.client.spawn();
    eventually("the standby exits", || {
        let sockets = cluster.client.on(|| std::fs::read_to_string("/proc/thread-self/net/udp"));
        (!sockets.unwrap().contains("0200007F:122D")).then_some(())
    });
    wait_for_lookups();
    assert!(!read()[first..].contains("missing"), "{}", cluster.client.log());
}

/// Renders the instances of `web` to a file, and is signalled on each change.
const READER: &str = r#"
job "reader" {
  group "app" {
    constraint {
      attribute = "${node.unique.name}"
      value     = "NODE"
    }
    task "main" {
      driver = "raw_exec"
      template {
        destination   = "local/web"
        change_mode   = "signal"
        change_signal = "SIGHUP"
        data          = "{{ range nomadService \"web\" }}{{ .Address }}{{ else }}nobody{{ end }}"
      }
      config {
        command = "/bin/bash"
        args    = ["-c", "trap 'cat local/web; echo; cp local/web TOLD' HUP; while :; do sleep 1000 & wait $!; done"]
      }
    }
  }
}
"#;

/// Runs until SIGTERM, then records the reader's view at that moment.
const SERVES: &str = r#"
        command = "/bin/bash"
        args    = ["-c", "trap 'cp TOLD TOLD.last; exit' TERM; while :; do sleep 1000 & wait $!; done"]
      }
      kill_signal = "SIGTERM"
"#;

#[test]
fn a_service_on_one_machine_is_known_on_the_others() {
    let Some(lan) = Lan::new(STEAD) else { return };
    let server = lan.server();
    // Dropped after the cluster, which waits for its tasks.
    let mut reads = lan.agent("client", &client_of(&server.ip));
    reads.spawn();
    server.wait_for_nodes("ready", 1);
    let mut serves = lan.agent("client", &client_of(&server.ip));
    serves.spawn();
    server.wait_for_nodes("ready", 2);
    let name = |agent: &Agent| format!("client-{}", agent.ip.rsplit('.').next().unwrap());
    let on = |agent: &Agent, job: &str| {
        let node = format!("value = \"{}\"", name(agent));
        let constraint = format!(
            "group \"app\" {{\n    constraint {{\n      attribute = \"${{node.unique.name}}\"\n      {node}\n    }}"
        );
        job.replacen("group \"app\" {", &constraint, 1)
    };
    let address = serves.ip.clone();
    let seen_file = server.dir().join("told");
    let with_seen_file = |job: &str| job.replace("TOLD", &seen_file.to_string_lossy());
    let sleeps = "\n        command = \"/bin/sleep\"\n        args    = [\"1000\"]\n      }\n";
    let web = with_seen_file(&on(&serves, &WEB.replace(sleeps, SERVES)));
    let (asker, reader) =
        (on(&reads, RESOLVER), with_seen_file(READER).replace("NODE", &name(&reads)));
    let cluster = Cluster { server, client: serves };
    let server = &cluster.server;
    server.run_job("reader.hcl", &reader);
    server.run_job("asker.hcl", &asker);
    let reader = server.alloc_with("reader", "running");
    let asker = server.alloc_with("asker", "running");
    let wait_for_log = |lines: &str| {
        eventually(&format!("the reader logged {lines:?}"), || {
            (server.ok(&["alloc", "logs", "-stdout", &reader]) == lines).then_some(())
        });
    };
    server.run_job("web.hcl", &web);
    wait_for_log(&format!("{address}\n"));
    wait_until_resolves(server, &asker, "web", Some(&address));
    server.ok(&["job", "stop", "-detach", "web"]);
    wait_for_log(&format!("{address}\nnobody\n"));
    let last = seen_file.with_extension("last");
    // The file exists shortly before it has content.
    let read_last = || std::fs::read_to_string(&last).ok().filter(|last| !last.is_empty());
    let last = eventually("the service task exits", read_last);
    assert_eq!(last, "nobody", "the task was stopped while it was still listed as an instance");
    wait_until_resolves(server, &asker, "web.default.service.stead.", None);
}
