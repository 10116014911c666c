//! Reads NVIDIA GPUs through NVML, the driver's management library. Every call can block.

use nvml_wrapper::enum_wrappers::device::{Clock, TemperatureSensor};
use nvml_wrapper::error::NvmlError;
use nvml_wrapper::{Device, Nvml};
use stead_model::device::{Instance, Locality};

use super::host_root::HostRoot;
use super::inventory::{Family, HostDevice, Scan};
use super::usage::{Measure, Reading};
use super::{DeviceSettings, nvidia_files};

/// Bounds the work for a driver that reports nonsense.
const MAX_GPUS: u32 = 64;

/// Lists the GPUs. `loaded` holds the library between calls, as long as it works.
pub(super) fn scan(loaded: &mut Option<Nvml>, settings: &DeviceSettings) -> Scan {
    let root = HostRoot::new(&settings.root);
    let nvml = match loaded.take().map_or_else(|| load(&root), |nvml| Ok(Some(nvml))) {
        Ok(Some(nvml)) => nvml,
        Ok(None) => return Scan::default(),
        Err(error) => return Scan::failed(error),
    };
    let count = match nvml.device_count() {
        Ok(count) => count.min(MAX_GPUS),
        Err(error) => return Scan::failed(describe(&error)),
    };
    let mut scan = Scan::default();
    for index in 0..count {
        match nvml.device_by_index(index).and_then(|device| gpu(&device, index)) {
            Ok(mut gpu) => {
                gpu.set_text("driver_version", nvml.sys_driver_version().ok());
                gpu.instance.shared = settings.nvidia.shares(gpu.id());
                if let Some(node) = gpu.nodes.iter().find(|node| !root.exists(node)) {
                    gpu.instance.healthy = false;
                    gpu.instance.health_description = format!("{} does not exist", node.display());
                }
                scan.devices.push(gpu);
            }
            Err(error) => scan.error = Some(describe(&error)),
        }
    }
    // Without a usable GPU, the next scan initializes the library again.
    *loaded = (!scan.devices.is_empty()).then_some(nvml);
    scan.devices.retain(|gpu| settings.nvidia.offers(gpu.id()));
    scan
}

/// Returns `None` if the driver is not installed.
fn load(root: &HostRoot) -> Result<Option<Nvml>, String> {
    let Some(library) = nvidia_files::management_library(root) else { return Ok(None) };
    if is_statically_linked() {
        return Err("a statically linked stead cannot load the NVIDIA driver's library; hint: \
                    install a dynamically linked build"
            .to_owned());
    }
    let path = root.join(library);
    Nvml::builder().lib_path(path.as_os_str()).init().map(Some).map_err(|error| describe(&error))
}

/// Whether the process has no dynamic loader. The static binary shares this crate's build with the
/// dynamic one, so `cfg!` cannot distinguish them.
fn is_statically_linked() -> bool {
    std::fs::read_to_string("/proc/self/maps").is_ok_and(|maps| !maps.contains("/ld-"))
}

fn describe(error: &NvmlError) -> String {
    match error {
        NvmlError::GpuLost => "the GPU has fallen off the bus".to_owned(),
        NvmlError::DriverNotLoaded => "the NVIDIA kernel module is not loaded".to_owned(),
        NvmlError::LibRmVersionMismatch => "the NVIDIA library and kernel module have different \
                                            versions; hint: reboot to finish the driver upgrade"
            .to_owned(),
        other => format!("NVML failed: {other}"),
    }
}

/// Treats a value that this GPU or driver does not report as absent.
fn optional<T>(result: Result<T, NvmlError>) -> Result<Option<T>, NvmlError> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(
            NvmlError::NotSupported
            | NvmlError::NoPermission
            | NvmlError::FunctionNotFound
            | NvmlError::FailedToLoadSymbol(_),
        ) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Describes a GPU with the attributes of Nomad's plugin. Reading the memory is the health check.
fn gpu(device: &Device<'_>, index: u32) -> Result<HostDevice, NvmlError> {
    let memory = optional(device.memory_info())?;
    let instance = Instance {
        id: device.uuid()?,
        healthy: true,
        locality: device.pci_info().ok().map(|pci| Locality { pci_bus_id: pci.bus_id }),
        index: Some(index),
        ..Instance::default()
    };
    let minor = optional(device.minor_number())?;
    let mut gpu = HostDevice {
        family: Family::Nvidia,
        vendor: "nvidia".to_owned(),
        model: device.name().unwrap_or_else(|_| "N/A".to_owned()),
        instance,
        nodes: minor.map(|minor| format!("/dev/nvidia{minor}").into()).into_iter().collect(),
        ..HostDevice::default()
    };
    let number = |result: Result<u32, NvmlError>| result.ok().map(u64::from);
    let watts = |result| number(result).map(|milliwatts| milliwatts / 1000);
    let state = |result: Result<bool, NvmlError>| {
        result.ok().map(|is_on| if is_on { "Enabled" } else { "Disabled" }.to_owned())
    };
    let memory = memory.map(|memory| (memory.used >> 20, memory.total >> 20)).unzip();
    let bar1 = device.bar1_memory_info().ok().map(|bar| (bar.used >> 20, bar.total >> 20)).unzip();
    let power = (watts(device.power_usage()), watts(device.power_management_limit()));
    gpu.set_number("memory", memory.1, "MiB");
    gpu.set_number("bar1", bar1.1, "MiB");
    gpu.set_number("power", power.1, "W");
    // The current clocks would change the node at every scan.
    gpu.set_number("cores_clock", number(device.max_clock_info(Clock::Graphics)), "MHz");
    gpu.set_number("memory_clock", number(device.max_clock_info(Clock::Memory)), "MHz");
    gpu.set_number("pci_bandwidth", pci_bandwidth(device), "MB/s");
    gpu.set_text("display_state", state(device.is_display_connected()));
    gpu.set_text("persistence_mode", state(device.is_in_persistent_mode()));
    let rates = device.utilization_rates().ok();
    let rates = rates.map(|rates| (u64::from(rates.gpu), u64::from(rates.memory))).unzip();
    let encoder = number(device.encoder_utilization().map(|info| info.utilization));
    let decoder = number(device.decoder_utilization().map(|info| info.utilization));
    gpu.usage = Reading::all([
        (Measure::Memory, memory),
        (Measure::Bar1, bar1),
        (Measure::Power, power),
        (Measure::Gpu, (rates.0, None)),
        (Measure::MemoryBandwidth, (rates.1, None)),
        (Measure::Encoder, (encoder, None)),
        (Measure::Decoder, (decoder, None)),
        (Measure::Temperature, (number(device.temperature(TemperatureSensor::Gpu)), None)),
    ]);
    Ok(gpu)
}

/// Returns the maximum bandwidth of the PCI Express link in MB/s.
fn pci_bandwidth(device: &Device<'_>) -> Option<u64> {
    const PER_LANE: [u64; 6] = [250, 500, 985, 1969, 3938, 7563];
    let generation = usize::try_from(device.max_pcie_link_gen().ok()?).ok()?;
    Some(PER_LANE.get(generation.checked_sub(1)?)? * u64::from(device.max_pcie_link_width().ok()?))
}
