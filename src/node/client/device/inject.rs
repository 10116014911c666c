//! Gives a task its devices: environment variables, device nodes, groups and driver files.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use stead_driver::{Device, DeviceEdits, DriverError, Isolation, Mount, Plan, TaskContext};
use stead_model::device::{GpuSelection, NVIDIA_CDI_KIND, NVIDIA_VISIBLE_DEVICES, cdi_gpu};
use stead_sys::tasks;

use super::cdi::Edits;
use super::cdi_files::Specs;
use super::gpu_selection::{self, GpuRequest};
use super::host_root::HostRoot;
use super::inventory::{Family, HostDevice};
use super::nvidia_files::{self, Capabilities, UVM_NODE};
use crate::context::ClientContext;
use crate::task::event::TaskEventKind;
use crate::task::prepare::{PrepareError, TaskRef};

/// Time that one start attempt waits for a device. At boot, its driver may load after the agent.
const DEVICE_TIMEOUT: Duration = Duration::from_mins(1);
const MODPROBE_TIMEOUT: Duration = Duration::from_secs(10);

fn event(message: String) -> TaskEventKind {
    TaskEventKind::Source { source: "Device", message }
}

/// The task's restart policy applies.
fn failure(task: TaskRef<'_>, reason: String) -> PrepareError {
    PrepareError::Driver(DriverError::Start { task: task.task.name.clone(), reason })
}

/// Waits until the task's devices are healthy, and adds the variables that name them to `env`.
pub(crate) async fn wait_for_assigned(
    client: &ClientContext,
    task: TaskRef<'_>,
    env: &mut BTreeMap<String, String>,
    emit: &impl Fn(TaskEventKind),
) -> Result<Vec<HostDevice>, PrepareError> {
    let resources = task.alloc.allocated_resources.tasks.get(&task.task.name);
    let devices = resources.map(|resources| resources.devices.as_slice()).unwrap_or_default();
    let ids: Vec<&String> = devices.iter().flat_map(|device| &device.device_ids).collect();
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    let mut inventory = client.devices.inventory.subscribe();
    let deadline = tokio::time::sleep(DEVICE_TIMEOUT);
    tokio::pin!(deadline);
    let mut problem = "devices: the first scan has not finished".to_owned();
    loop {
        let known = inventory.borrow_and_update().clone();
        match known.map(|known| healthy(&known, &ids)) {
            Some(Ok(assigned)) => {
                add_variables(client, task, &assigned, env);
                return Ok(assigned);
            }
            Some(Err(found)) if found != problem => {
                emit(event(format!("Waiting for {found}")));
                problem = found;
            }
            Some(Err(_)) | None => {}
        }
        tokio::select! {
            Ok(()) = inventory.changed() => {}
            () = &mut deadline => return Err(failure(task, format!("timed out waiting for {problem}"))),
        }
    }
}

fn healthy(known: &[HostDevice], ids: &[&String]) -> Result<Vec<HostDevice>, String> {
    let find = |id: &&String| match known.iter().find(|device| device.id() == id.as_str()) {
        Some(device) if device.instance.healthy => Ok(device.clone()),
        Some(one) => Err(format!("device {}: {}", one.label(), one.instance.health_description)),
        None => Err(format!("device {id}: the node does not have it, or its driver is not loaded")),
    };
    ids.iter().map(find).collect()
}

fn ids(devices: &[HostDevice]) -> String {
    devices.iter().map(HostDevice::id).collect::<Vec<_>>().join(",")
}

fn of_family(devices: &[HostDevice], family: Family) -> Vec<HostDevice> {
    devices.iter().filter(|device| device.family == family).cloned().collect()
}

