use std::path::Path;

use super::*;
use crate::container::extras::Restriction;
use crate::container::plan::{ContainerPlan, MountPropagation};

fn plan_with(mut config: Value, settings: &Settings) -> Result<Plan, DriverError> {
    let config = config.as_object_mut().unwrap();
    config.entry("image").or_insert_with(|| "docker://redis".into());
    plan(config, settings)
}

fn container(config: Value) -> ContainerPlan {
    match plan_with(config, &Settings::permissive()).unwrap().work {
        PlanKind::Container(plan) => *plan,
        other => panic!("{other:?}"),
    }
}

#[test]
fn options_are_translated() {
    let plan = container(json!({
        "entrypoint": "/e", "working_dir": "/w", "shm_size": "2m", "apparmor_profile": "own",
        "security_opt": ["label=type:spc_t"], "selinux_opts": ["disable"], "userns": "host",
        "devices": ["/dev/a", "/dev/b:rw", "/dev/c:/dev/d:r"], "network_mode": "slirp4netns",
        "volumes": ["/srv:/srv:ro,noexec,rslave,Z"], "tmpfs": ["/run:size=1m,mode=755,noexec"],
        "memory_reservation": "10m", "memory_swap": "-1", "memory_swappiness": 60,
        "ulimit": [{"nofile": "1:2"}], "static_ips": ["10.0.0.2", "fd00::2"],
    }));
    assert_eq!(
        (plan.entrypoint.unwrap(), plan.work_dir.unwrap()),
        (vec!["/e".into()], "/w".into())
    );
    assert_eq!((plan.limits.shm_size, plan.apparmor.as_deref()), (Some(2 << 20), Some("own")));
    let devices = plan
        .devices
        .iter()
        .map(|device| format!("{} {}", device.container_path.display(), device.permissions));
    assert_eq!(devices.collect::<Vec<_>>(), ["/dev/a rwm", "/dev/b rw", "/dev/d r"]);
    let mount = &plan.mounts[0];
    assert!(mount.read_only && mount.propagation == MountPropagation::Slave);
    assert_eq!(mount.missing, MissingSourcePolicy::Fail);
    assert_eq!(plan.extras.restrictions[Path::new("/srv")], [Restriction::Exec].into());
    assert_eq!(plan.extras.restrictions[Path::new("/run")].len(), 3);
    assert_eq!(plan.extras.tmpfs[0].size_options, ["size=1048576"]);
    assert_eq!(plan.extras.memory_and_swap, Some(u64::MAX));
    assert_eq!(plan.extra_hosts[0].0, "host.containers.internal");
}

#[test]
fn images_have_a_transport_and_a_platform() {
    let planned = |config| plan_with(config, &Settings::default()).unwrap();
    let local = planned(json!({"image": "docker-archive:./local/a.tar:app:1"}));
    assert_eq!(local.image_archive(), Some(Path::new("local/a.tar")));
    assert_eq!(local.image.unwrap().reference, "app:1");
    assert_eq!(planned(json!({"image": "oci-archive:/srv/a.tar"})).image_archive(), None);
    let foreign = planned(json!({"os": "linux", "arch": "arm", "variant": "v7"}));
    assert_eq!(foreign.image.unwrap().platform.unwrap(), "linux/arm/v7");
}

#[test]
fn errors_name_podmans_options() {
    for (key, value) in [
        ("working_dir", json!("relative")),
        ("devices", json!(["/etc/shadow"])),
        ("devices", json!([":"])),
        ("dns", json!(["a\nb"])),
        ("static_mac", json!("x")),
        ("static_ips", json!(["10.0.0.2", "10.0.0.3"])),
        ("apparmor_profile", json!("a\nb")),
        ("shm_size", json!("99999999999999g")),
        ("memory_swappiness", json!(101)),
        ("userns", json!("ns:/run/other")),
        ("network_mode", json!("ns:/run/netns/a")),
        ("ipc_mode", json!("task:a")),
        ("security_opt", json!(["unmask=ALL"])),
        ("volumes", json!(["local:/a:U"])),
        ("tmpfs", json!(["/a:huge=always"])),
        ("tmpfs", json!(["/dev"])),
        ("os", json!("windows")),
        ("image", json!("oci-archive:../a.tar")),
        ("image", json!("oci-archive:https://example.com/a.tar")),
        ("work_dir", json!("/w")),
    ] {
        let error = plan_with(json!({key: value}), &Settings::default()).unwrap_err().to_string();
        assert!(error.starts_with(&format!("driver `podman`: config key `{key}`")), "{error}");
    }
}

#[test]
fn host_access_needs_the_operators_permission() {
    let config = || json!({"volumes": ["/srv:/srv"]});
    let error = plan_with(config(), &Settings::default()).unwrap_err().to_string();
    assert!(error.contains("`plugin \"nomad-driver-podman\"`"), "{error}");
    for (volumes, podman_volumes) in [(true, None), (false, Some(true)), (true, Some(false))] {
        let settings = Settings { volumes, podman_volumes, ..Settings::default() };
        assert_eq!(plan_with(config(), &settings).is_ok(), podman_volumes != Some(false));
    }
    for config in [json!({"privileged": true}), json!({"cap_add": ["SYS_ADMIN"]})] {
        let error = plan_with(config, &Settings::default()).unwrap_err().to_string();
        assert!(error.contains("`plugin \"docker\"`"), "{error}");
    }
}
