//! Named, dynamic and static volumes move with all their users.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt as _, MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use stead_testkit::lab::{CLIENT, Nodes};

use super::{
    NO_MESH, WRITER, assert_no_lost_row, copies, fails, job, node_of, only_copy, run_on, settled,
    volume,
};
use crate::STEAD;

const IDLE: &str = "trap 'exit 0' TERM; while :; do /bin/busybox usleep 50000; done";
const BLOCKS: &str = r#"
    volume "photos" {
      type   = "host"
      source = "photos"
    }
    volume "cache" {
      type   = "host"
      source = "cache"
      sticky = true
    }
    ephemeral_disk { migrate = true }"#;
const MOUNTS: &str = r#"
      volume_mount {
        volume      = "photos"
        destination = "/photos"
      }
      volume_mount {
        volume      = "cache"
        destination = "/cache"
      }"#;

/// Starts two nodes, each with the static volume `photos` and its own name as the meta key `place`.
fn start() -> Option<Nodes> {
    let mut lab = Nodes::new(STEAD)?;
    for place in ["old", "new"] {
        let agent = lab.add(NO_MESH);
        let (photos, file) = (agent.dir().join("photos"), agent.dir().join("agent.hcl"));
        fs::create_dir(&photos).unwrap();
        let more = format!(
            "client {{\nhost_volume \"photos\" {{\npath = \"{}\"\n}}\nmeta {{\nplace = {place:?}\n}}\n}}\n{CLIENT}",
            photos.display()
        );
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(CLIENT, &more)).unwrap();
        agent.spawn();
    }
    lab.await_nodes();
    Some(lab)
}

fn create_volume(lab: &Nodes, name: &str) {
    let node = lab.server().ok(&["node", "status", "-self", "-t", "{{.ID}}"]);
    let spec = format!(
        "type = \"host\"\nname = {name:?}\nplugin_id = \"mkdir\"\nnode_id = {:?}\n",
        node.trim()
    );
    fs::write(lab.server().dir().join("volume.hcl"), spec).unwrap();
    lab.server().ok(&["volume", "create", "volume.hcl"]);
    fs::write(only_copy(lab, name, 0).join("file"), name).unwrap();
}

fn add_special_files(dir: &Path) {
    let file = File::create(dir.join("sparse")).unwrap();
    file.write_all_at(b"middle", 1 << 30).unwrap();
    file.set_len(2 << 30).unwrap();
    fs::hard_link(dir.join("sparse"), dir.join("link")).unwrap();
    chown(dir.join("link"), Some(70), Some(71)).unwrap();
    file.set_permissions(fs::Permissions::from_mode(0o2750)).unwrap();
    xattr::set(dir.join("link"), "user.album", b"2026").unwrap();
}

fn assert_special_files(dir: &Path) {
    let [meta, link] = ["sparse", "link"].map(|name| fs::metadata(dir.join(name)).unwrap());
    assert_eq!((meta.uid(), meta.gid(), meta.mode() & 0o7777), (70, 71, 0o2750));
    assert_eq!((meta.ino(), meta.nlink(), meta.len()), (link.ino(), 2, 2 << 30));
    assert!(meta.blocks() < 64, "{} blocks", meta.blocks());
    assert_eq!(xattr::get(dir.join("sparse"), "user.album").unwrap().unwrap(), b"2026");
    let mut middle = [0; 6];
    File::open(dir.join("link")).unwrap().read_exact_at(&mut middle, 1 << 30).unwrap();
    assert_eq!(&middle, b"middle");
}

/// Requests that cannot succeed change nothing.
fn assert_refusals(lab: &Nodes, old: &str, new: &str) {
    assert!(fails(lab, 1, &["job", "move", "app", old]).contains("job app is already on"));
    assert!(
        fails(lab, 1, &["job", "move", "app", "mars"])
            .contains("no node has the name or ID `mars`")
    );
    assert!(fails(lab, 1, &["volume", "move", "nothing", new]).contains("was not found"));
    let stray = lab.nodes[1].dir().join("photos/stray");
    fs::write(&stray, "").unwrap();
    assert!(fails(lab, 1, &["job", "move", "app", new]).contains("is not empty; hint: -overwrite"));
    fs::remove_file(stray).unwrap();

    let constraint = "constraint {\nattribute = \"${meta.place}\"\nvalue = \"old\"\n}";
    run_on(lab, 0, &job("fixed", constraint, "volumes = [\"rows:/data:ro\"]", "", IDLE));
    let error = fails(lab, 1, &["job", "move", "app", new]);
    assert!(
        error.contains(&format!("job fixed cannot run on {new}: ${{meta.place}} = old")),
        "{error}"
    );
    lab.server().ok(&["job", "stop", "-purge", "fixed"]);

    let anonymous = "mount {\ntype = \"volume\"\ntarget = \"/data\"\n}";
    run_on(lab, 0, &job("anonymous", "", anonymous, "", IDLE));
    assert!(fails(lab, 1, &["job", "move", "anonymous", new]).contains("ends with its allocation"));
    lab.server().ok(&["job", "stop", "-purge", "anonymous"]);

    let plan = lab.server().cli(&["volume", "move", "-dry-run", "cache", new]);
    let plan = String::from_utf8_lossy(&plan.stderr);
    assert!(plan.contains("jobs: app, reader") && plan.contains("photos"), "{plan}");
    assert_eq!(lab.server().api("/v1/moves"), serde_json::json!([]));
}

