//! Dynamic and named host volumes: their API, placement, plugins, size limits and recovery.

mod api;
mod changes;
mod limits;
mod missing;
mod named;
mod plugins;
mod postgres;
mod recovery;
mod scheduling;
mod trash;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_testkit::lab::{Agent, eventually, succeed};

use crate::STEAD;

/// Number of files in the image's `/many`.
const MANY_FILES: usize = 300;

/// Starts an agent with the image `app:1`. Besides busybox, it has three directories of user 70:
/// `/seeded` with one file, `/many` and the empty `/empty`.
fn agent_with(config: &str) -> Agent {
    type Entry<'a> = (String, u64, Option<&'a [u8]>);
    let archive = |entries: &[Entry<'_>]| {
        let mut builder = tar::Builder::new(Vec::new());
        for (path, owner, data) in entries {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(
                data.map_or(tar::EntryType::Directory, |_| tar::EntryType::Regular),
            );
            header.set_mode(if *owner == 0 { 0o755 } else { 0o750 });
            header.set_uid(*owner);
            header.set_gid(*owner);
            header.set_mtime(0);
            header.set_size(data.unwrap_or_default().len() as u64);
            builder.append_data(&mut header, path, data.unwrap_or_default()).unwrap();
        }
        builder.into_inner().unwrap()
    };
    let (busybox, text) = (std::fs::read("/bin/busybox").unwrap(), Some(&b"image\n"[..]));
    let mut entries = vec![("bin/sh".to_owned(), 0, Some(busybox.as_slice()))];
    entries.extend(["seeded", "many", "empty"].map(|dir| (dir.to_owned(), 70, None)));
    entries.push(("seeded/file".to_owned(), 70, text));
    entries.extend((0..MANY_FILES).map(|number| (format!("many/{number}"), 70, text)));
    let layer = archive(&entries);
    let image = json!({
        "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
        "os": "linux",
        "config": {"Entrypoint": ["/bin/sh", "-ec"]},
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{:x}", Sha256::digest(&layer))]},
    })
    .to_string();
    let name = format!("{:x}.json", Sha256::digest(&image));
    let manifest = json!([{"Config": name, "RepoTags": ["app:1"], "Layers": ["layer.tar"]}]);
    let bytes = archive(&[
        (name, 0, Some(image.as_bytes())),
        ("layer.tar".to_owned(), 0, Some(layer.as_slice())),
        ("manifest.json".to_owned(), 0, Some(manifest.to_string().as_bytes())),
    ]);
    let agent = Agent::with(STEAD, config);
    std::fs::write(agent.dir().join("app.tar"), bytes).unwrap();
    agent.ok(&["image", "load", "app.tar"]);
    agent
}

/// Returns a container task. `config` is added to its `config` block and `more` to the task.
fn task(name: &str, config: &str, more: &str, script: &str) -> String {
    format!(
        r#"
task "{name}" {{
  driver      = "docker"
  kill_signal = "SIGKILL"
  config {{
    image        = "app:1"
    network_mode = "none"
    args         = [{script:?}]
    {config}
  }}
  resources {{
    cpu    = 10
    memory = 64
  }}
  {more}
}}
"#
    )
}

/// Returns a group's content with one task that has a `mount` block.
fn mounting(source: &str, target: &str, options: &str, script: &str) -> String {
    task("t", &mount(source, target, options), "", script)
}

fn mount(source: &str, target: &str, options: &str) -> String {
    format!(
        "mount {{\ntype = \"volume\"\nsource = \"{source}\"\ntarget = \"{target}\"\n{options}\n}}\n"
    )
}

fn driver_options(options: &str) -> String {
    format!(
        "volume_options {{\ndriver_config {{\nname = \"local\"\noptions {{\n{options}\n}}\n}}\n}}"
    )
}

/// Returns a group's content with one task that has the host volume `source` at `/data`.
fn requesting(source: &str, script: &str) -> String {
    let mount = "volume_mount {\nvolume = \"v\"\ndestination = \"/data\"\n}";
    format!("volume \"v\" {{\ntype = \"host\"\nsource = \"{source}\"\n}}\n")
        + &task("t", "", mount, script)
}

/// Submits a batch job that is never retried.
fn submit(agent: &Agent, job: &str, group: &str) -> Output {
    let text = format!(
        "job \"{job}\" {{\ntype = \"batch\"\ngroup \"g\" {{\nrestart {{\nattempts = 0\n}}\n\
         reschedule {{\nattempts = 0\n}}\n{group}\n}}\n}}\n"
    );
    agent.cli(&["job", "run", "-detach", &agent.job("job.hcl", &text)])
}

/// Returns the messages of an allocation's task events, one per line.
fn events(alloc: &Value) -> String {
    let tasks = alloc["TaskStates"].as_object().into_iter().flatten();
    let events = tasks.flat_map(|(_, task)| task["Events"].as_array().into_iter().flatten());
    events.filter_map(|event| event["DisplayMessage"].as_str()).collect::<Vec<_>>().join("\n")
}