fn add_variables(
    client: &ClientContext,
    task: TaskRef<'_>,
    assigned: &[HostDevice],
    env: &mut BTreeMap<String, String>,
) {
    let nodes = |prefix: &str| {
        let all = assigned.iter().flat_map(|device| &device.nodes).filter_map(|node| node.to_str());
        all.filter(|node| node.starts_with(prefix)).collect::<Vec<_>>().join(",")
    };
    // A borrower's own value selects among the assigned GPUs.
    let is_reserved = GpuSelection::of(task.task).is_none();
    let gpus = if is_reserved { ids(&of_family(assigned, Family::Nvidia)) } else { String::new() };
    let driver = client.drivers.get(&task.task.driver);
    if !gpus.is_empty() && driver.is_ok_and(|driver| driver.isolation() == Isolation::None) {
        // Nothing else keeps such a task off the other GPUs.
        env.insert("CUDA_VISIBLE_DEVICES".to_owned(), gpus.clone());
    }
    let variables = [
        (NVIDIA_VISIBLE_DEVICES, gpus),
        ("USB_VISIBLE_DEVICES", ids(&of_family(assigned, Family::Usb))),
        ("STEAD_RENDER_NODES", nodes("/dev/dri/render")),
        ("STEAD_SERIAL_PORTS", nodes("/dev/tty")),
    ];
    let set = variables.into_iter().filter(|(_, value)| !value.is_empty());
    env.extend(set.map(|(name, value)| (name.to_owned(), value)));
}

/// Returns a variable of the task, or else of its image.
fn variable<'a>(context: &'a TaskContext, name: &str) -> Option<&'a str> {
    context.env.get(name).map(String::as_str).or_else(|| {
        let mut entries = context.image.as_ref()?.env.iter().rev();
        entries.find_map(|entry| entry.strip_prefix(name)?.strip_prefix('='))
    })
}

/// Adds the `assigned` devices, and those that the config names, to a container or `exec` task.
pub(crate) async fn inject(
    client: &ClientContext,
    task: TaskRef<'_>,
    assigned: Vec<HostDevice>,
    (plan, context): (&mut Plan, &mut TaskContext),
    emit: &impl Fn(TaskEventKind),
) -> Result<(), PrepareError> {
    let is_unused =
        assigned.is_empty() && !plan.has_nvidia_runtime() && plan.cdi_names().is_empty();
    if is_unused || client.drivers.get(&task.task.driver)?.isolation() == Isolation::None {
        return Ok(());
    }
    let gpus = nvidia_gpus(client, task, &assigned, plan, context);
    let gpus = gpus.map_err(|reason| failure(task, reason))?;
    if gpus.is_none() && assigned.iter().any(|device| device.family == Family::Nvidia) {
        emit(event(format!("The task gets no GPU, because {NVIDIA_VISIBLE_DEVICES} selects none")));
    }
    let (root, visible) = (client.devices.root(), gpus.as_deref().map(ids));
    let mut nvidia = None;
    if let Some(gpus) = gpus {
        let capabilities = Capabilities::parse(variable(context, "NVIDIA_DRIVER_CAPABILITIES"));
        let capabilities = capabilities.map_err(|reason| failure(task, reason))?;
        if !gpus.is_empty() && capabilities.has_any("compute video") {
            load_uvm(&root, emit).await;
        }
        nvidia = Some((gpus, capabilities));
    }
    let settings = &client.devices.settings;
    let has_usb_nodes = settings.usb.as_ref().is_some_and(|usb| !usb.omits_nodes);
    let others = assigned.iter().filter(|device| {
        device.family == Family::Dri || (device.family == Family::Usb && has_usb_nodes)
    });
    let request = Request {
        nvidia,
        nodes: others.flat_map(|device| device.nodes.clone()).collect(),
        cdi_names: plan
            .cdi_names()
            .iter()
            .filter(|name| cdi_gpu(name).is_none())
            .cloned()
            .collect(),
        cdi_spec_dirs: settings.cdi_spec_dirs.clone(),
    };
    let resolved = tasks::blocking(move || request.resolve(&root).map_err(std::io::Error::other));
    let Resolved { edits, env, notes } =
        resolved.await.map_err(|error| failure(task, error.to_string()))?;
    notes.into_iter().map(event).for_each(emit);
    context.env.extend(env);
    let visible = visible.filter(|ids| !ids.is_empty());
    context.env.extend(visible.map(|ids| (NVIDIA_VISIBLE_DEVICES.to_owned(), ids)));
    plan.add_device_edits(context, edits);
    Ok(())
}

