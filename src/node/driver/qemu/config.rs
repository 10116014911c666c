//! Validates the `config` block of `qemu` tasks, and builds QEMU's arguments. The virtual hardware
//! and its IDs are Nomad's, because guests and `args` depend on them.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use stead_model::resources::AllocatedPort;
use stead_model::vm_disk::host_disks;

use super::PROGRAM_PREFIX;
use crate::config::{Keys, Schema};
use crate::plan::{Plan, PlanKind, ProcessPlan};
use crate::plugins::QemuSettings;
use crate::{DriverError, HostMount, Resources};

pub(crate) const DRIVER: &str = "qemu";
/// The sockets are relative to the task directory, whose path may be too long for an address.
pub(super) const MONITOR_SOCKET: &str = "qm.sock";
const GUEST_AGENT_SOCKET: &str = "qa.sock";
const MEMORY_MIB: RangeInclusive<u64> = 128..=4_000_000;
const MAX_FORWARDS: usize = 1024;
const MAX_NAME_BYTES: usize = 64;
const INTERFACES: [&str; 8] = ["ide", "scsi", "sd", "mtd", "floppy", "pflash", "virtio", "none"];

const SCHEMA: Schema = Schema {
    driver: DRIVER,
    known: &[
        "accelerator",
        "args",
        "drive_interface",
        "emulator",
        "graceful_shutdown",
        "guest_agent",
        "image_path",
        "machine_type",
        "port_map",
    ],
    unsupported: &[("ports", "use `port_map { <label> = <port of the guest> }`")],
};

/// The options of a virtual machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Machine {
    pub image_path: String,
    pub graceful_shutdown: bool,
    /// The disks with an absolute path.
    pub disks: Vec<HostMount>,
    guest_agent: bool,
    kind: String,
    accelerator: String,
    interface: String,
    forwards: Vec<Forward>,
}

/// An entry of `port_map`. [`Plan::set_ports`] sets the ports that QEMU listens on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Forward {
    label: String,
    guest: u16,
    on_host: u16,
    in_namespace: u16,
}

/// The value of a property in one of QEMU's options, where a single comma starts the next property.
struct QemuValue<'a>(&'a str);

impl fmt::Display for QemuValue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.replace(',', ",,"))
    }
}

pub(crate) fn plan(
    config: &Map<String, Value>,
    settings: &QemuSettings,
) -> Result<Plan, DriverError> {
    let keys = Keys::check(&SCHEMA, config)?;
    let emulator = name(&keys, "emulator", "x86_64")?;
    let emulator = emulator.strip_prefix(PROGRAM_PREFIX).unwrap_or(&emulator);
    if !allows(&settings.emulators_allowlist, emulator) {
        return Err(not_allowed("emulator", emulator, "emulators_allowlist"));
    }
    let interface = name(&keys, "drive_interface", "ide")?;
    if !INTERFACES.contains(&interface.as_str()) {
        let reason = format!("invalid value {interface:?}: expected {}", INTERFACES.join(", "));
        return Err(keys.invalid("drive_interface", reason));
    }
    let accelerator = name(&keys, "accelerator", "tcg")?;
    // QEMU tries the names of a list such as `kvm:tcg` in order.
    if !accelerator.split(':').any(|it| matches!(it, "kvm" | "tcg" | "xen" | "mshv")) {
        let reason = format!("invalid value {accelerator:?}: expected `kvm` or `tcg`");
        return Err(keys.invalid("accelerator", reason));
    }
    let args = keys.strings("args")?;
    check_args(&keys, &args, &settings.args_allowlist)?;
    let disks = host_disks(config).into_iter().map(|disk| {
        let source = PathBuf::from(disk.source);
        HostMount { target: source.clone(), source, read_only: disk.read_only }
    });
    let machine = Machine {
        image_path: keys.required("image_path")?,
        graceful_shutdown: keys.flag("graceful_shutdown")?,
        disks: disks.collect(),
        guest_agent: keys.flag("guest_agent")?,
        kind: name(&keys, "machine_type", "pc")?,
        accelerator,
        interface,
        forwards: forwards(&keys)?,
    };
    let ports = machine.forwards.iter().map(|forward| forward.label.clone()).collect();
    let process = ProcessPlan {
        command: format!("{PROGRAM_PREFIX}{emulator}"),
        args,
        work_dir: None,
        oom_score_adj: None,
        denied_env: Vec::new(),
        machine: Some(Box::new(machine)),
    };
    Ok(Plan { ports, ..Plan::new(PlanKind::Process(process)) })
}

pub(super) fn allows(list: &[String], name: &str) -> bool {
    list.is_empty() || list.iter().any(|allowed| allowed == name)
}

fn not_allowed(key: &str, value: &str, setting: &'static str) -> DriverError {
    DriverError::NotAllowed { driver: DRIVER, what: format!("{key} {value:?}"), setting }
}

pub(super) fn image_not_allowed(path: &str) -> DriverError {
    not_allowed("image_path", path, "image_paths")
}

/// Returns the error of an `image_path` that, as written in the job, is outside `image_paths`.
pub(crate) fn image_error(
    config: &Map<String, Value>,
    settings: &QemuSettings,
) -> Option<DriverError> {
    let path = config.get("image_path")?.as_str()?;
    let is_listed = settings.image_paths.iter().any(|dir| Path::new(path).starts_with(dir));
    (path.starts_with('/') && !path.contains("${") && !is_listed).then(|| image_not_allowed(path))
}

