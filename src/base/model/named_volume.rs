//! Reads the Docker named volumes that a container's `config` mounts.
//!
//! The node reads a config after interpolation. The servers read it before, and expand the
//! variables that do not depend on the node. [`crate::host_volume`] describes the volumes.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::{Map, Value};

use super::bind_mount::{is_read_only, items, mount_type};
use super::group::TaskGroup;
use super::host_volume::MAX_NAME_BYTES;
use super::job::Job;
use super::task::Task;

/// File system types whose data is on a server.
const NETWORK_TYPES: [&str; 7] = ["nfs", "nfs3", "nfs4", "cifs", "smb3", "ceph", "glusterfs"];

/// The location of a named volume's data, according to its `volume_options`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backing {
    /// A disk of the node, which ties the job to that node.
    Local,
    /// An NFS, CIFS or similar server.
    Network,
    /// A tmpfs.
    Memory,
}

impl Backing {
    /// Returns the location of the data of a file system type.
    pub fn of(kind: &str) -> Self {
        match kind {
            "tmpfs" => Self::Memory,
            _ if NETWORK_TYPES.contains(&kind) => Self::Network,
            _ => Self::Local,
        }
    }
}

/// A mount of a named volume as written in a config.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NamedMount<'a> {
    /// The volume's name. It may contain `${…}`, and is not validated.
    pub name: &'a str,
    /// Mount point in the container.
    pub target: &'a str,
    /// Whether the task cannot write to the mount.
    pub read_only: bool,
    /// Location of the data.
    pub backing: Backing,
}

/// Returns the named volumes of a task, which only the container drivers have.
pub fn of_task(task: &Task) -> Vec<NamedMount<'_>> {
    let config = task.config.as_ref().filter(|_| task.is_container());
    config.map(named_mounts).unwrap_or_default()
}

/// Returns the named volumes in `volumes`, `mount` and `mounts`. Malformed entries and anonymous
/// volumes, which have no source, are skipped.
pub fn named_mounts(config: &Map<String, Value>) -> Vec<NamedMount<'_>> {
    // Without a volume driver, a relative source is a directory of the task.
    let has_driver = config.get("volume_driver").is_some_and(|driver| driver == "local");
    let volumes = items(config, "volumes").iter().filter(|_| has_driver).filter_map(|volume| {
        let (name, rest) = volume.as_str()?.split_once(':')?;
        let (target, options) = rest.split_once(':').unwrap_or((rest, ""));
        let read_only = options.split(',').any(|option| option == "ro");
        let mount = NamedMount { name, target, read_only, backing: Backing::Local };
        (!name.contains('/')).then_some(mount)
    });
    let blocks = items(config, "mount").iter().chain(items(config, "mounts"));
    let blocks = blocks.filter(|block| mount_type(block) == "volume");
    let blocks = blocks.filter_map(|block| {
        Some(NamedMount {
            name: block["source"].as_str()?,
            target: block["target"].as_str()?,
            read_only: is_read_only(block),
            backing: backing(block),
        })
    });
    volumes.chain(blocks).filter(|mount| !mount.name.is_empty()).collect()
}

fn backing(block: &Value) -> Backing {
    let options = children(block, "volume_options").iter();
    let drivers = options.flat_map(|options| children(options, "driver_config"));
    let mut options = drivers.flat_map(|driver| children(driver, "options"));
    options.find_map(|options| options["type"].as_str()).map_or(Backing::Local, Backing::of)
}

fn children<'a>(block: &'a Value, key: &str) -> &'a [Value] {
    block.as_object().map(|block| items(block, key)).unwrap_or_default()
}

