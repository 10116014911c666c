//! Validates the options of a docker config that Compose has and Nomad lacks.
//! Pure: no I/O, clock or randomness.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use stead_sys::text::excerpt;

use super::extras::in_task_dir;
use super::mounts::{MOUNT, parse_target};
use crate::cgroup::block_io::{IoLimits, RATES, Throttle};
use crate::cgroup::devices::Rule;
use crate::config::{Keys, Schema};
use crate::{DriverError, Settings};

const MAX_ENTRIES: usize = 64;
const BLKIO: Schema = Schema {
    driver: "docker",
    known: &["weight", "weight_device", "read_bps", "write_bps", "read_iops", "write_iops"],
    unsupported: &[],
};
const IMAGE_OPTIONS: Schema = Schema { driver: "docker", known: &["subpath"], unsupported: &[] };

/// A task of the same project whose namespace a container joins.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Peer {
    /// Name of the task.
    pub task: String,
    /// Its state directory, which the client sets.
    pub state: Option<PathBuf>,
}

/// An image that a container mounts read-only.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageMount {
    /// Image reference as written in the job.
    pub reference: String,
    /// ID of the image, which the client sets.
    pub id: String,
    /// Its layers, base layer first, which the client sets.
    pub layers: Vec<PathBuf>,
    pub(super) target: PathBuf,
    pub(super) subpath: PathBuf,
}

/// The options. All are unset by default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "independent options")]
pub(crate) struct ComposeOptions {
    /// Whether the task belongs to a project. The client sets it.
    pub is_project: bool,
    /// Whether `cap_drop` or the node's `allow_caps` rules out `CAP_NET_RAW`.
    pub denies_raw_sockets: bool,
    /// Whether the node's `allow_caps` lets every job request `CAP_NET_RAW`.
    pub offers_raw_sockets: bool,
    pub domainname: Option<String>,
    pub io: IoLimits,
    pub device_rules: Vec<Rule>,
    pub pid_peer: Option<Peer>,
    pub ipc_peer: Option<Peer>,
    pub images: Vec<ImageMount>,
}

impl ComposeOptions {
    pub(super) fn parse(keys: &Keys<'_>, settings: &Settings) -> Result<Self, DriverError> {
        let domainname = keys.text("domainname")?.filter(|name| !name.is_empty());
        let is_invalid = |name: &String| {
            name.len() > 64 || name.contains(|c: char| !c.is_ascii_graphic() || c == '#')
        };
        if domainname.as_ref().is_some_and(is_invalid) {
            return Err(keys.invalid("domainname", "must be a domain of at most 64 characters"));
        }
        let has_raw = |list: &[String]| {
            let mut names = list.iter().map(|name| name.trim().to_ascii_lowercase());
            names.any(|name| matches!(name.as_str(), "all" | "net_raw" | "cap_net_raw"))
        };
        let is_allowed =
            !super::caps::is_limit(&settings.allow_caps) || has_raw(&settings.allow_caps);
        Ok(Self {
            is_project: false,
            denies_raw_sockets: !is_allowed || has_raw(&keys.strings("cap_drop")?),
            offers_raw_sockets: has_raw(&settings.allow_caps),
            domainname,
            io: io_limits(keys)?,
            device_rules: device_rules(keys, settings)?,
            pid_peer: peer(keys, "pid_mode"),
            ipc_peer: peer(keys, "ipc_mode"),
            images: images(keys)?,
        })
    }
}

/// Reads `service:NAME`.
pub(super) fn peer(keys: &Keys<'_>, key: &str) -> Option<Peer> {
    let mode = keys.text(key).ok()?.filter(|_| matches!(key, "pid_mode" | "ipc_mode"))?;
    Some(Peer { task: mode.strip_prefix("service:")?.to_owned(), state: None })
}

/// Reads a relative path that stays in its volume or image. It is empty for the root.
pub(super) fn subpath(options: &Keys<'_>) -> Result<PathBuf, DriverError> {
    in_task_dir(&options.text("subpath")?.unwrap_or_default())
        .ok_or_else(|| options.invalid("subpath", "must be a relative path within the source"))
}

pub(super) fn is_image_block(block: &Keys<'_>) -> bool {
    block.text("type").is_ok_and(|kind| kind.as_deref() == Some("image"))
}

fn limited<T>(keys: &Keys<'_>, key: &str, list: Vec<T>) -> Result<Vec<T>, DriverError> {
    let too_many = || keys.invalid(key, format!("must have at most {MAX_ENTRIES} entries"));
    Some(list).filter(|list| list.len() <= MAX_ENTRIES).ok_or_else(too_many)
}

