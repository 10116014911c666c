//! Render nodes and USB devices.

use stead_testkit::lab::eventually;

use super::host::{Host, Job, NO_DRIVER, assert_has, instances, load_image, wait_for};

const RENDER_GROUP: u32 = 4104;
const DIALOUT_GROUP: u32 = 4020;

fn add_render_node(host: &Host, address: &str, minor: u64) {
    let device = format!("/sys/bus/pci/devices/{address}");
    host.link(&format!("sys/class/drm/renderD{minor}/device"), &device);
    host.node(&format!("dev/dri/renderD{minor}"), minor, RENDER_GROUP);
}

#[test]
fn render_nodes_come_with_their_group() {
    let Some(host) = Host::new() else { return };
    host.pci("0000:00:02.0", "0x8086");
    host.pci("0000:03:00.0", "0x1002");
    host.write("sys/bus/pci/devices/0000:03:00.0/mem_info_vram_total", "8589934592");
    host.write("sys/bus/pci/devices/0000:03:00.0/mem_info_vram_used", "1073741824");
    add_render_node(&host, "0000:00:02.0", 128);
    let agent = host.agent("", 1);
    load_image(&agent, false, &[]);
    let script = "echo $STEAD_RENDER_NODES.; ls /dev /dev/dri; cat $STEAD_RENDER_NODES; true";
    let (task, devices) = ("user = \"1000\"", "device \"intel/gpu\" {}");
    let job = Job { name: "intel", task, devices, script, ..Job::default() };
    assert_has(&job.run(&agent), &["/dev/dri/renderD128.", NO_DRIVER], &["kfd"]);

    // This driver loads after the agent.
    host.node("dev/kfd", 9, RENDER_GROUP);
    add_render_node(&host, "0000:03:00.0", 129);
    let text = Job { name: "amd", devices: "device \"amd/gpu\" {}", ..job }.run(&agent);
    assert_has(&text, &["/dev/dri/renderD129.", "kfd", NO_DRIVER], &["renderD128"]);
    assert_has(&agent.ok(&["node", "status", "-self"]), &["1024 / 8192 MiB"], &[]);
}

fn add_usb(host: &Host, port: &str, ids: [&str; 2], class: &str, number: u64) {
    let dir = format!("sys/bus/usb/devices/{port}");
    host.write(&format!("{dir}/{port}:1.0/bInterfaceClass"), class);
    let (devnum, [vendor, product]) = (number.to_string(), ids);
    let files =
        [("idVendor", vendor), ("idProduct", product), ("busnum", "1"), ("devnum", &devnum)];
    for (name, value) in files.into_iter().chain([("serial", "A1"), ("bDeviceClass", "00")]) {
        host.write(&format!("{dir}/{name}"), value);
    }
    host.node(&format!("dev/bus/usb/001/{number:03}"), number, 0);
}

fn plug_stick(host: &Host, port: &str, number: u64, tty: &str) {
    host.write(&format!("sys/bus/usb/devices/{port}/{port}:1.0/{tty}/uevent"), "");
    host.node(&format!("dev/{tty}"), 100 + number, DIALOUT_GROUP);
    host.link("dev/serial/by-id/usb-Zigbee_A1-if00", &format!("../../{tty}"));
    add_usb(host, port, ["1a86", "7523"], "ff", number);
}

#[test]
fn a_usb_stick_brings_its_serial_port_and_survives_replugging() {
    let Some(host) = Host::new() else { return };
    plug_stick(&host, "1-1", 4, "ttyUSB0");
    // A keyboard is not offered unless its vendor is listed.
    add_usb(&host, "1-2", ["046d", "c31c"], "03", 5);
    let job = Job {
        name: "zigbee",
        task: "user = \"1000\"",
        devices: "device \"1a86/usb/7523\" {}",
        script: "cat /dev/serial/by-id/*; echo $USB_VISIBLE_DEVICES $STEAD_SERIAL_PORTS \
                 /dev/bus/usb/*/*; exec sleep 600",
        ..Job::default()
    };
    assert_has(&job.submit(&host.agent("", 0)), &["`plugin \"usb\"`"], &[]);

    let agent = host.agent("plugin \"usb\" {\n  config { enabled = true }\n}", 1);
    load_image(&agent, false, &[]);
    let alloc = job.start(&agent);
    let logs = ["alloc", "logs", alloc.as_str()];
    wait_for(&agent, &logs, "1a86:7523:A1 /dev/ttyUSB0 /dev/bus/usb/001/004\n");
    assert_has(&agent.ok(&logs), &[NO_DRIVER], &[]);

    for path in ["sys/bus/usb/devices/1-1", "dev/serial", "dev/ttyUSB0", "dev/bus/usb/001/004"] {
        host.remove(path);
    }
    wait_for(&agent, &["alloc", "status", &alloc], "is unhealthy: it was unplugged");
    plug_stick(&host, "1-3", 6, "ttyUSB1");
    wait_for(&agent, &logs, "1a86:7523:A1 /dev/ttyUSB1 /dev/bus/usb/001/006\n");
    eventually("the stick is healthy", || (instances(&agent)[0]["Healthy"] == true).then_some(()));
}
