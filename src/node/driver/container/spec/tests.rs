use serde_json::{Value, json};

use super::*;
use crate::container::caps;
use crate::container::plan::{MissingSourcePolicy, Network, PlannedMount, Source};
use crate::context::{EtcFiles, LogPolicy, Resources, TaskDirs};

fn context(image: Option<ImageRoot>) -> TaskContext {
    let dir = PathBuf::from("/x");
    TaskContext {
        alloc_id: "a".into(),
        task: "t".into(),
        env: BTreeMap::from([("B".into(), "task".into())]),
        user: None,
        dirs: TaskDirs {
            task: dir.clone(),
            shared: dir.clone(),
            local: dir.clone(),
            secrets: dir.clone(),
            logs: dir.clone(),
            private: dir.clone(),
            state: dir,
        },
        logs: LogPolicy::default(),
        resources: Resources::default(),
        netns: None,
        hostname: None,
        etc: EtcFiles::default(),
        mounts: Vec::new(),
        devices: Vec::new(),
        image,
        cgroup_parent: "/stead".into(),
    }
}

fn image() -> ImageRoot {
    ImageRoot {
        env: vec!["A=image".into(), "B=image".into()],
        entrypoint: vec!["/entry".into()],
        cmd: vec!["default".into()],
        work_dir: "/srv".into(),
        ..ImageRoot::default()
    }
}