/// Returns the `o` option of each volume's `driver_config`. It may hold a password, and is the only
/// part of a mount in which `${secret.…}` is expanded.
pub fn mount_options_mut(config: &mut Map<String, Value>) -> Vec<&mut Value> {
    fn blocks(value: &mut Value) -> &mut [Value] {
        match value {
            Value::Array(items) => items,
            Value::Null
            | Value::Bool(_)
            | Value::Number(_)
            | Value::String(_)
            | Value::Object(_) => std::slice::from_mut(value),
        }
    }
    let mounts = config.iter_mut().filter(|(key, _)| matches!(key.as_str(), "mount" | "mounts"));
    let mut found: Vec<&mut Value> = mounts.map(|(_, value)| value).collect();
    for key in ["volume_options", "driver_config", "options", "o"] {
        found = found.into_iter().flat_map(blocks).filter_map(|block| block.get_mut(key)).collect();
    }
    found
}

/// Returns copies of the options that [`mount_options_mut`] finds in a task.
pub fn mount_options(task: &Task) -> Vec<String> {
    let mut config = task.config.clone().unwrap_or_default();
    let options = mount_options_mut(&mut config).into_iter();
    options.filter_map(|options| options.as_str().map(str::to_owned)).collect()
}

/// Checks a name against Docker's rule, except that one character is enough.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.len() > MAX_NAME_BYTES {
        return Err(format!("invalid volume name: longer than {MAX_NAME_BYTES} bytes"));
    }
    if name.starts_with(|c: char| c.is_ascii_alphanumeric()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    Err(format!(
        "invalid volume name {name:?}: expected a letter or digit, followed by letters, digits, \
         `_`, `.` or `-`"
    ))
}

/// A named volume of one allocation, as far as the servers can determine it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedUse {
    /// The name, with `*` for each variable that only the node can expand.
    pub name: String,
    /// Whether no task of the group can write the volume.
    pub read_only: bool,
    /// Location of the data.
    pub backing: Backing,
}

impl NamedUse {
    /// Whether the name is known completely.
    pub fn is_exact(&self) -> bool {
        !self.name.contains('*')
    }
}

/// Whether a task of the group mounts a named volume.
pub fn is_used_by(group: &TaskGroup) -> bool {
    group.tasks.iter().any(|task| !of_task(task).is_empty())
}

/// Returns the named volumes of the allocation of `group` with this index, each name once.
pub fn of_instance(job: &Job, group: &TaskGroup, index: u64) -> Vec<NamedUse> {
    let mut uses: Vec<NamedUse> = Vec::new();
    for task in &group.tasks {
        let scope = Scope { job, group, task, index };
        for NamedMount { name, read_only, backing, .. } in of_task(task) {
            let name = scope.expand(name, true);
            match uses.iter_mut().find(|known| known.name == name) {
                Some(known) => {
                    known.read_only &= read_only;
                    if known.backing == Backing::Local {
                        known.backing = backing;
                    }
                }
                // The variables have made it a path.
                None if name.contains('/') => {}
                None => uses.push(NamedUse { name, read_only, backing }),
            }
        }
    }
    uses
}

/// Expands the variables of a task that do not depend on its node. Each other one becomes `*`.
#[doc(hidden)]
pub fn expand(job: &Job, group: &TaskGroup, task: &Task, index: u64, text: &str) -> String {
    Scope { job, group, task, index }.expand(text, true)
}

/// The variables of one task that do not depend on its node.
struct Scope<'a> {
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    index: u64,
}