fn nvidia_gpus(
    client: &ClientContext,
    task: TaskRef<'_>,
    assigned: &[HostDevice],
    plan: &Plan,
    context: &TaskContext,
) -> Result<Option<Vec<HostDevice>>, String> {
    let assigned = of_family(assigned, Family::Nvidia);
    let visible = variable(context, NVIDIA_VISIBLE_DEVICES).unwrap_or("all");
    let request = GpuRequest {
        is_reserved: !assigned.is_empty() && GpuSelection::of(task.task).is_none(),
        visible: plan.has_nvidia_runtime().then_some(visible),
        cdi_devices: plan.cdi_names().iter().filter_map(|name| cdi_gpu(name)).collect(),
    };
    let mut shared = of_family(&client.devices.current(), Family::Nvidia);
    shared.retain(|gpu| gpu.instance.shared && gpu.instance.healthy);
    gpu_selection::select(&request, assigned, shared)
}

/// Loads the kernel module that CUDA needs, as the CUDA library would do outside a container.
async fn load_uvm(root: &HostRoot, emit: &impl Fn(TaskEventKind)) {
    if root.exists(UVM_NODE) {
        return;
    }
    if let Some(program) = nvidia_files::program(root, "nvidia-modprobe") {
        let mut command =
            tokio::process::Command::from(stead_sys::command::command(root.join(program)));
        command.args(["-u", "-c=0"]).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
        drop(tokio::time::timeout(MODPROBE_TIMEOUT, command.status()).await);
    }
    if !root.exists(UVM_NODE) {
        emit(event(format!(
            "CUDA will not work, because {UVM_NODE} does not exist; hint: install \
             `nvidia-modprobe` on the node, and restart the task"
        )));
    }
}

/// Everything that is looked up on the host for one task.
struct Request {
    nvidia: Option<(Vec<HostDevice>, Capabilities)>,
    /// Nodes of the other assigned devices.
    nodes: Vec<PathBuf>,
    /// CDI names of devices that the scheduler does not manage.
    cdi_names: Vec<String>,
    cdi_spec_dirs: Vec<PathBuf>,
}

struct Resolved {
    edits: DeviceEdits,
    env: Vec<(String, String)>,
    /// Messages for task events.
    notes: Vec<String>,
}

impl Request {
    /// Blocks on disk I/O.
    fn resolve(self, root: &HostRoot) -> Result<Resolved, String> {
        let needs_specs = self.nvidia.is_some() || !self.cdi_names.is_empty();
        let specs = Specs::load(root, if needs_specs { &self.cdi_spec_dirs } else { &[] });
        let (mut assigned, mut notes) = (Edits::with_nodes(root, &self.nodes), Vec::new());
        if let Some((gpus, capabilities)) = &self.nvidia {
            let from_spec = nvidia_spec_edits(root, &specs, gpus).unwrap_or_else(|reason| {
                notes.push(format!("Using the NVIDIA driver's files without a CDI spec: {reason}"));
                None
            });
            assigned.extend(
                &from_spec.unwrap_or_else(|| nvidia_files::edits(root, gpus, capabilities)),
            );
        }
        let mut all = specs.edits(&self.cdi_names)?;
        check_exists(root, &all)?;
        let requested_nodes = host_nodes(root, &all);
        all.extend(&assigned);
        let assigned_nodes = host_nodes(root, &assigned);
        let mut edits = DeviceEdits { assigned_nodes, requested_nodes, ..DeviceEdits::default() };
        let nodes = edits.assigned_nodes.iter().chain(&edits.requested_nodes);
        let owners = nodes.filter_map(|node| Some(node.host_path.metadata().ok()?.gid()));
        let groups: BTreeSet<u32> = owners.chain(all.groups).filter(|gid| *gid != 0).collect();
        edits.groups = groups.into_iter().collect();
        edits.links = all.links.into_iter().filter(|(link, _)| !link.starts_with("/dev")).collect();
        let mut targets = BTreeSet::new();
        for mount in all.mounts.into_iter().filter(|mount| targets.insert(mount.target.clone())) {
            let Some(source) = root.resolve(&mount.source) else { continue };
            if all.has_libraries {
                let names = library_names(root, &source, &mount.target);
                edits.libraries.extend(names.into_iter().map(|name| (name, mount.target.clone())));
            }
            edits.mounts.push(Mount { source: root.join(source), ..mount });
        }
        Ok(Resolved { edits, env: all.env, notes })
    }
}

