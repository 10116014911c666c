use std::path::Path;

use serde_json::{Value, json};
use stead_model::resources::AllocatedPort;

use super::config::plan;
use crate::Resources;
use crate::plan::PlanKind;
use crate::plugins::QemuSettings;

fn command_line(config: &Value, has_namespace: bool) -> String {
    let mut plan = plan(config.as_object().unwrap(), &QemuSettings::default()).unwrap();
    let (label, host_ip) = ("ssh".to_owned(), String::new());
    plan.set_ports(&[AllocatedPort {
        label,
        value: 20022,
        to: 2222,
        host_ip,
        ignore_collision: false,
    }]);
    let PlanKind::Process(process) = plan.work else { panic!("not a process") };
    let machine = process.machine.unwrap();
    let cores = Some("0-2".to_owned());
    let resources = Resources { memory_mb: 512, cores, ..Resources::default() };
    let image = Path::new(&machine.image_path);
    machine.arguments(image, &process.args, &resources, has_namespace).unwrap().join(" ")
}

#[test]
fn a_comma_in_the_image_path_adds_no_property() {
    assert_eq!(
        command_line(&json!({"image_path": "/a,file=b", "accelerator": "kvm"}), false),
        "-nographic -machine type=pc,accel=kvm -name guest=a,,file=b -m 512M \
         -drive file=/a,,file=b,if=ide,id=image0 -cpu host -smp 3"
    );
}

#[test]
fn qemu_listens_on_the_port_of_its_network() {
    for port_map in [json!({"ssh": 22}), json!([{"ssh": "22"}])] {
        let config = json!({"image_path": "/a", "port_map": port_map});
        assert!(command_line(&config, false).contains("udp::20022-:22,hostfwd=tcp::20022-:22"));
        assert!(command_line(&config, true).contains("tcp::2222-:22"));
    }
}

#[test]
fn invalid_and_unlisted_values_are_refused() {
    let settings = QemuSettings {
        args_allowlist: vec!["-smp".to_owned()],
        emulators_allowlist: vec!["x86_64".to_owned()],
        ..QemuSettings::default()
    };
    for (mut config, expected) in [
        (json!({"args": ["-smp", 2, "-hdb", "/a"]}), "`args_allowlist`"),
        (json!({"args": ["-smp", 2, "/a"]}), "`args_allowlist`"),
        (json!({"emulator": "aarch64"}), "`emulators_allowlist`"),
        (json!({"emulator": "x/../sh"}), "expected one name"),
        (json!({"accelerator": "tcg,kernel=a"}), "expected one name"),
        (json!({"accelerator": "KVM"}), "expected `kvm`"),
        (json!({"args": ["-smp 2"]}), "two items"),
        (json!({"args": ["-daemonize"]}), "would end the task"),
        (json!({"drive_interface": "sata"}), "expected ide, scsi"),
        (json!({"port_map": {"a": 0}}), "expected 1 to 65535"),
    ] {
        config["image_path"] = json!("a");
        let error = plan(config.as_object().unwrap(), &settings).unwrap_err().to_string();
        assert!(error.contains(expected), "{config}: {error}");
    }
}
