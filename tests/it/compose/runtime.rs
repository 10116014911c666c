//! The behaviour of converted projects, with real containers.

use serde_json::{Value, json};
use stead_testkit::lab::{
    Isolated, LAN, PUBLIC, await_page, busybox_archive, eventually, id, page, task, with_agent,
};

use crate::STEAD;

/// Starts every file. A service's `command` is one script.
const HEADER: &str = "
x-base: &base
  image: web:1
  entrypoint: [/bin/busybox, sh, -c]
  stop_signal: SIGKILL
  restart: always
  deploy: {update_config: {monitor: 100ms}}
";

/// Writes a project's files, and runs `stead compose up` with `flags`.
fn up(node: &Isolated, name: &str, yaml: &str, env: &str, flags: &[&str]) -> String {
    let dir = node.agent.dir().join(name);
    std::fs::create_dir_all(&dir).unwrap();
    let file = dir.join("compose.yaml");
    std::fs::write(&file, format!("{HEADER}{yaml}")).unwrap();
    std::fs::write(dir.join(".env"), env).unwrap();
    node.agent.ok(&[&["compose", "up", "-file", file.to_str().unwrap()][..], flags].concat())
}

/// Returns the allocations of a service, newest first.
fn allocs(node: &Isolated, project: &str, service: &str) -> Vec<Value> {
    node.agent.allocs(project).into_iter().filter(|alloc| alloc["TaskGroup"] == service).collect()
}

fn newest(node: &Isolated, project: &str, service: &str) -> Value {
    eventually(&format!("{service} is placed"), || {
        allocs(node, project, service).into_iter().next()
    })
}

/// Runs a script in the newest allocation of a service.
fn exec(node: &Isolated, project: &str, service: &str, script: &str) -> String {
    node.exec(&id(&newest(node, project, service)), service, script)
}

fn await_deployment(node: &Isolated, project: &str, status: &str) {
    eventually(&format!("the deployment of {project} is {status}"), || {
        let version = node.agent.api(&format!("/v1/job/{project}"))["Version"].clone();
        let deployment = node.agent.api(&format!("/v1/job/{project}/deployment"));
        (deployment["JobVersion"] == version && deployment["Status"] == status).then_some(())
    });
}

/// Waits until the last event of a service is `message`.
fn await_event(node: &Isolated, project: &str, service: &str, message: &str) {
    eventually(&format!("{service} reports {message}"), || {
        let alloc = newest(node, project, service);
        let last = alloc["TaskStates"][service]["Events"].as_array()?.last()?;
        (last["DisplayMessage"] == message).then_some(())
    });
}

const SHOP: &str = r#"
services:
  db:
    <<: *base
    command: ["echo db >>/data/log; /bin/busybox ln -s busybox /bin/sh; exec sleep 1000"]
    volumes: [data:/data]
    healthcheck: {test: "test -e /${FLAG}", interval: 1s, retries: 1000}
  migrate:
    <<: *base
    restart: "no"
    command: ["echo migrate-${SCHEMA} >>/data/log"]
    volumes: [data:/data]
    depends_on: {db: {condition: service_healthy}}
  web:
    <<: *base
    command: ["echo web >>/data/log; exec sleep 1000"]
    environment: {TITLE: "${TITLE}"}
    volumes: [data:/data]
    depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully}}
volumes: {data: {}}
"#;

