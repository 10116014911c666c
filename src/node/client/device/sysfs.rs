//! Finds Intel and AMD render nodes and USB devices in sysfs.

use std::path::{Path, PathBuf};

use stead_model::device::{Instance, Locality};

use super::host_root::HostRoot;
use super::inventory::{Family, HostDevice, Scan};
use super::usage::{Measure, Reading};
use super::{DeviceSettings, GpuSettings, UsbSettings};

const PCI_DEVICES: &str = "/sys/bus/pci/devices";
const DRM_DEVICES: &str = "/sys/class/drm";
const USB_DEVICES: &str = "/sys/bus/usb/devices";
/// udev's stable names of serial ports.
pub(super) const SERIAL_BY_ID: &str = "/dev/serial/by-id";

const NVIDIA: u32 = 0x10de;
const DRI_VENDORS: [(u32, &str); 2] = [(0x8086, "intel"), (0x1002, "amd")];
const PCI_CLASS_DISPLAY: u32 = 0x03;
const USB_CLASS_HUB: u32 = 0x09;
/// Input devices and mass storage. Like network adapters, they expose the data of the host.
const SENSITIVE_USB_CLASSES: [u32; 2] = [0x03, 0x08];

/// The kinds of enabled hardware that are present, whether or not their driver is loaded.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Presence {
    pub nvidia: bool,
    pub others: bool,
}

/// Reads only values that the kernel has cached, so it never waits for a device.
pub(super) fn presence(settings: &DeviceSettings) -> Presence {
    let root = HostRoot::new(&settings.root);
    let display_vendor = |name: &String| {
        let dir = Path::new(PCI_DEVICES).join(name);
        root.hex(dir.join("class")).filter(|class| class >> 16 == PCI_CLASS_DISPLAY)?;
        root.hex(dir.join("vendor"))
    };
    let vendors: Vec<u32> = root.list(PCI_DEVICES).iter().filter_map(display_vendor).collect();
    let has_nvidia = vendors.contains(&NVIDIA) || root.exists("/dev/nvidiactl");
    let has_dri = DRI_VENDORS.iter().any(|(vendor, _)| vendors.contains(vendor));
    Presence {
        nvidia: has_nvidia && !settings.nvidia.is_disabled,
        others: (has_dri && !settings.dri.is_disabled) || settings.usb.is_some(),
    }
}

pub(super) fn scan(settings: &DeviceSettings) -> Scan {
    let root = HostRoot::new(&settings.root);
    let mut devices = Vec::new();
    if !settings.dri.is_disabled {
        let names = root.list(DRM_DEVICES).into_iter().filter(|name| name.starts_with("renderD"));
        devices.extend(names.filter_map(|name| render_node(&root, &name, &settings.dri)));
    }
    if let Some(usb) = &settings.usb {
        devices.extend(usb_devices(&root, usb));
    }
    // The kernel adds a node after its sysfs entry, and removes it first.
    devices.retain(|device| device.nodes.first().is_some_and(|node| root.exists(node)));
    Scan { devices, error: None }
}

/// Returns the DRM nodes of the GPU at a PCI address in NVML's or the kernel's format.
pub(super) fn drm_nodes(root: &HostRoot, address: &str) -> Vec<PathBuf> {
    const ADDRESS_LEN: usize = "0000:01:00.0".len();
    let address = address.get(address.len().saturating_sub(ADDRESS_LEN)..).unwrap_or_default();
    let names = root.list(Path::new(PCI_DEVICES).join(address.to_lowercase()).join("drm"));
    names.iter().map(|name| Path::new("/dev/dri").join(name)).collect()
}

fn file_name(path: &Path) -> Option<String> {
    Some(path.file_name()?.to_str()?.to_owned())
}

fn render_node(root: &HostRoot, name: &str, settings: &GpuSettings) -> Option<HostDevice> {
    let dir = root.resolve(Path::new(DRM_DEVICES).join(name).join("device"))?;
    let (vendor_id, device_id) = (root.hex(dir.join("vendor"))?, root.hex(dir.join("device"))?);
    let (_, vendor) = DRI_VENDORS.into_iter().find(|(id, _)| *id == vendor_id)?;
    let address = file_name(&dir).filter(|address| settings.offers(address))?;
    let node = Path::new("/dev/dri").join(name);
    let mut nodes = vec![node.clone(), format!("/dev/dri/by-path/pci-{address}-render").into()];
    // ROCm's compute interface. It admits a process only to the GPUs whose render node it may open.
    nodes.extend((vendor == "amd").then(|| PathBuf::from("/dev/kfd")));
    let mut gpu = HostDevice {
        family: Family::Dri,
        vendor: vendor.to_owned(),
        model: root.text(dir.join("product_name")).unwrap_or_else(|| format!("{device_id:04x}")),
        instance: Instance {
            healthy: true,
            shared: settings.shares(&address),
            locality: Some(Locality { pci_bus_id: address.clone() }),
            id: address,
            ..Instance::default()
        },
        nodes,
        ..HostDevice::default()
    };
    let number = |name: &str| root.text(dir.join(name))?.parse::<u64>().ok();
    let mebibytes = |name: &str| number(name).map(|bytes| bytes >> 20);
    let memory = (mebibytes("mem_info_vram_used"), mebibytes("mem_info_vram_total"));
    gpu.set_number("device_id", Some(device_id.into()), "");
    gpu.set_number("memory", memory.1, "MiB");
    gpu.set_text("driver", root.resolve(dir.join("driver")).as_deref().and_then(file_name));
    gpu.set_text("render_node", Some(node.display().to_string()));
    let busy = (number("gpu_busy_percent"), None);
    gpu.usage = Reading::all([(Measure::Memory, memory), (Measure::Gpu, busy)]);
    Some(gpu)
}