impl Edits {
    /// Returns edits that add those of `paths` that exist.
    pub(super) fn with_nodes(root: &HostRoot, paths: &[PathBuf]) -> Self {
        let node = |path: &PathBuf| Device {
            host_path: path.clone(),
            container_path: path.clone(),
            permissions: "rw".to_owned(),
        };
        Self {
            nodes: paths.iter().filter(|path| root.exists(path)).map(node).collect(),
            ..Self::default()
        }
    }
}

/// Returns the edits of the host's CDI spec for `gpus`, `None` if there is no spec, or the reason
/// why it is unusable. A spec goes stale when the driver is upgraded or a GPU is replaced.
fn nvidia_spec_edits(
    root: &HostRoot,
    specs: &Specs,
    gpus: &[HostDevice],
) -> Result<Option<Edits>, String> {
    if gpus.is_empty() || !specs.has_kind(NVIDIA_CDI_KIND) {
        return specs.errors.first().cloned().map_or(Ok(None), Err);
    }
    let name = |gpu: &HostDevice| {
        let by_uuid = format!("{NVIDIA_CDI_KIND}={}", gpu.id());
        let index = gpu.instance.index.filter(|_| specs.edits(&[&by_uuid]).is_err());
        index.map_or(by_uuid, |index| format!("{NVIDIA_CDI_KIND}={index}"))
    };
    let edits = specs.edits(&gpus.iter().map(name).collect::<Vec<_>>())?;
    check_exists(root, &edits)?;
    let is_gpu = |path: &&PathBuf| {
        let minor = path.to_str().and_then(|path| path.strip_prefix("/dev/nvidia"));
        minor.is_some_and(|minor| minor.parse::<u32>().is_ok())
    };
    let listed: BTreeSet<&PathBuf> =
        edits.nodes.iter().map(|node| &node.host_path).filter(is_gpu).collect();
    if listed != gpus.iter().flat_map(|gpu| &gpu.nodes).collect() {
        return Err(
            "the spec lists the device nodes of other GPUs; hint: generate it again".to_owned()
        );
    }
    Ok(Some(edits))
}

fn check_exists(root: &HostRoot, edits: &Edits) -> Result<(), String> {
    let nodes = edits.nodes.iter().map(|node| &node.host_path);
    let mut paths = nodes.chain(edits.mounts.iter().map(|mount| &mount.source));
    paths.find(|path| !root.exists(path)).map_or(Ok(()), |path| {
        let path = path.display();
        Err(format!("a CDI spec lists {path}, which does not exist; hint: generate the spec again"))
    })
}

/// Returns the nodes with the paths at which the agent finds them. The container's `/dev` is created
/// later, so a symlink there becomes a second node.
fn host_nodes(root: &HostRoot, edits: &Edits) -> Vec<Device> {
    let alias = |(link, content): &(PathBuf, PathBuf)| {
        let is_target = |node: &&Device| node.container_path.file_name() == content.file_name();
        let node = edits.nodes.iter().find(is_target).filter(|_| link.starts_with("/dev"))?;
        Some(Device { container_path: link.clone(), ..node.clone() })
    };
    let all = edits.nodes.iter().cloned().chain(edits.links.iter().filter_map(alias));
    all.filter_map(|node| {
        Some(Device { host_path: root.join(root.resolve(&node.host_path)?), ..node })
    })
    .collect()
}

/// Returns the names by which programs may load the file at `source`: its own, and those of the
/// host's symlinks beside it, among which is the soname. Empty unless it is a 64-bit library.
fn library_names(root: &HostRoot, source: &Path, target: &Path) -> BTreeSet<String> {
    const ELF_64: &[u8] = b"\x7fELF\x02";
    let name = target.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    let stem = name.split_once(".so").map(|(stem, _)| stem).filter(|stem| stem.starts_with("lib"));
    let Some((stem, dir)) = stem.zip(source.parent()) else { return BTreeSet::new() };
    if !root.read(source, ELF_64.len()).is_ok_and(|start| start == ELF_64) {
        return BTreeSet::new();
    }
    let is_link = |other: &String| {
        other.starts_with(stem) && root.resolve(dir.join(other)).as_deref() == Some(source)
    };
    root.list(dir).into_iter().filter(is_link).chain([name.to_owned()]).collect()
}
