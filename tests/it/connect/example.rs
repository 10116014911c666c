//! The unmodified jobs of `examples/connect`, on two of three nodes. Debian's programs stand in for
//! their registry images.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::Command;

use serde_json::json;
use sha2::{Digest as _, Sha256};
use stead_testkit::lab::{Agent, Nodes, eventually};
use stead_testkit::require_program;

use super::{await_healthy, curl};
use crate::STEAD;

const UNREACHABLE: &str = "The database is unreachable";

/// Loads an image named `tag` with `programs` and their libraries.
fn load_image(node: &Agent, tag: &str, programs: &[&str]) {
    let libraries = Command::new("ldd").args(programs).output().unwrap().stdout;
    let libraries: Vec<String> =
        BufReader::new(&libraries[..]).lines().map_while(Result::ok).collect();
    let words = libraries.iter().flat_map(|line| line.split_whitespace());
    let mut paths: BTreeSet<&str> =
        words.filter(|it| it.starts_with('/') && it.contains(".so")).collect();
    paths.extend(programs);
    let mut layer = tar::Builder::new(Vec::new());
    for path in paths {
        layer.append_path_with_name(path, &path[1..]).unwrap();
    }
    for applet in ["sh", "httpd", "nc", "sed", "tr"].iter().filter(|_| tag.contains("busybox")) {
        let mut header = tar::Header::new_gnu();
        header.set_metadata(&std::fs::metadata("/bin/busybox").unwrap());
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        layer.append_link(&mut header, format!("bin/{applet}"), "busybox").unwrap();
    }
    let layer = layer.into_inner().unwrap();
    let config = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": { "Env": ["PATH=/usr/bin:/bin"] },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{:x}", Sha256::digest(&layer))] },
    })
    .to_string();
    let name = format!("{:x}.json", Sha256::digest(&config));
    let manifest =
        json!([{ "Config": name, "RepoTags": [tag], "Layers": ["layer.tar"] }]).to_string();
    let file = node.dir().join("image.tar");
    let mut archive = tar::Builder::new(std::fs::File::create(&file).unwrap());
    let files = [
        (&*name, config.as_bytes()),
        ("layer.tar", &layer),
        ("manifest.json", manifest.as_bytes()),
    ];
    for (path, data) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(data.len() as u64);
        archive.append_data(&mut header, path, data).unwrap();
    }
    archive.finish().unwrap();
    node.ok(&["image", "load", file.to_str().unwrap()]);
}

/// Runs a job of the example while only `node` is eligible.
fn run_on(lab: &Nodes, node: usize, job: &str, file: &str) {
    for listed in lab.server().api("/v1/nodes").as_array().unwrap() {
        let flag = if listed["Name"] == lab.name(node) { "-enable" } else { "-disable" };
        lab.server().ok(&["node", "eligibility", flag, listed["ID"].as_str().unwrap()]);
    }
    let path = format!("{}/examples/connect/{file}", env!("CARGO_MANIFEST_DIR"));
    let output = lab.server().cli(&["job", "run", "-detach", &path]);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() && !text.contains("Warning"), "{text}");
    assert_eq!(lab.server().await_alloc(job, "running")["NodeName"], lab.name(node));
}

fn page(lab: &Nodes) -> String {
    curl(&lab.nodes[2], &[&format!("http://{}:8080/", lab.nodes[2].ip)])
}

fn visit(lab: &Nodes) -> Option<u32> {
    page(lab).strip_prefix("Visit ")?.parse().ok()
}

fn check(lab: &Nodes) -> (Option<i32>, String) {
    let output = lab.nodes[2].cli(&["connect", "intention", "check", "web", "db"]);
    (output.status.code(), String::from_utf8(output.stdout).unwrap().trim().to_owned())
}

#[test]
fn the_web_page_reaches_its_database_on_another_node_until_an_intention_denies_it() {
    if !require_program("redis-server") || !require_program("curl") {
        return;
    }
    let Some(mut lab) = Nodes::start(STEAD, 3, "") else { return };
    let redis = ["/usr/bin/redis-server", "/usr/bin/redis-cli"];
    load_image(&lab.nodes[1], "docker.io/library/redis:7", &redis);
    load_image(&lab.nodes[2], "docker.io/library/busybox:1", &["/bin/busybox"]);
    run_on(&lab, 1, "db", "db.nomad.hcl");
    run_on(&lab, 2, "web", "web.nomad.hcl");
    await_healthy(lab.server(), "db", 1);
    let first = eventually("the page counts a visit", || visit(&lab));
    assert_eq!(visit(&lab), Some(first + 1));
    assert_eq!(check(&lab), (Some(0), "Allowed: no intention matches".to_owned()));

    let created = lab.nodes[1].ok(&["connect", "intention", "create", "-deny", "web", "db"]);
    assert_eq!(created.trim(), "Created: default/web => default/db (deny)");
    eventually("the intention blocks the page", || (page(&lab) == UNREACHABLE).then_some(()));
    assert_eq!(check(&lab), (Some(2), "Denied: default/web => default/db (deny)".to_owned()));
    let status = lab.server().ok(&["connect", "status"]);
    assert!(status.contains("denied: the intention default/web => default/db denies"), "{status}");
    assert_eq!(status.matches("running").count(), 2, "{status}");

    // The proxies keep their tables without any agent.
    lab.nodes.iter_mut().for_each(Agent::kill);
    assert_eq!(page(&lab), UNREACHABLE);
    lab.nodes.iter_mut().for_each(Agent::spawn);
    lab.nodes.iter().for_each(Agent::wait_for_leader);
    assert_eq!(page(&lab), UNREACHABLE);

    // The exact intention outranks the wildcard.
    lab.server().ok(&["connect", "intention", "create", "-deny", "*", "*"]);
    lab.server().ok(&["connect", "intention", "create", "web", "db"]);
    let again = eventually("the page counts again", || visit(&lab));
    lab.nodes.iter_mut().for_each(Agent::kill);
    assert_eq!(visit(&lab), Some(again + 1));
    lab.nodes.iter_mut().for_each(Agent::spawn);
    lab.nodes.iter().for_each(Agent::wait_for_leader);
    lab.server().ok(&["connect", "intention", "delete", "web", "db"]);
    eventually("the wildcard blocks the page", || (page(&lab) == UNREACHABLE).then_some(()));
    let list = lab.server().api("/v1/connect/intentions");
    assert_eq!(
        list,
        json!([{ "Source": "*", "Destination": "*", "Action": "deny", "Precedence": 1 }])
    );
}