fn images(keys: &Keys<'_>) -> Result<Vec<ImageMount>, DriverError> {
    let mut images = Vec::new();
    let blocks = keys.blocks("mount", &MOUNT)?.into_iter().chain(keys.blocks("mounts", &MOUNT)?);
    for block in blocks.filter(is_image_block) {
        let reference = block.required("source")?;
        if stead_model::host_image::may_be_path(&reference) {
            return Err(block.invalid("source", "must be the name of an image, not a path"));
        }
        let target = parse_target(&block.required("target")?)
            .ok_or_else(|| block.invalid("target", "must be an absolute path"))?;
        let options = block.blocks("image_options", &IMAGE_OPTIONS)?;
        let subpath = options.last().map(subpath).transpose()?.unwrap_or_default();
        images.push(ImageMount { reference, target, subpath, ..ImageMount::default() });
    }
    limited(keys, "mount", images)
}

fn io_limits(keys: &Keys<'_>) -> Result<IoLimits, DriverError> {
    let (mut weight, mut devices) = (None, Vec::new());
    for block in keys.blocks("blkio", &BLKIO)? {
        weight = block.unsigned("weight")?.filter(|weight| *weight > 0);
        if weight.is_some_and(|weight| !(10..=1000).contains(&weight)) {
            return Err(block.invalid("weight", "must be between 10 and 1000"));
        }
        for kind in RATES.map(|(kind, ..)| kind).into_iter().chain(["weight_device"]) {
            for (path, value) in block.string_map(kind)? {
                let value = value.parse().ok().filter(|_| path.starts_with("/dev/"));
                let value = value
                    .ok_or_else(|| block.invalid(kind, "must map paths in /dev to numbers"))?;
                devices.push(Throttle { kind: kind.to_owned(), path: path.into(), value });
            }
        }
    }
    Ok(IoLimits { weight, devices: limited(keys, "blkio", devices)? })
}

/// A rule that could match a disk or a terminal of the host applies only with `allow_privileged`.
fn device_rules(keys: &Keys<'_>, settings: &Settings) -> Result<Vec<Rule>, DriverError> {
    const KEY: &str = "device_cgroup_rules";
    let mut rules = Vec::new();
    for text in limited(keys, KEY, keys.strings(KEY)?)? {
        rules.extend(Rule::parse(&text).ok_or_else(|| {
            let text = excerpt(&text);
            keys.invalid(KEY, format!("invalid rule `{text}`: expected one such as `c 188:* rmw`"))
        })?);
    }
    rules.retain(|rule| settings.allow_privileged || rule.is_for_peripherals());
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::plan::PlanKind;

    fn parse(mut config: Value, settings: &Settings) -> Result<ComposeOptions, DriverError> {
        config["image"] = "a".into();
        let plan = crate::container::config::plan(config.as_object().unwrap(), settings)?;
        let PlanKind::Container(plan) = plan.work else { panic!("not a container") };
        Ok(plan.extras.compose)
    }

    #[test]
    fn only_rules_for_peripherals_need_no_permission() {
        let config = json!({"device_cgroup_rules": ["c 188:* rmw", "b 8:0 r", "a *:* rwm"]});
        let count = |settings| parse(config.clone(), &settings).unwrap().device_rules.len();
        assert_eq!((count(Settings::default()), count(Settings::permissive())), (1, 4));
    }

    #[test]
    fn only_a_whole_path_of_an_images_volume_can_be_shared() {
        let name = stead_model::image_volume::name_in_project("app", "db", 0);
        for path in ["+data", "", "unfinished", "+data/link"] {
            let volume = crate::NamedVolume {
                name: name.clone(),
                subpath: path.into(),
                ..crate::NamedVolume::default()
            };
            assert_eq!(volume.is_path_of_image(), path == "+data", "{path}");
        }
    }

    #[test]
    fn raw_sockets_need_isolation_or_the_nodes_permission() {
        let is_granted = |settings: Settings, is_confined| {
            let config = json!({"image": "a"});
            let mut plan =
                crate::container::config::plan(config.as_object().unwrap(), &settings).unwrap();
            plan.allow_raw_sockets(is_confined);
            let PlanKind::Container(plan) = plan.work else { panic!("not a container") };
            plan.capabilities.iter().any(|name| name == "CAP_NET_RAW")
        };
        assert!(is_granted(Settings::default(), true) && is_granted(Settings::permissive(), false));
        assert!(!is_granted(Settings::default(), false));
    }

    #[test]
    fn invalid_options_are_named() {
        let volume = |path| json!({"mount": {"target": "/v", "volume_options": {"subpath": path}}});
        for (config, key) in [
            (volume("a/../../b"), "subpath"),
            (volume("/a"), "subpath"),
            (json!({"mount": {"type": "image", "source": "oci:/a", "target": "/a"}}), "source"),
            (json!({"device_cgroup_rules": ["c 1 r"]}), "device_cgroup_rules"),
            (json!({"blkio": {"weight": 5}}), "weight"),
            (json!({"blkio": {"read_bps": {"/dev/sda": "fast"}}}), "read_bps"),
            (json!({"domainname": "a b"}), "domainname"),
            (json!({"uts_mode": "service:a"}), "uts_mode"),
        ] {
            let error = parse(config, &Settings::permissive()).unwrap_err().to_string();
            assert!(error.contains(key), "{error}");
        }
    }
}
