//! Moved data runs with the image that wrote it.

use std::fs;

use stead_testkit::lab::{Nodes, eventually};

use super::{job, only_copy, run_on, start_with_registry};
use crate::STEAD;
use crate::image::fixture::push_script;

#[test]
fn a_move_keeps_the_image_and_pins_it_only_if_the_tag_would_change_it() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    let Some(registry) = start_with_registry(&mut lab) else { return };
    let server = lab.server();
    for name in ["same", "newer", "cached", "stopped", "latest"] {
        let image = format!("{}/db:{name}", registry.host);
        let push = |build: &str| {
            let script = format!("echo {build} >>/data/starts; exec /bin/busybox sleep 999");
            server.on(|| push_script(&image, &script))
        };
        let starts = |node, count| {
            let file = only_copy(&lab, name, node).join("starts");
            let read = || fs::read_to_string(&file).ok().filter(|it| it.lines().count() >= count);
            eventually("the task has started", read)
        };
        if name == "cached" {
            push("older");
            lab.nodes[1].ok(&["image", "pull", &image]);
        }
        let digest = push("writer");
        let volumes = format!("volumes = [\"{name}:/data\"]");
        let text = job(name, "", &volumes, "kill_signal = \"SIGKILL\"", "exec /app");
        run_on(&lab, 0, &text.replace("web:1", &image));
        starts(0, 1);
        if !matches!(name, "same" | "cached") {
            push("newer");
        }
        if name == "stopped" {
            server.ok(&["job", "stop", name]);
        }

        let output = server.cli(&["job", "move", name, &lab.name(1)]);
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success(), "{said}");
        assert_eq!(said.contains("stead job upgrade"), name != "same", "{said}");
        if name == "stopped" {
            server.ok(&["job", "run", "job.hcl"]);
        }
        assert_eq!(starts(1, 2), "writer\nwriter\n", "{name}");
        let task = server.api(&format!("/v1/job/{name}"))["TaskGroups"][0]["Tasks"][0].take();
        let expected = if name == "same" { image } else { format!("{image}@{digest}") };
        assert_eq!(task["Config"]["image"], expected);
    }
}

#[test]
fn a_built_image_moves_with_its_project() {
    let Some(mut lab) = Nodes::new(STEAD) else { return };
    let Some(buildkitd) = stead_testkit::conda_program("buildkitd") else { return };
    let Some(_registry) = start_with_registry(&mut lab) else { return };
    let server = lab.server();
    let archive = server.dir().join("buildkit.tar").display().to_string();
    let script = format!(
        ". {}/tests/differential/functions.sh; stead() {{ :; }}
         ENGINE=stead ARCHIVE={archive} PATH=$PATH:{} buildkit_image",
        env!("CARGO_MANIFEST_DIR"),
        buildkitd.parent().unwrap().display()
    );
    assert!(std::process::Command::new("bash").args(["-ec", &script]).status().unwrap().success());
    for node in &lab.nodes[..2] {
        node.ok(&["image", "load", &archive]);
    }
    server.job("Dockerfile", "FROM scratch\nCOPY busybox /bin/\nCOPY Dockerfile /built\n");
    fs::copy("/bin/busybox", server.dir().join("busybox")).unwrap();
    let service = "{build: ., init: true, command: /bin/busybox sleep 999, volumes: [data:/data]}";
    server.job(
        "compose.yaml",
        &format!("name: own\nservices: {{app: {service}}}\nvolumes: {{data: {{}}}}\n"),
    );
    server.ok(&["compose", "up", "-node", &lab.name(0)]);
    server.ok(&["job", "move", "own", &lab.name(1)]);
    only_copy(&lab, "own_data", 1);
    server.ok(&["compose", "exec", "-T", "app", "/bin/busybox", "ls", "/built"]);
}