#[test]
fn volumes_move_with_their_jobs_and_a_drain_moves_them_back() {
    let Some(lab) = start() else { return };
    let (server, old, new) = (lab.server(), lab.name(0), lab.name(1));
    create_volume(&lab, "cache");
    create_volume(&lab, "unused");
    let script = format!("echo . >>/alloc/data/starts; {WRITER}");
    run_on(&lab, 0, &job("app", BLOCKS, "volumes = [\"rows:/data\"]", MOUNTS, &script));
    run_on(&lab, 0, &job("reader", &lab.on(0), "volumes = [\"rows:/data:ro\"]", "", IDLE));
    run_on(&lab, 0, &job("stateless", "", "", "", IDLE));
    let (id, photos) =
        (volume(&lab, "rows")["ID"].clone(), |node: usize| lab.nodes[node].dir().join("photos"));
    add_special_files(&only_copy(&lab, "rows", 0));
    add_special_files(&photos(0));
    assert_refusals(&lab, &old, &new);

    let summary = server.ok(&["volume", "move", "-keep", "rows", &new]);
    assert!(summary.contains("the jobs were down for"), "{summary}");
    assert_eq!(["app", "reader", "stateless"].map(|job| node_of(&lab, job)), [1, 1, 0]);
    assert_eq!(volume(&lab, "rows")["ID"], id);
    assert_eq!(server.api("/v1/job/app")["Version"], 0);
    let alloc = lab.started("app");
    assert_eq!(lab.exec(1, &alloc, "main", "cat /cache/file /alloc/data/starts"), "cache.\n.");
    assert_special_files(&photos(1));

    // The old copy is never offered again, and blocks a move to its node.
    assert_eq!(copies(&lab, "rows").len(), 2);
    let kept = settled(&lab)["ID"].as_str().unwrap().to_owned();
    let error = fails(&lab, 1, &["job", "move", "-overwrite", "app", &old]);
    assert!(error.contains(&format!("`stead volume moves discard {kept}`")), "{error}");
    server.ok(&["volume", "moves", "discard", &kept]);
    let rows = only_copy(&lab, "rows", 1);
    assert_special_files(&rows);
    assert_no_lost_row(&lab, &rows);

    // A restart stays with the data, although the old node has a static volume of the same name.
    server.ok(&["alloc", "stop", &alloc]);
    assert_eq!(node_of(&lab, "app"), 1);
    server.ok(&["job", "move", "stateless", &new]);
    assert_eq!(node_of(&lab, "stateless"), 1);
    server.ok(&["volume", "move", "unused", &new]);

    let drain = ["node", "drain", "-enable", "-move-volumes", "-self"];
    let refused = lab.nodes[1].cli(&drain);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is not empty"), "{refused:?}");
    assert_eq!(node_of(&lab, "app"), 1);
    fs::remove_dir_all(photos(0)).unwrap();
    fs::create_dir(photos(0)).unwrap();
    lab.nodes[1].ok(&drain);
    assert_eq!(["app", "reader", "stateless"].map(|job| node_of(&lab, job)), [0, 0, 0]);
    assert_no_lost_row(&lab, &only_copy(&lab, "rows", 0));
    assert_special_files(&photos(0));
    assert_eq!(fs::read(only_copy(&lab, "unused", 0).join("file")).unwrap(), b"unused");
}