#[test]
fn dependencies_order_an_up_and_a_reboot_but_not_a_restart_after_a_crash() {
    with_agent(STEAD, "", |node| {
        let env = |schema: &str, title: &str| {
            format!("FLAG=dev/shm/ready\nSCHEMA={schema}\nTITLE={title}\n")
        };
        let log = |node: &Isolated| exec(node, "shop", "db", "echo $(cat /data/log)");
        let take_log = |node: &Isolated, expected: &str| {
            eventually(&format!("the log is {expected}"), || (log(node) == expected).then_some(()));
            exec(node, "shop", "db", ": >/data/log");
        };
        let start_db = |node: &Isolated| {
            await_event(node, "shop", "web", "Waiting for `db` to become healthy");
            take_log(node, "db");
            exec(node, "shop", "db", "touch /dev/shm/ready");
        };
        up(node, "shop", SHOP, &env("1", "a"), &["-no-wait"]);
        start_db(node);
        await_deployment(node, "shop", "successful");
        take_log(node, "migrate-1 web");
        node.agent.ok(&["system", "gc"]);
        up(node, "shop", SHOP, &env("1", "b"), &[]);
        take_log(node, "migrate-1 web");
        assert_eq!(allocs(node, "shop", "migrate").len(), 1);

        // Only an `up` repeats the one-shot.
        node.agent.terminate_for_host_shutdown();
        node.agent.launch();
        start_db(node);
        take_log(node, "web");

        // The next agent finds the requests of an `up`.
        node.agent.ok(&["compose", "-p", "shop", "stop"]);
        up(node, "shop", SHOP, &env("1", "b"), &["-no-wait"]);
        await_event(node, "shop", "migrate", "Waiting for `db` to become healthy");
        node.agent.kill();
        node.agent.launch();
        start_db(node);
        await_deployment(node, "shop", "successful");
        take_log(node, "migrate-1 web");

        node.agent.ok(&["compose", "-p", "shop", "restart", "db"]);
        take_log(node, "db");
        node.agent.ok(&["alloc", "signal", "-s", "SIGKILL", &id(&newest(node, "shop", "web"))]);
        take_log(node, "web");

        exec(node, "shop", "db", "touch /dev/shm/ready");
        up(node, "shop", SHOP, &env("'3; exit 1; echo'", "c"), &["-no-wait"]);
        await_deployment(node, "shop", "failed");
        await_event(node, "shop", "web", "Waiting for `migrate` to complete; it has failed");
    });
}

const INDEPENDENT: &str = r#"
services:
  bad:
    <<: *base
    restart: "no"
    environment: [V]
    command: ["test $$V != 2 && exec sleep 1000"]
    healthcheck: {test: [CMD, /bin/busybox, sh, -c, "test $$V != 2"], interval: 1s}
  after: {<<: *base, environment: [V], command: [sleep 1000], depends_on: {bad: {condition: service_healthy}}}
  good: {<<: *base, environment: [V], command: [sleep 1000], scale: 3}
"#;

#[test]
fn a_failed_update_keeps_its_old_containers_and_lets_the_others_finish() {
    with_agent(STEAD, "", |node| {
        let versions = || {
            let wanted = ["bad", "after", "good"].into_iter().flat_map(|name| {
                let all = allocs(node, "p", name).into_iter();
                all.filter(|it| it["DesiredStatus"] == "run").map(move |it| (id(&it), name))
            });
            wanted.map(|(id, name)| node.exec(&id, name, "echo $V")).collect::<String>()
        };
        up(node, "p", INDEPENDENT, "V=1", &[]);
        node.agent.job("p/.env", "V=2");
        let file = node.agent.dir().join("p/compose.yaml");
        for _ in 0..2 {
            let out = node.agent.cli(&["compose", "up", "-f", file.to_str().unwrap()]);
            let text = String::from_utf8_lossy(&out.stderr);
            assert_eq!(out.status.code(), Some(1), "{text}");
            assert!(
                text.contains("p-bad-1 exited (1)") && text.contains("p-after-1 was not started"),
                "{text}"
            );
            eventually("only `good` is updated", || (versions() == "11222").then_some(()));
        }
        up(node, "p", INDEPENDENT, "V=3", &[]);
        assert_eq!(versions(), "33333");
    });
}

const CHAIN: &str = r#"
x-slow: &slow
  <<: *base
  stop_signal: SIGTERM
  volumes: [log:/log]
  command: ["trap 'sleep $$DELAY; echo $$DELAY >>/log/stops; exit' TERM; touch /ready; sleep 1000 & wait", "${V}"]
  healthcheck: {test: [CMD, /bin/busybox, test, -e, /ready], interval: 1s, retries: 100}
services:
  db: {<<: *slow, environment: {DELAY: "0"}}
  vpn: {<<: *slow, environment: {DELAY: "0.3"}, links: [db]}
  app: {<<: *slow, environment: {DELAY: "0.6"}, network_mode: "service:vpn"}
