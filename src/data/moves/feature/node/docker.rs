//! Finds the data of a Docker on this node, for `compose up` and `import docker`.
//!
//! It reads Docker's files, so it also works while the daemon is stopped, and never activates it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value, json};
use stead_api::decode::from_slice;
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::named_volume::check_name;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::blocking;

use crate::feature::Moves;

const DEFAULT_ROOTS: [&str; 2] = ["/var/lib/docker", "/var/snap/docker/common/var-lib-docker"];
const IMPORT_DIR: &str = "docker-import";
const MAX_FILE_BYTES: u64 = 4 << 20;
const MAX_VOLUMES: usize = 16_384;
const TIMEOUT: Duration = Duration::from_secs(30);

/// A project, and the volumes that it is about to create.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(in crate::feature) struct Query {
    project: String,
    volumes: Vec<String>,
    /// All its volumes.
    used: BTreeSet<String>,
}

stead_api_client::views! { "PascalCase"
    struct Container { config: Config, state: State, mount_points: BTreeMap<String, Mount> }
    struct Config { labels: BTreeMap<String, String> }
    struct State { running: bool }
    /// An entry of a container's `MountPoints`.
    struct Mount { name: String, kind as "Type": String, is_writable as "RW": bool }
    struct Daemon { root as "data-root": Option<PathBuf> }
    /// The journal of `import docker`.
    struct Journal { projects: Vec<Project>, volumes: Vec<String> }
    struct Project { name: String }
}

/// Returns the directories in which an import works, and the identity of the host.
pub(in crate::feature) async fn places(cx: &Moves) -> NodeApiResult<Value> {
    let client = cx.node()?;
    let (_, volumes_dir) = client.dynamic_volumes().await;
    Ok(json!({
        "Node": client.node().id,
        "Boot": fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
        "JournalDir": cx.config.data_dir.join(IMPORT_DIR),
        "TasksDir": client.settings().state_dir.join("tasks"),
        "VolumesDir": volumes_dir,
    }))
}

/// Returns the data that Docker has for a project.
pub(in crate::feature) async fn find(cx: &Moves, query: Query) -> NodeApiResult<Value> {
    if query.volumes.len().max(query.used.len()) > MAX_VOLUMES {
        return Err(fail(ErrorKind::Invalid, format!("expected at most {MAX_VOLUMES} volumes")));
    }
    let journal = cx.config.data_dir.join(IMPORT_DIR).join("journal.json");
    let search = blocking(move || Ok(search(&roots(), &read_json(&journal), query)));
    let found = tokio::time::timeout(TIMEOUT, search).await;
    found.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| {
        fail(ErrorKind::Unavailable, format!("failed to read Docker's directory: {error}"))
    })
}

fn search(roots: &BTreeSet<PathBuf>, journal: &Journal, query: Query) -> Value {
    let Query { project, mut volumes, used } = query;
    volumes.retain(|name| {
        check_name(name).is_ok() && roots.iter().any(|it| it.join("volumes").join(name).is_dir())
    });
    let (mut anonymous, mut writers) = (Vec::new(), Vec::new());
    for dir in roots.iter().flat_map(|root| entries(&root.join("containers"))) {
        let container: Container = read_json(&dir.join("config.v2.json"));
        let labels = &container.config.labels;
        let service = labels.get("com.docker.compose.service").map_or("", String::as_str);
        if labels.get("com.docker.compose.project") != Some(&project) {
            continue;
        }
        for Mount { name, kind, is_writable } in container.mount_points.into_values() {
            if name.len() == 64 && name.bytes().all(|it| it.is_ascii_hexdigit()) {
                anonymous.push(service.to_owned());
            } else if kind == "bind" && is_writable && container.state.running {
                writers.push(service.to_owned());
            }
        }
    }
    let is_importing = journal.projects.iter().any(|it| it.name == project)
        || journal.volumes.iter().any(|it| used.contains(it));
    json!({
        "Volumes": volumes,
        "Anonymous": anonymous,
        "Writers": writers,
        "IsImporting": is_importing,
    })
}

/// Returns the data directories: the defaults, the configured one, and those of running daemons.
fn roots() -> BTreeSet<PathBuf> {
    let configured = |file: &Path| read_json::<Daemon>(file).root;
    let mut roots = BTreeSet::from(DEFAULT_ROOTS.map(PathBuf::from));
    roots.extend(configured(Path::new("/etc/docker/daemon.json")));
    let network = fs::read_link("/proc/self/ns/net").ok();
    for process in entries(Path::new("/proc")) {
        // The paths of a daemon in a container are not this host's.
        if read(&process.join("comm")) == "dockerd\n"
            && fs::read_link(process.join("ns/net")).ok() == network
        {
            let arguments = read(&process.join("cmdline"));
            let value =
                |flag: &str| arguments.split(['\0', '=']).skip_while(|it| *it != flag).nth(1);
            roots.extend(value("--data-root").map(PathBuf::from));
            roots.extend(value("--config-file").map(Path::new).and_then(configured));
        }
    }
    roots
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Returns the content of a regular file, or an empty string.
fn read(path: &Path) -> String {
    let mut text = String::new();
    if path.is_file() {
        drop(File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_string(&mut text)));
    }
    text
}

fn read_json<T: serde::de::DeserializeOwned + Default>(path: &Path) -> T {
    from_slice(read(path).as_bytes()).unwrap_or_default()
}