#[test]
fn the_volume_of_an_image_moves_with_its_job() {
    let Some(lab) = Nodes::start(STEAD, 2, NO_MESH) else { return };
    let settings = serde_json::json!({"Volumes": {"/data": {}}});
    for node in &lab.nodes {
        node.load_image(&stead_testkit::lab::busybox_archive(&settings));
    }
    run_on(&lab, 0, &job("db", "", "", "", WRITER));
    lab.server().ok(&["job", "move", "db", &lab.name(1)]);
    assert_eq!(node_of(&lab, "db"), 1);
    let name = lab.server().api("/v1/volumes?type=host")[0]["Name"].take();
    assert_no_lost_row(&lab, &only_copy(&lab, name.as_str().unwrap(), 1).join("+data"));

    // Without the claim of the move, only the volume keeps the job from the other node.
    let server = lab.server();
    server.cli(&["job", "release-volumes", "db"]);
    lab.nodes[1].ok(&["node", "drain", "-self", "-enable", "-force", "-yes", "-detach"]);
    server.watch("/v1/job/db/evaluations", "the job waits for its volume", |evals| {
        evals.to_string().contains("named volume is on another node").then_some(())
    });
}

#[test]
fn old_copies_go_to_the_trash_and_a_snapshot_follows_its_volume() {
    let Some(lab) = start() else { return };
    let (server, old, new) = (lab.server(), lab.name(0), lab.name(1));
    let read = |dir: &Path| fs::read_to_string(dir.join("file")).unwrap();
    let trash = |node: &str, text: &str| {
        let entries = server.api("/v1/trash")["Entries"].as_array().unwrap().clone();
        let mut own = entries.into_iter().filter(|it| it["NodeName"] == node);
        own.find(|it| read(it["Location"].as_str().unwrap().as_ref()) == text)
    };
    let put_back = |node: &str, text: &str| {
        let id = trash(node, text).unwrap()["ID"].as_str().unwrap().to_owned();
        server.ok(&["trash", "restore", "-yes", &id]);
        id
    };
    create_volume(&lab, "cache");
    let path = only_copy(&lab, "cache", 0);
    for name in ["snapshot", "commit"] {
        let body = serde_json::json!({name: {"id": "update-1", "paths": [path], "uses": []}});
        let route = format!("/v1/client/backup/{name}");
        server.ok(&["operator", "api", "-X", "PUT", &route, &body.to_string()]);
    }
    fs::write(path.join("file"), "migrated").unwrap();
    let moved = server.cli(&["volume", "move", "cache", &new]);
    assert!(String::from_utf8_lossy(&moved.stderr).contains("is in the trash"), "{moved:?}");
    let (path, snapshot) = (only_copy(&lab, "cache", 1), trash(&new, "cache").unwrap());
    assert_eq!(snapshot["Operation"], "update-1");
    assert_eq!(snapshot["HostPath"].as_str(), path.to_str());
    put_back(&new, "cache");
    assert_eq!(read(&path), "cache");
    let beside = format!("cache-restored-{}", put_back(&old, "migrated"));
    assert_eq!(read(&only_copy(&lab, &beside, 0)), "migrated");
    server.ok(&["volume", "move", "-no-trash", &beside, &new]);
    assert_eq!(trash(&old, "migrated"), None);

    let photos = [0, 1].map(|node| lab.nodes[node].dir().join("photos"));
    fs::write(photos[0].join("file"), "moved").unwrap();
    fs::write(photos[1].join("file"), "overwritten").unwrap();
    server.ok(&["volume", "move", "-overwrite", "photos", &new]);
    assert_eq!(read(&photos[1]), "moved");
    put_back(&new, "overwritten");
    assert_eq!(read(&photos[1]), "overwritten");

    run_on(&lab, 1, &job("app", &BLOCKS.replace("migrate = true", ""), "", MOUNTS, IDLE));
    server.ok(&["job", "move", "-overwrite", "app", &old]);
    let left = trash(&new, "moved").unwrap();
    let said = server.ok(&["trash", "restore", "-yes", left["ID"].as_str().unwrap()]);
    assert!(said.contains("its jobs are on another node"), "{said}");
}

#[test]
fn a_restore_leaves_the_user_of_a_namesake_on_another_node_running() {
    let Some(lab) = start() else { return };
    let group = "volume \"photos\" {\ntype = \"host\"\nsource = \"photos\"\n}";
    let mount = "volume_mount {\nvolume = \"photos\"\ndestination = \"/data\"\n}";
    for (node, name) in ["here", "there"].into_iter().enumerate() {
        run_on(&lab, node, &job(name, group, "", mount, WRITER));
    }
    let server = lab.server();
    server.ok(&["backup", "init", server.dir().join("repository").to_str().unwrap()]);
    server.ok(&["backup", "restore", "-yes", "-volume", "photos", "-node", &lab.name(0)]);
    assert_eq!(["here", "there"].map(|name| server.allocs(name).len()), [2, 1]);
}