volumes: {log: {}}
"#;

#[test]
fn an_update_and_a_purge_stop_dependents_first() {
    with_agent(STEAD, "", |node| {
        let stops = || exec(node, "p", "db", "echo $(cat /log/stops); rm /log/stops");
        up(node, "p", CHAIN, "V=1", &[]);
        up(node, "p", CHAIN, "V=2", &[]);
        assert_eq!(stops(), "0.6 0.3 0");
        node.agent.ok(&["job", "stop", "-purge", "p"]);
        up(node, "p", CHAIN, "V=2", &[]);
        assert_eq!(stops(), "0.6 0.3 0");
    });
}

const SITE: &str = r#"
services:
  db:
    <<: *base
    container_name: postgres
    hostname: primary
    command: ["mkdir /w; echo ${TEXT} >/w/index.html; exec httpd -f -h /w -p ${PORT:-5432}"]
    healthcheck: {test: [CMD, /bin/busybox, wget, -Y, "off", -qO-, "http://db:5432/"], interval: 1s}
    scale: ${COUNT:-1}
  app:
    <<: *base
    command: ["mkdir /w; echo app-${NAME} >/w/index.html; exec httpd -f -h /w -p 80"]
    networks: {default: {}, proxy: {aliases: ["app-${NAME}"]}}
networks: {proxy: {external: true}}
"#;

#[test]
fn names_stay_in_their_project_and_follow_the_healthy_instance() {
    with_agent(STEAD, "", |node| {
        let service = "service {\nname = \"db\"\nprovider = \"nomad\"\n}";
        let other = node.service("catalog", &task("t", "docker", "", service, "sleep 1000"));
        up(node, "one", SITE, "NAME=one\nTEXT=first", &["-no-wait"]);
        up(node, "two", SITE, "NAME=two\nTEXT=second", &[]);
        await_deployment(node, "one", "successful");
        let get = |node: &Isolated, project: &str, address: &str| {
            exec(node, project, "app", &format!("timeout 2 wget -Y off -qO- http://{address}/"))
        };
        for name in ["db", "postgres", "primary"] {
            assert_eq!(get(node, "one", &format!("{name}:5432")), "first");
        }
        assert_eq!(get(node, "two", "db:5432"), "second");
        assert_eq!(get(node, "two", "app-one"), "app-one", "they share the external network");
        let lookup = |name: &str| format!("nslookup -type=a {name}.service.stead | grep -c ^Name");
        assert_eq!(node.exec(&other, "t", &lookup("postgres.default")), "0");
        assert_eq!(node.exec(&other, "t", &lookup("db")), "1");

        // A version that never listens gets no request, and neither update loses one.
        let requests = "(while :; do wget -Y off -qO- http://db:5432/ || echo lost; usleep 20000; \
                        done >/seen 2>/dev/null </dev/null &) ; sleep 1000";
        let watcher = format!(
            "  watcher:\n    <<: *base\n    command: ['{requests}']\n    depends_on: [db]\nnetworks:"
        );
        let watched = SITE.replace("\nnetworks:", &format!("\n{watcher}"));
        up(node, "one", &watched, "NAME=one\nTEXT=first", &[]);
        up(node, "one", &watched, "NAME=one\nTEXT=broken\nPORT=1", &["-no-wait"]);
        eventually("the broken version runs", || {
            let all = allocs(node, "one", "db");
            (all.len() == 2 && all[0]["ClientStatus"] == "running").then_some(())
        });
        assert_eq!(get(node, "one", "db:5432"), "first");
        up(node, "one", &watched, "NAME=one\nTEXT=third", &["-no-wait"]);
        up(node, "two", SITE, "NAME=two\nTEXT=second\nCOUNT=0", &["-no-wait"]);
        eventually("the old versions have stopped", || {
            let old = allocs(node, "one", "db").split_off(1);
            let mut old = old.into_iter().chain(allocs(node, "two", "db"));
            let is_replaced = allocs(node, "one", "db").len() == 3;
            (is_replaced && old.all(|alloc| alloc["ClientStatus"] == "complete")).then_some(())
        });
        for name in ["db", "db.default"] {
            assert_eq!(exec(node, "two", "app", &lookup(name)), "0", "{name} is not the catalog's");
        }
        node.agent.terminate();
        node.agent.launch();
        assert_eq!(get(node, "one", "db:5432"), "third");
        assert_eq!(exec(node, "one", "watcher", "echo $(sort -u /seen)"), "first third");
    });
}