/// Waits for the end of a job's allocation, and purges the job. Returns the output of task `t`, or
/// the events and the error output if the allocation failed.
fn finish(agent: &Agent, job: &str) -> Result<String, String> {
    let is_over =
        |alloc: &Value| matches!(alloc["ClientStatus"].as_str(), Some("complete" | "failed"));
    let alloc = eventually("the job ends", || agent.allocs(job).into_iter().find(is_over));
    let logs = |stream| {
        let out =
            agent.cli(&["alloc", "logs", stream, "-task", "t", alloc["ID"].as_str().unwrap()]);
        String::from_utf8(out.stdout).unwrap()
    };
    let is_complete = alloc["ClientStatus"] == "complete";
    let result =
        if is_complete { Ok(logs("-stdout")) } else { Err(events(&alloc) + &logs("-stderr")) };
    agent.ok(&["job", "stop", "-purge", "-detach", job]);
    result
}

fn run(agent: &Agent, group: &str) -> Result<String, String> {
    let out = submit(agent, "once", group);
    assert!(out.status.success(), "{}", output_text(&out));
    finish(agent, "once")
}

fn output_text(out: &Output) -> String {
    String::from_utf8_lossy(&[out.stdout.as_slice(), &out.stderr].concat()).into_owned()
}

#[track_caller]
fn assert_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?} in:\n{text}");
}

/// Writes the specification of a volume, and returns its path.
fn spec(agent: &Agent, name: &str, plugin: &str, more: &str) -> String {
    let text = format!(
        "type = \"host\"\nname = \"{name}\"\nplugin_id = \"{plugin}\"\n{more}\ncapability {{\n\
         access_mode = \"single-node-writer\"\nattachment_mode = \"file-system\"\n}}\n"
    );
    agent.job(&format!("{name}.volume.hcl"), &text)
}

fn volumes(agent: &Agent) -> Vec<Value> {
    let volumes = agent.try_api("/v1/volumes?type=host&namespace=*").unwrap_or_default();
    volumes.as_array().cloned().unwrap_or_default()
}

/// A volume as the API shows it.
struct Volume {
    id: String,
    path: PathBuf,
    capacity: u64,
}

/// Waits until the default namespace's volume `name` is in `state`.
fn volume(agent: &Agent, name: &str, state: &str) -> Volume {
    let is_it =
        |one: &Value| one["Name"] == name && one["Namespace"] == "default" && one["State"] == state;
    let stub = eventually(&format!("{name} is {state}"), || volumes(agent).into_iter().find(is_it));
    let id = stub["ID"].as_str().unwrap().to_owned();
    let full = agent.api(&format!("/v1/volume/host/{id}"));
    let path = full["HostPath"].as_str().unwrap().into();
    Volume { id, path, capacity: full["CapacityBytes"].as_u64().unwrap() }
}

impl Volume {
    /// Sends the request to delete the volume, and returns the response.
    fn delete(&self, agent: &Agent, query: &str) -> String {
        let path = format!("/v1/volume/host/{}{query}", self.id);
        output_text(&agent.cli(&["operator", "api", "-X", "DELETE", &path]))
    }

    fn usage(&self, agent: &Agent) -> Value {
        agent.api(&format!("/v1/volume/host/{}/usage", self.id))
    }
}

fn entries(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

fn volumes_dir(agent: &Agent) -> PathBuf {
    agent.dir().join("data/host_volumes")
}

fn node(agent: &Agent) -> Value {
    agent.api(&format!("/v1/node/{}", agent.api("/v1/nodes")[0]["ID"].as_str().unwrap()))
}

fn wait_for_node_event(agent: &Agent, text: &str) {
    eventually(&format!("the node has the event {text:?}"), || {
        node(agent)["Events"].to_string().contains(text).then_some(())
    });
}

/// Installs plugins and makes the agent load them. Waits until the last one is offered.
fn install_plugins(agent: &Agent, plugins: &[(&str, &str)]) {
    let dir = agent.dir().join("data/host_volume_plugins");
    std::fs::create_dir_all(&dir).unwrap();
    for (id, script) in plugins {
        // A file that this process opened could stay open in a concurrent test's child, and be busy.
        let source = agent.job("plugin.sh", script);
        succeed(Command::new("cp").arg(source).arg(dir.join(id)));
        std::fs::set_permissions(dir.join(id), std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    let pid = nix::unistd::Pid::from_raw(agent.pid().try_into().unwrap());
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGHUP).unwrap();
    let attribute = format!("plugins.host_volume.{}.version", plugins.last().unwrap().0);
    eventually("the plugin is offered", || node(agent)["Attributes"].get(&attribute).map(drop));
}

/// Detaches the mounts at and below a path when dropped.
struct Unmount(PathBuf);

impl Drop for Unmount {
    fn drop(&mut self) {
        for point in stead_sys::mount_table::points_under(&self.0).unwrap_or_default() {
            nix::mount::umount2(&point, nix::mount::MntFlags::MNT_DETACH).unwrap_or_default();
        }
    }
}