#[test]
fn a_drained_service_waits_for_the_data_of_its_bind_mount() {
    let config = format!(
        "{NO_MESH}plugin \"docker\" {{\nconfig {{\nvolumes {{\nenabled = true\n}}\n}}\n}}\n"
    );
    let Some(lab) = Nodes::start(STEAD, 2, &config) else { return };
    // The nodes share a file system, so each has its own path.
    let (server, root) = (lab.server(), lab.server().dir().join("binds"));
    let [old, new] = [0, 1].map(|node| root.join(lab.name(node)));
    let bind = format!("volumes = [\"{}/${{node.unique.name}}:/data\"]", root.display());
    run_on(&lab, 0, &job("db", "", &bind, "", WRITER));
    assert_no_lost_row(&lab, &old);

    server.ok(&["node", "drain", "-self", "-enable", "-force", "-yes", "-detach"]);
    let cause = format!("last ran on node {}", lab.name(0));
    server.watch("/v1/job/db/allocations", "the task waits for its data", |allocs| {
        let has_stopped = allocs.as_array()?.iter().any(|it| it["ClientStatus"] == "complete");
        (has_stopped && allocs.to_string().contains(&cause)).then_some(())
    });
    assert!(!new.exists());

    fs::rename(&old, &new).unwrap();
    assert_eq!(node_of(&lab, "db"), 1);
    assert_no_lost_row(&lab, &new);
}

#[test]
fn an_idle_periodic_job_moves_from_the_named_node() {
    let Some(lab) = Nodes::start(STEAD, 2, NO_MESH) else { return };
    let text = r#"job "nightly" {
  type = "batch"
  periodic { crons = ["0 0 29 2 *"] }
  task "t" {
    driver = "docker"
    config { image = "web:1" }
  }
}"#;
    let server = lab.server();
    server.ok(&["job", "run", &server.job("nightly.hcl", text)]);
    server.ok(&["job", "move", "-from", &lab.name(0), "nightly", &lab.name(1)]);
    assert_eq!(server.api("/v1/moves")[0]["Jobs"][0], "nightly");
}

#[test]
fn an_empty_bind_directory_on_the_next_node_is_not_the_data() {
    let config = format!(
        "{NO_MESH}plugin \"docker\" {{\nconfig {{\nvolumes {{\nenabled = true\n}}\n}}\n}}\n"
    );
    let Some(lab) = Nodes::start(STEAD, 2, &config) else { return };
    let (server, root) = (lab.server(), lab.server().dir().join("binds"));
    let new = root.join(lab.name(1));
    fs::create_dir_all(&new).unwrap();
    let bind = format!("volumes = [\"{}/${{node.unique.name}}:/data\"]", root.display());
    run_on(&lab, 0, &job("db", "", &bind, "", WRITER));
    server.ok(&["node", "drain", "-self", "-enable", "-force", "-yes", "-detach"]);
    server.watch("/v1/job/db/allocations", "the task waits for its data", |allocs| {
        allocs.to_string().contains("is empty, and the task last ran on").then_some(())
    });
    assert!(!new.join("rows").exists());
    server.namespace.sh(&format!("touch {}", new.display()));
    assert_eq!(node_of(&lab, "db"), 1);
}

#[test]
fn a_job_leaves_the_files_of_its_image_but_not_what_it_saves_when_it_stops() {
    let Some(lab) = Nodes::start(STEAD, 2, NO_MESH) else { return };
    let settings = serde_json::json!({"Volumes": {"/bin": {}}});
    for node in &lab.nodes {
        node.load_image(&stead_testkit::lab::busybox_archive(&settings));
    }
    let saver = IDLE.replace("exit 0", "/bin/busybox sleep 2; echo saved >/bin/state; exit 0");
    run_on(&lab, 1, &job("site", "", "", "", IDLE));
    run_on(&lab, 1, &job("saver", "", "", "", &saver));
    let server = lab.server();
    let path = format!("/v1/node/{}", server.allocs("site")[0]["NodeID"].as_str().unwrap());
    server.watch(&path, "both are unchanged", |node| {
        (node.to_string().matches("\"in use\"").count() == 2).then_some(())
    });
    lab.nodes[1].ok(&["node", "drain", "-self", "-enable", "-force", "-yes", "-detach"]);
    server.watch("/v1/job/saver/evaluations", "the job waits for its volume", |evals| {
        evals.to_string().contains("named volume is on another node").then_some(())
    });
    assert_eq!(node_of(&lab, "site"), 0);
    server.watch("/v1/volumes?type=host", "each job has one volume", |all| {
        (all.as_array()?.len() == 2).then_some(())
    });
    lab.nodes[1].ok(&["node", "drain", "-self", "-disable", "-yes"]);
    assert_eq!(node_of(&lab, "saver"), 1);
}