const VALUE: &str = "a \"b\" $c ${d} ${NOMAD_DC} $${e} {{ f }} %{g} #h\n\\i";

const APP: &str = r#"
services:
  app:
    <<: *base
    command: ['printf %s "$$1" >/arg; printf %s "$$2" >/literal; exec sleep 1000', sh, "<${VALUE}>", "$${WHOLE}"]
    environment: {WHOLE: "${VALUE}", URL: "x://$$${VALUE}@db", PLAIN: "$${NOMAD_DC} %{x}", ROUND: "${ROUND}"}
    secrets: [{source: key, uid: "7", mode: 0400}]
    configs: [{source: site, target: /etc/site.conf}]
    volumes: [/cache, "tools:/bin", "./files:/files"]
    tmpfs: ["/run:size=1m", "/opt:exec,uid=7"]
    ulimits: {nofile: 777}
    sysctls: {net.core.somaxconn: 555}
    shm_size: 2m
    cap_drop: [CHOWN]
    init: true
    ports: ["8080:80", "8081:80"]
  side:
    <<: *base
    command: ["cd /local; echo side >index.html; exec httpd -f -p 80"]
    network_mode: service:app
    mem_limit: 48m
    cpus: 0.5
  done:
    <<: *base
    restart: on-failure
    user: "7:8"
    command: ["id -u; test -e /alloc/tmp/tried || ! touch /alloc/tmp/tried"]
volumes: {tools: {}}
secrets: {key: {environment: VALUE}}
configs: {site: {content: "{{ a }} {{{ $${b}\n"}}
"#;

/// Returns a control file of a task's cgroup, under the name of either cgroup version.
fn cgroup_value(alloc: &str, task: &str, controller: &str, files: [&str; 2]) -> String {
    let find = format!(
        "cd /sys/fs/cgroup; test -e cgroup.controllers || cd {controller}
         cd \"$(find -L . -maxdepth 5 -name {alloc}.{task} -print -quit)\"; cat {} || cat {}",
        files[0], files[1]
    );
    let out = std::process::Command::new("sh").args(["-c", &find]).output().unwrap();
    String::from_utf8_lossy(&out.stdout).split_whitespace().next().unwrap_or_default().to_owned()
}