impl Scope<'_> {
    /// Expands `text`, or returns `*` if the result would be too long for a name. `follows` is
    /// whether `env` and `meta` are looked up, whose values are expanded once more.
    fn expand(&self, text: &str, follows: bool) -> String {
        let (mut expanded, mut rest) = (String::new(), text);
        while let Some((before, after)) = rest.split_once("${")
            && let Some((variable, after)) = after.split_once('}')
        {
            let declared = self.declared(variable).filter(|_| follows);
            let value =
                self.built_in(variable).or_else(|| declared.map(|text| self.expand(text, false)));
            expanded.push_str(before);
            expanded.push_str(value.as_deref().unwrap_or("*"));
            if expanded.len() > MAX_NAME_BYTES {
                return "*".to_owned();
            }
            rest = after;
        }
        expanded + rest
    }

    fn built_in(&self, variable: &str) -> Option<String> {
        Some(match variable {
            "NOMAD_JOB_ID" => self.job.id.clone(),
            "NOMAD_JOB_NAME" => self.job.name.clone(),
            "NOMAD_JOB_PARENT_ID" => self.job.parent_id.clone(),
            "NOMAD_NAMESPACE" => self.job.namespace.clone(),
            "NOMAD_GROUP_NAME" => self.group.name.clone(),
            "NOMAD_TASK_NAME" => self.task.name.clone(),
            "NOMAD_ALLOC_INDEX" => self.index.to_string(),
            "NOMAD_ALLOC_DIR" | "NOMAD_TASK_DIR" | "NOMAD_SECRETS_DIR" => "/".to_owned(),
            _ => return None,
        })
    }

    fn declared(&self, variable: &str) -> Option<&str> {
        let Some(wanted) = variable.strip_prefix("NOMAD_META_") else {
            return self.task.env.get(variable).map(String::as_str);
        };
        let mut meta = [&self.task.meta, &self.group.meta, &self.job.meta].into_iter().flatten();
        let found = meta.find(|(key, _)| key.as_str() == wanted || key.to_uppercase() == wanted);
        found.map(|(_, value)| value.as_str())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(config: &Value) -> Vec<(&str, bool, Backing)> {
        let mounts = named_mounts(config.as_object().unwrap()).into_iter();
        mounts.map(|mount| (mount.name, mount.read_only, mount.backing)).collect()
    }

    #[test]
    fn volumes_entries_are_named_only_with_the_local_driver() {
        let volumes = json!(["a:/a", "b:/b:z,ro", "/srv:/srv", "local/c:/c", "malformed"]);
        assert_eq!(names(&json!({"volumes": volumes})), []);
        assert_eq!(
            names(&json!({"volumes": volumes, "volume_driver": "local"})),
            [("a", false, Backing::Local), ("b", true, Backing::Local)]
        );
    }

    #[test]
    fn mount_blocks_carry_their_backing() {
        let nfs = json!([{"driver_config": [{"options": [{"type": "nfs"}]}]}]);
        let tmpfs = json!({"driver_config": {"options": {"type": "tmpfs"}}});
        let config = json!({
            "mount": [
                {"source": "a", "target": "/a", "readonly": true},
                {"type": "volume", "source": "b", "target": "/b", "volume_options": nfs},
                {"type": "volume", "target": "/anonymous"},
                {"type": "bind", "source": "c", "target": "/c"},
            ],
            "mounts": {"type": "volume", "source": "d", "target": "/d", "volume_options": tmpfs},
        });
        let expected = [
            ("a", true, Backing::Local),
            ("b", false, Backing::Network),
            ("d", false, Backing::Memory),
        ];
        assert_eq!(names(&config), expected);
    }

    #[test]
    fn the_servers_expand_what_does_not_depend_on_the_node() {
        let volumes = [
            "${NOMAD_JOB_NAME}-${NOMAD_ALLOC_INDEX}:/a",
            "${NOMAD_META_TIER}-${PREFIX}:/b",
            "cache-${node.unique.name}:/c",
            "${NOMAD_TASK_DIR}:/d",
            "${LOOP}:/e",
        ];
        let job: Job = serde_json::from_value(json!({
            "Name": "db",
            "Meta": {"tier": "gold"},
            "TaskGroups": [{"Tasks": [{
                "Name": "main",
                "Driver": "docker",
                "Env": {"PREFIX": "${NOMAD_TASK_NAME}", "LOOP": "x${LOOP}"},
                "Config": {"volume_driver": "local", "volumes": volumes},
            }]}],
        }))
        .unwrap();
        let uses = of_instance(&job, &job.task_groups[0], 2);
        let names: Vec<&str> = uses.iter().map(|used| used.name.as_str()).collect();
        assert_eq!(names, ["db-2", "gold-main", "cache-*", "x*"]);
    }

    #[test]
    fn a_name_cannot_be_a_path() {
        assert_eq!(check_name("pg_data-1.0"), Ok(()));
        for name in ["", ".", "..", "-a", "a/b", "a b", &"a".repeat(256)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
