//! The `stead compose` commands against one agent with ACLs and default driver settings.

use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use stead_testkit::lab::{
    Agent, Isolated, LAN, PUBLIC, await_page, busybox_archive, eventually, job, page, succeed,
    task, with_agent,
};

use crate::STEAD;
use crate::image::registry::Registry;

const FILE: &str = r#"
name: shop
x-base: &base
  image: web:1
  stop_signal: SIGKILL
services:
  web:
    <<: *base
    command: [/bin/busybox, sh, -c, 'echo one; echo two; echo $$WORD >/site/index.html; exec /bin/busybox httpd -f -p 80 -h /site']
    environment: [WORD=$WORD]
    ports: ["8080:80"]
    volumes: [./site:/site]
    depends_on:
      init: { condition: service_completed_successfully }
  init:
    <<: *base
    command: [/bin/busybox, echo, migrated]
  debug:
    <<: *base
    command: [/bin/busybox, sleep, "999"]
    profiles: [debug]
"#;

/// Runs `stead` as root. Returns whether it succeeded, and its output with single spaces.
fn run(agent: &Agent, line: &str) -> (bool, String) {
    let out = agent.as_root(&line.split(' ').collect::<Vec<_>>());
    let text = String::from_utf8([out.stdout, out.stderr].concat()).unwrap();
    println!("$ stead {line}\n{text}");
    (out.status.success(), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn succeeds(agent: &Agent, line: &str, parts: &[&str]) -> String {
    let (is_ok, text) = run(agent, line);
    assert!(is_ok && parts.iter().all(|part| text.contains(part)), "{line}: {parts:?}");
    text
}

fn fails(agent: &Agent, line: &str, parts: &[&str]) {
    let (is_ok, text) = run(agent, line);
    assert!(!is_ok && parts.iter().all(|part| text.contains(part)), "{line}: {parts:?}");
}

/// Creates a token with these capabilities, which may also write all variables.
fn token(agent: &Agent, name: &str, capabilities: &str) -> String {
    let rules = format!(
        "namespace \"default\" {{\ncapabilities = [\"read-job\", {capabilities}]\nvariables {{\n\
         path \"*\" {{\ncapabilities = [\"list\", \"read\", \"write\", \"destroy\"]\n}}\n}}\n}}"
    );
    succeeds(agent, &format!("acl policy apply {name} {}", agent.job("policy.hcl", &rules)), &[]);
    succeeds(agent, &format!("acl token create -policy {name} -t {{{{.SecretID}}}}"), &[])
}

fn check_inspection(agent: &Agent) {
    let text = succeeds(agent, "compose ps", &["web-1", "web:1", " Up ", "8080->80"]);
    assert!(!text.contains("init-1"));
    succeeds(agent, "compose ps -a init", &["init-1", "Exited (0)"]);
    let listed: Value =
        serde_json::from_str(&succeeds(agent, "compose -p shop ps -json web", &[])).unwrap();
    assert_eq!([&listed[0]["Service"], &listed[0]["State"]], ["web", "running"]);
    succeeds(agent, "compose logs", &["init-1 | migrated web-1 | one web-1 | two"]);
    assert_eq!(succeeds(agent, "compose -f compose.yaml logs --tail 1 web", &[]), "web-1 | two");
    fails(agent, "compose logs wbe", &["no service \"wbe\""]);
    assert_eq!(succeeds(agent, "compose config --profile debug --services", &[]), "web init debug");
}

/// An `up` that is refused leaves the variables as they were.
fn check_refusals(agent: &Agent) {
    let planner = token(agent, "planner", "\"parse-job\", \"plan-job\"");
    let other = "services:\n  app:\n    image: web:1\n    environment: [WORD=$WORD]\n";
    agent.job("other.yaml", other);
    let line = format!("compose up -f other.yaml -p other -token {planner}");
    fails(agent, &line, &["Permission denied"]);
    assert!(!succeeds(agent, "var list", &["nomad/jobs/shop/"]).contains("other"));

    // Only a management token may mount host paths on a default node.
    let deployer = token(agent, "deployer", "\"submit-job\"");
    fails(agent, &format!("compose up -token {deployer}"), &["will not start", "volumes {"]);
    fails(agent, "compose up -f other.yaml -p shop", &["not in these files: ", "-remove-orphans"]);

    let plain = task("t", "docker", "", "", "true");
    let plain = agent.job("plain.hcl", &job("plain", "batch", &plain));
    succeeds(agent, &format!("job run -detach {plain}"), &[]);
    fails(agent, "compose up -f other.yaml -p plain", &["not a Compose project"]);
    fails(agent, "compose down -p plain", &["not a Compose project"]);

    agent.job(
        "broken.yaml",
        &format!("{other}    command: [/bin/busybox, sh, -c, 'echo oops; exit 3']\n"),
    );
    fails(agent, "compose up -f broken.yaml -p broken", &["Exit Code: 3", "app-1 | oops"]);
    agent.job("build.yaml", "services:\n  app:\n    build: .\n");
    fails(agent, "compose up -f build.yaml -p build", &["build.yaml:3:"]);
}

/// A directory with the same project name neither replaces nor deletes the project.
fn check_other_directory(agent: &Agent) {
    std::fs::create_dir(agent.dir().join("copy")).unwrap();
    agent.job("copy/compose.yaml", FILE);
    for command in ["up", "down -v"] {
        let line = format!("compose -f copy/compose.yaml {command}");
        fails(agent, &line, &["was started in", "Nothing was changed", "`-p shop`"]);
    }
    succeeds(agent, "compose -f copy/compose.yaml -p shop up -dry-run", &["init unchanged"]);
}

/// Mistakes in commands and flags get their fix.
fn check_hints(agent: &Agent) {
    let reader = token(agent, "reader", "\"read-fs\"");
    for command in ["exec web true", "cp web:/site copy", "top", "stop web"] {
        fails(agent, &format!("compose -token {reader} {command}"), &["Permission denied"]);
    }
    fails(agent, "compose exec --privileged web true", &["allow_privileged"]);
    fails(agent, "compose up -domain web:8080=a.lan", &["`-domain web:80=a.lan`"]);
    fails(agent, "compose up -no-domain a.lan", &["no service or domain `a.lan`"]);
    succeeds(agent, "alloc exec -group web -job shop /bin/busybox ls /site", &["index.html"]);
}

/// An external volume must exist, and is kept even if it has the project's prefix.
fn check_external_volumes(agent: &Agent) {
    let file = "services:\n  app:\n    image: web:1\n    command: [/bin/busybox, 'true']\n    \
                volumes: [old:/old, new:/new]\nvolumes:\n  new:\n  old: {external: true, name: data_old}\n";
    agent.job("data.yaml", file);
    fails(agent, "compose up -f data.yaml -p data", &["external volume `data_old`"]);
    let spec =
        agent.job("old.hcl", "type = \"host\"\nname = \"data_old\"\nplugin_id = \"local\"\n");
    succeeds(agent, &format!("volume create {spec}"), &[]);
    succeeds(agent, "compose up -f data.yaml -p data", &["app-1 Exited"]);
    let parts = ["Deleted volume data_new", "Kept volume data_old"];
    succeeds(agent, "compose down -p data -volumes", &parts);
}

/// Images are pulled before anything changes, and a new image under the same name is an update.
fn check_images(lab: &mut Isolated) {
    let Some(registry) = Registry::start(None) else { return };
    let allowed = format!("client {{\ninsecure_registries = [{:?}]\n}}\nacl {{", registry.host);
    lab.reconfigure("acl {", &allowed);
    let agent = &lab.agent;
    let (name, archive) = (format!("{}/app:1", registry.host), agent.dir().join("app.tar"));
    let build = |version: &str| {
        let settings = json!({"Env": [format!("VERSION={version}")], "StopSignal": "SIGKILL"});
        std::fs::write(&archive, busybox_archive(&settings)).unwrap();
    };
    let push = |version: &str| {
        build(version);
        let mut skopeo = Command::new("skopeo");
        skopeo.args(["--insecure-policy", "copy", "--dest-tls-verify=false"]);
        skopeo.arg(format!("docker-archive:{}", archive.display()));
        succeed(skopeo.arg(format!("docker://{name}")));
    };
    let file = format!(
        "name: pulled\nservices:\n  app:\n    image: {name}\n    \
         command: [/bin/busybox, sh, -c, 'echo $$VERSION; exec /bin/busybox sleep 999']\n    \
         deploy: {{update_config: {{monitor: 100ms}}}}\n"
    );
    agent.job("pulled.yaml", &file);
    let up = "compose -f pulled.yaml up";
    fails(agent, up, &["Error pulling the image of \"app\"", "nothing was changed"]);
    succeeds(agent, "compose -p pulled ps", &["not running"]);
    fails(agent, "compose -f pulled.yaml pull", &["Error pulling"]);
    succeeds(agent, "compose -f pulled.yaml pull --ignore-pull-failures", &[]);
    push("first");
    succeeds(agent, up, &[&format!("Pulling {name}"), "layer ", "app create"]);
    push("second");
    assert!(!succeeds(agent, up, &["app unchanged"]).contains("Pulling"));
    succeeds(agent, &format!("{up} -pull always"), &["app update"]);
    succeeds(agent, "compose -p pulled logs", &["app-1 | second"]);
    build("third");
    succeeds(agent, &format!("image load -name {name} app.tar"), &[]);
    succeeds(agent, &format!("{up} -dry-run"), &["app update"]);
    succeeds(agent, up, &["app update"]);
    succeeds(agent, "compose -p pulled logs", &["app-1 | third"]);
    succeeds(agent, up, &["app unchanged"]);
    succeeds(agent, "compose -f pulled.yaml pull", &["Pulled"]);
    succeeds(agent, &format!("{up} -dry-run"), &["app update"]);
    agent.job("pulled.yaml", &file.replace("/bin/busybox, sh", "/bin/missing, sh"));
    fails(agent, up, &["The previous version of \"app\" keeps running"]);
}

fn check_conversion(agent: &Agent) {
    let text = succeeds(agent, "compose convert", &["stead job run shop.nomad.hcl"]);
    assert!(
        !text.contains("banana")
            && !succeeds(agent, "compose convert -o -", &[]).contains("banana")
    );
    fails(agent, "compose convert", &["already exists"]);
    let spec = text.split(' ').find_map(|word| word.strip_prefix('@')).unwrap();
    assert_eq!(agent.dir().join(spec).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    succeeds(agent, &format!("var put -force -out none @{spec}"), &[]);
    succeeds(agent, "job run shop.nomad.hcl", &[]);
}

#[test]
fn a_project_is_created_changed_inspected_and_removed() {
    with_agent(STEAD, "acl {\nenabled = true\n}\n", |lab| {
        let agent = &lab.agent;
        let (private, public) = (format!("{LAN}:8080"), format!("{PUBLIC}:8080"));
        agent.job("compose.yaml", FILE);
        agent.job(".env", "WORD=apple\n");
        succeeds(agent, "compose up -dry-run", &["init create web create"]);
        succeeds(agent, "compose ps", &["not running"]);
        let parts = ["debug create", "init-1 Exited", "web-1 Started", "-public web:8080"];
        succeeds(agent, "compose --profile debug up -d", &parts);
        await_page(&lab.neighbour, &private, "apple");
        assert_eq!(page(&lab.internet, &public), None);
        assert!(agent.dir().join("site/index.html").exists());
        succeeds(agent, "compose up", &["debug unchanged init unchanged web unchanged"]);
        check_inspection(agent);
        check_refusals(agent);
        check_other_directory(agent);
        check_hints(agent);
        check_external_volumes(agent);

        let log = agent.dir().join("followed");
        let mut follow = Command::new(STEAD);
        follow.args(["compose", "-p", "shop", "logs", "-f", "web", "-address"]);
        follow.arg(format!("unix://{}/data/api.sock", agent.dir().display())).stdin(Stdio::null());
        let follower = crate::ingress::pebble::Process::start(&lab.host, follow, &log);
        let await_lines = |count| {
            eventually("the lines are followed", || {
                let text = std::fs::read_to_string(&log).unwrap();
                (text.matches("web-1  | two\n").count() == count).then_some(())
            });
        };
        await_lines(1);
        agent.job(".env", "WORD=banana\n");
        succeeds(agent, "compose up web -public 8080", &["init unchanged web update", "internet"]);
        await_page(&lab.internet, &public, "banana");
        await_lines(2);
        drop(follower);
        succeeds(agent, "compose up", &["web unchanged", "internet"]);
        succeeds(agent, "compose up -dry-run -no-public 8080", &["web update"]);
        let rows = ["init update, restarts web unchanged"];
        succeeds(agent, "compose up -dry-run -force-recreate init", &rows);

        succeeds(agent, "var put nomad/jobs/shop/own a=b", &[]);
        succeeds(agent, "compose convert -o -", &["host_network = \"public\""]);
        succeeds(agent, "compose down", &["Removed project", "values and domains"]);
        assert!(!succeeds(agent, "var list", &["shop/own"]).contains("shop/web"));
        std::fs::remove_file(agent.dir().join("site/index.html")).unwrap();
        check_conversion(agent);
        await_page(&lab.neighbour, &private, "banana");
        check_images(lab);
    });
}

#[test]
fn a_plan_names_the_fault_of_a_file() {
    crate::scripts::scenario("it/compose/messages");
}