fn with_input<T>(
    plan: &ContainerPlan,
    context: &TaskContext,
    version: Version,
    use_input: impl FnOnce(&Input<'_>) -> T,
) -> T {
    let identity =
        UserIds { uid: 33, gid: 34, groups: vec![44], home: "/home/web".into(), name: None };
    let device = |path: &str, kind, minor| DeviceNode {
        host_path: path.into(),
        path: path.into(),
        kind,
        major: 10,
        minor,
        mode: 0o660,
        uid: 5,
        gid: 6,
        permissions: "rw".into(),
    };
    use_input(&Input {
        plan,
        context,
        identity: &identity,
        rootfs: Path::new("/state/rootfs"),
        binds: &[Bind {
            source: "/s/0".into(),
            target: "/alloc".into(),
            propagation: MountPropagation::Private,
        }],
        image_volumes: &[],
        mapped_ping_groups: None,
        devices: &[device("/dev/fuse", Kind::Char, 229), device("/alloc/disk", Kind::Block, 1)],
        cgroup: Path::new("/stead/a.t"),
        version,
        device_enforcement: if version == Version::V1 {
            DeviceEnforcement::Cgroup
        } else {
            DeviceEnforcement::NoMknod
        },
        hostname: "host",
    })
}

/// Returns the spec as the JSON that libcontainer reads.
fn build(plan: &ContainerPlan, context: &TaskContext, version: Version) -> Value {
    serde_json::to_value(with_input(plan, context, version, spec).unwrap()).unwrap()
}

fn plain() -> ContainerPlan {
    ContainerPlan {
        capabilities: vec!["CAP_CHOWN".into(), "CAP_MKNOD".into()],
        ..ContainerPlan::with_root(Root::Image)
    }
}

fn privileged() -> ContainerPlan {
    let mut plan = plain();
    plan.flags.extend([
        ContainerFlag::Privileged,
        ContainerFlag::NewPrivileges,
        ContainerFlag::HostIpc,
        ContainerFlag::HostUts,
        ContainerFlag::Tty,
    ]);
    plan.network = Network::None;
    plan.limits.ulimits = vec![Ulimit { name: "RLIMIT_NOFILE".into(), soft: 1, hard: u64::MAX }];
    plan.limits.oom_score_adj = Some(500);
    plan
}

/// Compares whole specs, so that a default of `oci-spec` cannot reach a container unnoticed.
#[test]
fn spec_matches_the_golden_files() {
    for (plan, version, golden) in [
        (plain(), Version::V1, include_str!("golden/default.json")),
        (privileged(), Version::V2, include_str!("golden/privileged.json")),
    ] {
        let built = with_input(&plan, &context(Some(image())), version, spec).unwrap();
        assert_eq!(built, serde_json::from_str(golden).unwrap());
    }
}

#[test]
fn every_capability_has_an_oci_equivalent() {
    let sets = capability_sets(&caps::all()).unwrap();
    assert_eq!(sets.bounding().as_ref().unwrap().len(), caps::all().len());
    assert_eq!(capability_sets(&["CAP_X".into()]).unwrap_err(), "unknown capability `CAP_X`");
}

#[test]
fn libcontainer_reads_what_is_written() {
    for version in [Version::V1, Version::V2] {
        let value = build(&plain(), &context(Some(image())), version);
        let spec: Spec = serde_json::from_value(value).unwrap();
        let process = spec.process().as_ref().unwrap();
        assert_eq!(process.user().uid(), 33);
        assert_eq!(process.no_new_privileges(), Some(true));
    }
}

#[test]
fn security_options_reach_the_process() {
    let mut plan = plain();
    plan.flags.insert(ContainerFlag::NewPrivileges);
    plan.apparmor = Some("own".into());
    let value = build(&plan, &context(Some(image())), Version::V1);
    assert_eq!(value["process"].get("noNewPrivileges"), None);
    assert_eq!(value["process"]["apparmorProfile"], "own");
}

#[test]
fn arguments_follow_dockers_rules() {
    let line = |change: fn(&mut ContainerPlan)| {
        let mut plan = plain();
        change(&mut plan);
        command_line(&plan, Some(&image())).unwrap().join(" ")
    };
    assert_eq!(line(|_| {}), "/entry default");
    assert_eq!(line(|plan| plan.command = Some("c".into())), "/entry c");
    assert_eq!(line(|plan| plan.args = vec!["x".into()]), "/entry x");
    assert_eq!(line(|plan| plan.entrypoint = Some(vec!["/e".into()])), "/e");
    assert_eq!(line(|plan| plan.entrypoint = Some(Vec::new())), "default");
    assert!(command_line(&plain(), Some(&ImageRoot::default())).is_err());
}

#[test]
fn the_tasks_environment_wins_over_the_images() {
    let value = build(&plain(), &context(Some(image())), Version::V1);
    let env: Vec<&str> =
        value["process"]["env"].as_array().unwrap().iter().filter_map(Value::as_str).collect();
    assert!(env.contains(&"A=image") && env.contains(&"B=task"));
    assert!(env.contains(&"HOME=/home/web") && env.contains(&"HOSTNAME=host"));
    assert!(env.iter().any(|entry| entry.starts_with("PATH=/usr/local/sbin")));
}

#[test]
fn cgroup_is_mounted_only_on_v2() {
    let has_cgroup = |version| {
        let value = build(&plain(), &context(Some(image())), version);
        value["mounts"].as_array().unwrap().iter().any(|mount| mount["type"] == "cgroup")
    };
    assert!(!has_cgroup(Version::V1));
    assert!(has_cgroup(Version::V2));
}

#[test]
fn mknod_is_dropped_without_device_enforcement() {
    let caps = |version| -> Capabilities {
        let value = build(&plain(), &context(Some(image())), version);
        serde_json::from_value(value["process"]["capabilities"]["bounding"].clone()).unwrap()
    };
    assert_eq!(caps(Version::V1), [oci::Capability::Chown, oci::Capability::Mknod].into());
    assert_eq!(caps(Version::V2), [oci::Capability::Chown].into());
}

#[test]
fn only_privileged_removes_the_restrictions() {
    let mut plan = plain();
    plan.flags.insert(ContainerFlag::Privileged);
    let value = build(&plan, &context(Some(image())), Version::V1);
    assert!(value["linux"].get("seccomp").is_none() && value["linux"].get("maskedPaths").is_none());
    let value = build(&plain(), &context(Some(image())), Version::V1);
    assert_eq!(value["linux"]["resources"]["devices"][0], json!({"allow": false, "access": "rwm"}));
    assert!(value["linux"]["maskedPaths"].as_array().unwrap().contains(&json!("/proc/kcore")));
}

#[test]
fn the_network_namespace_is_the_groups() {
    let mut context = context(Some(image()));
    let network = |plan: &ContainerPlan, context: &TaskContext| {
        let value = build(plan, context, Version::V1);
        let list = value["linux"]["namespaces"].as_array().unwrap().clone();
        list.into_iter().find(|namespace| namespace["type"] == "network")
    };
    assert_eq!(network(&plain(), &context), None);
    context.netns = Some("/run/netns/x".into());
    let joined = json!({"type": "network", "path": "/run/netns/x"});
    assert_eq!(network(&plain(), &context), Some(joined));
    let mut plan = plain();
    plan.network = Network::Host;
    assert_eq!(network(&plan, &context), None);
}

#[test]
fn deeper_targets_are_mounted_later() {
    let mut plan = plain();
    for target in ["/alloc/cache", "/var"] {
        plan.mounts.push(PlannedMount {
            source: Source::Tmpfs { size: None, mode: None },
            target: target.into(),
            read_only: false,
            propagation: MountPropagation::Private,
            missing: MissingSourcePolicy::Fail,
        });
    }
    let value = build(&plan, &context(Some(image())), Version::V1);
    let mounts = value["mounts"].as_array().unwrap();
    let at = |target: &str| mounts.iter().position(|m| m["destination"] == target).unwrap();
    assert!(at("/alloc") < at("/alloc/cache") && at("/dev/shm") < at("/var"));
}

#[test]
fn a_tmpfs_has_its_size_and_mode() {
    let mut plan = plain();
    plan.mounts.push(PlannedMount {
        source: Source::Tmpfs { size: Some(4096), mode: Some(0o700) },
        target: "/t".into(),
        read_only: true,
        propagation: MountPropagation::Private,
        missing: MissingSourcePolicy::Fail,
    });
    let value = build(&plan, &context(Some(image())), Version::V1);
    let mounts = value["mounts"].as_array().unwrap();
    let tmpfs = mounts.iter().find(|mount| mount["destination"] == "/t").unwrap();
    assert_eq!(
        tmpfs["options"],
        json!(["nosuid", "nodev", "noexec", "mode=700", "size=4096", "ro"])
    );
}