/// QEMU reads an argument that is neither an option nor its value as a disk.
fn check_args(keys: &Keys<'_>, args: &[String], allowed: &[String]) -> Result<(), DriverError> {
    let mut follows_option = false;
    for arg in args {
        let is_option = arg.starts_with('-');
        if !follows_option && is_option && arg.contains(' ') {
            return Err(
                keys.invalid("args", format!("{arg:?}: an option and its value must be two items"))
            );
        }
        if matches!(arg.as_str(), "-daemonize" | "--daemonize") {
            return Err(keys.invalid("args", "`-daemonize` would end the task; hint: remove it"));
        }
        if (is_option || !follows_option) && !allows(allowed, arg) {
            return Err(not_allowed("args", arg, "args_allowlist"));
        }
        follows_option = is_option;
    }
    Ok(())
}

/// Reads a value that cannot add a property to its option, or a directory to the program's name.
fn name(keys: &Keys<'_>, key: &str, default: &str) -> Result<String, DriverError> {
    let text = keys.non_empty(key)?.unwrap_or_else(|| default.to_owned());
    let is_plain = text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-.:".contains(&b));
    if is_plain && text.len() <= MAX_NAME_BYTES {
        return Ok(text);
    }
    Err(keys.invalid(
        key,
        format!("expected one name, such as `{default}`; hint: put options in `args`"),
    ))
}

fn forwards(keys: &Keys<'_>) -> Result<Vec<Forward>, DriverError> {
    let map = keys.string_map("port_map")?;
    if map.len() > MAX_FORWARDS {
        return Err(keys.invalid("port_map", format!("must have at most {MAX_FORWARDS} entries")));
    }
    let forward = |(label, port): (String, String)| match port.parse::<u16>() {
        Ok(guest @ 1..) => Ok(Forward { label, guest, on_host: 0, in_namespace: 0 }),
        Ok(_) | Err(_) => Err(keys.invalid(
            "port_map",
            format!("invalid port {port:?} for {label:?}: expected 1 to 65535"),
        )),
    };
    map.into_iter().map(forward).collect()
}

impl Plan {
    /// Passes the allocation's ports to a virtual machine, which forwards them itself.
    pub fn set_ports(&mut self, ports: &[AllocatedPort]) {
        let PlanKind::Process(ProcessPlan { machine: Some(machine), .. }) = &mut self.work else {
            return;
        };
        for forward in &mut machine.forwards {
            if let Some(port) = ports.iter().find(|port| port.label == forward.label) {
                forward.on_host = port.value;
                forward.in_namespace = if port.to > 0 { port.to } else { port.value };
            }
        }
    }
}

/// Returns the error of a task whose `memory` no guest can have.
pub(crate) fn memory_error(mib: u64) -> Option<DriverError> {
    (!MEMORY_MIB.contains(&mib)).then(|| DriverError::InvalidValue {
        driver: DRIVER,
        key: "resources.memory".to_owned(),
        why: format!("must be between {} and {} MB", MEMORY_MIB.start(), MEMORY_MIB.end()),
    })
}

impl Machine {
    pub(super) fn uses_kvm(&self) -> bool {
        self.accelerator == "kvm"
    }

    /// Returns QEMU's arguments. `own` are the task's `args`.
    pub(super) fn arguments(
        &self,
        image: &Path,
        own: &[String],
        resources: &Resources,
        has_namespace: bool,
    ) -> Result<Vec<String>, DriverError> {
        memory_error(resources.memory_mb).map_or(Ok(()), Err)?;
        let name = image.file_name().unwrap_or_default().to_string_lossy();
        let mut args = vec!["-nographic".to_owned()];
        let mut add = |option: &str, value: &str| args.extend([option, value].map(str::to_owned));
        add("-machine", &format!("type={},accel={}", self.kind, self.accelerator));
        add("-name", &format!("guest={}", QemuValue(&name)));
        add("-m", &format!("{}M", resources.memory_mb));
        let file = image.to_string_lossy();
        add("-drive", &format!("file={},if={},id=image0", QemuValue(&file), self.interface));
        if self.graceful_shutdown {
            add("-monitor", &format!("unix:{MONITOR_SOCKET},server=on,wait=off"));
        }
        if self.guest_agent {
            add(
                "-chardev",
                &format!("socket,path={GUEST_AGENT_SOCKET},server=on,wait=off,id=qga0"),
            );
            add("-device", "virtio-serial");
            add("-device", "virtserialport,chardev=qga0,name=org.qemu.guest_agent.0");
        }
        if self.uses_kvm() {
            add("-cpu", "host");
        }
        let cores = resources.cores.as_deref().map(stead_model::cpuset::read);
        if let Some(cores) = cores.filter(|_| self.uses_kvm() && own.iter().all(|it| it != "-smp"))
        {
            add("-smp", &cores.len().to_string());
        }
        args.extend_from_slice(own);
        if !self.forwards.is_empty() {
            let rules = self.forwards.iter().flat_map(|forward| {
                let port = if has_namespace { forward.in_namespace } else { forward.on_host };
                ["udp", "tcp"].map(|it| format!("hostfwd={it}::{port}-:{}", forward.guest))
            });
            let network = format!("user,id=user.0,{}", rules.collect::<Vec<_>>().join(","));
            let device = "virtio-net,netdev=user.0";
            args.extend(["-netdev", network.as_str(), "-device", device].map(str::to_owned));
        }
        Ok(args)
    }
}