#[test]
fn containers_get_their_values_files_ports_and_limits() {
    let config = "client {\nmemory_total_mb = 1900\ncpu_total_compute = 2000\n}\n\
                  plugin \"docker\" {\nconfig {\nvolumes { enabled = true }\n}\n}";
    with_agent(STEAD, config, |node| {
        let env = |round: u8| format!("ROUND={round}\nVALUE='{VALUE}'\n");
        let archive = node.agent.dir().join("volumes.tar");
        std::fs::write(&archive, busybox_archive(&json!({"Volumes": {"/cache": {}}}))).unwrap();
        assert!(node.agent.as_root(&["image", "load", archive.to_str().unwrap()]).status.success());
        let output = up(node, "app", APP, &env(1), &["-public", "8081"]);
        let warns = |name: &str| output.contains(&format!("{name}-1 The image keeps data in"));
        assert!(warns("side") && !warns("app"), "{output}");
        let run = |script: &str| exec(node, "app", "app", script);
        for (script, expected) in [
            ("printf %s \"$WHOLE\"", VALUE),
            ("printf %s \"$URL\"", &format!("x://${VALUE}@db")),
            ("cat /arg", &format!("<{VALUE}>")),
            ("cat /run/secrets/key", VALUE),
            ("echo $PLAIN $(cat /literal)", "${NOMAD_DC} %{x} ${WHOLE}"),
            ("cat /etc/site.conf", "{{ a }} {{{ ${b}"),
            ("stat -c '%u %a' /run/secrets/key", "7 400"),
            ("echo $(ulimit -n) $(cat /proc/sys/net/core/somaxconn)", "777 555"),
            ("echo $(df -k /run /dev/shm | awk 'NR>1 {print $2}')", "1024 2048"),
            ("cp /bin/busybox /opt; /opt/busybox stat -c %u /opt", "7"),
            ("touch /cache/kept /files/made; chown 1 /cache/kept || echo denied", "denied"),
            ("dd if=/dev/zero of=/dev/null bs=350M count=1 && echo survived", "survived"),
        ] {
            assert_eq!(run(script), expected, "{script}");
        }
        assert!(node.agent.dir().join("app/files/made").exists());
        assert!(!node.agent.api("/v1/job/app").to_string().contains("{{ f }}"));

        let alloc = id(&newest(node, "app", "app"));
        let memory =
            cgroup_value(&alloc, "side", "memory", ["memory.max", "memory.limit_in_bytes"]);
        let cpu = cgroup_value(&alloc, "side", "cpu", ["cpu.max", "cpu.cfs_quota_us"]);
        assert_eq!((memory.as_str(), cpu.as_str()), ("50331648", "50000"));
        await_page(&node.neighbour, &format!("{LAN}:8080"), "side");
        await_page(&node.internet, &format!("{PUBLIC}:8081"), "side");

        up(node, "app", APP, &env(2), &["-no-wait"]);
        let services: Vec<String> =
            (0..20).map(|n| format!("  s{n}: {{image: 'web:1'}}")).collect();
        let yaml = format!("services:\n{}\n", services.join("\n"));
        let file = node.agent.job("many.yaml", &yaml);
        let job = node.agent.ok(&["compose", "convert", "-f", &file, "-p", "many", "-output", "-"]);
        let plan = node.agent.cli(&["job", "plan", &node.agent.job("many.hcl", &job)]);
        let plan = String::from_utf8_lossy(&plan.stdout).into_owned();
        assert!(plan.contains("All tasks successfully allocated"), "{plan}");
        await_deployment(node, "app", "successful");
        assert_eq!(run("echo $ROUND $(ls /cache)"), "2 kept");
        await_page(&node.internet, &format!("{PUBLIC}:8081"), "side");
        assert_eq!(page(&node.internet, &format!("{PUBLIC}:8080")), None);
        let done = allocs(node, "app", "done");
        assert_eq!(
            (done.len(), &done[0]["TaskStates"]["done"]["State"]),
            (1, &Value::from("dead"))
        );
        assert!(node.agent.ok(&["alloc", "logs", &id(&done[0])]).starts_with("7\n7\n"));
    });
}

#[test]
fn an_operator_does_not_authorize_the_host_paths_that_another_user_has_stored() {
    with_agent(STEAD, "acl {\nenabled = true\n}\n", |node| {
        let agent = &node.agent;
        let root = |args: &[&str]| super::as_root(agent, args);
        let policy = agent.job("policy.hcl", "namespace \"default\" { policy = \"write\" }");
        root(&["acl", "policy", "apply", "writer", &policy]);
        let token = root(&["acl", "token", "create", "-policy", "writer", "-t", "{{.SecretID}}"]);
        let yaml = "name: p\nservices: {a: {image: 'web:1', scale: 0, volumes: [./data:/data]}}\n\
                    networks: {default: {driver: macvlan, driver_opts: {parent: eth0}, \
                    ipam: {config: [{subnet: 10.5.0.0/24}]}}}";
        let text = root(&["compose", "convert", "-f", &agent.job("p.yaml", yaml), "-o", "-"]);
        let file = agent.job("p.hcl", &text);
        let is_authorized = || {
            let job = root(&["job", "inspect", "p"]);
            assert_eq!(job.contains("stead_host_links"), job.contains("stead_host_paths"));
            job.contains("stead_host_paths")
        };
        root(&["job", "run", "-detach", "-token", token.trim(), &file]);
        assert!(!is_authorized());
        let stored = agent.job("p.json", &root(&["job", "inspect", "p"]));
        root(&["job", "run", "-detach", "-json", &stored]);
        assert!(!is_authorized());
        root(&["job", "run", "-detach", &file]);
        assert!(is_authorized());
    });
}