/// A device's ID contains its serial number, so it survives a move to another port. Without a
/// unique serial number, it contains the port.
fn usb_devices(root: &HostRoot, settings: &UsbSettings) -> Vec<HostDevice> {
    let ports = root.list(USB_DEVICES).into_iter().filter(|name| !name.contains(':'));
    let found: Vec<(HostDevice, String)> =
        ports.filter_map(|port| Some((usb_device(root, &port, settings)?, port))).collect();
    let identified = found.iter().map(|(device, port)| {
        let is_unique = found.iter().filter(|(other, _)| other.id() == device.id()).count() == 1;
        let mut device = device.clone();
        if !is_unique || !device.attributes.contains_key("serial") {
            device.instance.id = format!("{}@{port}", device.id());
        }
        device
    });
    identified.collect()
}

fn usb_device(root: &HostRoot, port: &str, settings: &UsbSettings) -> Option<HostDevice> {
    let dir = Path::new(USB_DEVICES).join(port);
    let (text, hex) =
        (|name: &str| root.text(dir.join(name)), |name: &str| root.hex(dir.join(name)));
    let id = |name: &str| u16::try_from(hex(name)?).ok();
    let (vendor, product) = (id("idVendor")?, id("idProduct")?);
    let interfaces = root.list(&dir).into_iter().filter(|name| name.contains(':'));
    let interfaces: Vec<PathBuf> = interfaces.map(|name| dir.join(name)).collect();
    let mut classes = interfaces.iter().map(|dir| root.hex(dir.join("bInterfaceClass")));
    // The class is unknown until the kernel has added the interfaces.
    let is_sensitive = interfaces.is_empty()
        || classes.any(|class| class.is_none_or(|class| SENSITIVE_USB_CLASSES.contains(&class)))
        || interfaces.iter().any(|dir| root.exists(dir.join("net")));
    if hex("bDeviceClass") == Some(USB_CLASS_HUB) || !settings.offers(vendor, product, is_sensitive)
    {
        return None;
    }
    let number = |name: &str| text(name)?.parse::<u16>().ok();
    let raw = format!("/dev/bus/usb/{:03}/{:03}", number("busnum")?, number("devnum")?);
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let serial = text("serial").map(|serial| format!(":{}", serial.replace(|c| !is_plain(c), "_")));
    let id = format!("{vendor:04x}:{product:04x}{}", serial.unwrap_or_default());
    let mut device = HostDevice {
        family: Family::Usb,
        vendor: vendor.to_string(),
        model: product.to_string(),
        instance: Instance { id, healthy: true, ..Instance::default() },
        nodes: std::iter::once(raw.into()).chain(serial_ports(root, &interfaces)).collect(),
        ..HostDevice::default()
    };
    for (attribute, name) in [
        ("vendor_id", "idVendor"),
        ("product_id", "idProduct"),
        ("class_id", "bDeviceClass"),
        ("sub_class_id", "bDeviceSubClass"),
        ("protocol_id", "bDeviceProtocol"),
    ] {
        device.set_number(attribute, hex(name).map(u64::from), "");
    }
    for (attribute, name) in
        [("vendor", "manufacturer"), ("product", "product"), ("serial", "serial")]
    {
        device.set_text(attribute, text(name));
    }
    Some(device)
}

/// Returns the tty nodes of USB interfaces, followed by their stable names.
fn serial_ports(root: &HostRoot, interfaces: &[PathBuf]) -> Vec<PathBuf> {
    // Serial converters have `ttyUSB0` in the interface's directory, and modems `tty/ttyACM0`.
    let names = interfaces.iter().flat_map(|dir| [root.list(dir), root.list(dir.join("tty"))]);
    let names = names.flatten().filter(|name| name.starts_with("tty") && name != "tty");
    let mut ports: Vec<PathBuf> = names.map(|name| Path::new("/dev").join(name)).collect();
    ports.retain(|port| root.exists(port));
    let links = root.list(SERIAL_BY_ID).into_iter().map(|name| Path::new(SERIAL_BY_ID).join(name));
    let is_own = |link: &PathBuf| root.resolve(link).is_some_and(|node| ports.contains(&node));
    let links: Vec<PathBuf> = links.filter(is_own).collect();
    [ports, links].concat()
}
