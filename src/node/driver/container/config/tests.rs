use serde_json::json;

use super::*;

fn plan_with(config: &Value, settings: &Settings) -> Result<Plan, DriverError> {
    plan(config.as_object().unwrap(), settings)
}

fn container(config: &Value) -> ContainerPlan {
    match plan_with(config, &Settings::default()).unwrap().work {
        PlanKind::Container(plan) => *plan,
        other => panic!("{other:?}"),
    }
}

fn error_text(config: &Value) -> String {
    plan_with(config, &Settings::default()).unwrap_err().to_string()
}

#[test]
fn only_image_is_required() {
    let plan = plan_with(&json!({"image": "redis:7"}), &Settings::default()).unwrap();
    let image = plan.image.unwrap();
    assert_eq!(image.reference, "redis:7");
    assert_eq!((image.auth, image.force_pull), (None, false));
    assert_eq!(error_text(&json!({})), "driver `docker`: missing required config key `image`");
}

#[test]
fn credentials_come_from_the_auth_block() {
    let config = json!({"image": "a", "auth": [{"username": "u", "password": "p", "email": "e"}], "force_pull": "true",
                        "image_pull_timeout": "10m"});
    let image = plan_with(&config, &Settings::default()).unwrap().image.unwrap();
    assert_eq!(image.auth.unwrap().password, "p");
    assert_eq!((image.force_pull, image.pull_timeout), (true, Some(600)));
}

#[test]
fn common_keys_are_parsed() {
    let plan = container(&json!({
        "image": "a", "entrypoint": ["/e"], "command": "c", "args": ["1", 2], "ports": ["http"],
        "work_dir": "/w", "hostname": "h", "readonly_rootfs": true, "tty": true, "interactive": true,
        "labels": [{"a": "b"}], "extra_hosts": ["db:10.0.0.1", "six=[::1]"], "pids_limit": 10,
        "shm_size": 1024, "sysctl": [{"net.core.somaxconn": "16384"}], "ulimit": {"nofile": "1:2"},
        "devices": [{"host_path": "/dev/fuse"}], "group_add": ["video"], "network_mode": "host",
        "memory_hard_limit": 2, "cpu_hard_limit": true, "dns_servers": ["1.1.1.1"],
        "security_opt": ["no-new-privileges=false"]
    }));
    assert_eq!(plan.args, ["1", "2"]);
    assert_eq!(plan.network, Network::Host);
    assert_eq!(plan.extra_hosts[1], ("six".into(), "::1".into()));
    assert_eq!(plan.limits.pids, Some(10));
    assert_eq!(plan.limits.memory, Some(2 << 20));
    let nofile = Ulimit { name: "RLIMIT_NOFILE".into(), soft: 1, hard: 2 };
    assert_eq!(plan.limits.ulimits, [nofile]);
    assert_eq!(plan.devices[0].permissions, "rwm");
    for flag in [
        ContainerFlag::Tty,
        ContainerFlag::ReadonlyRootfs,
        ContainerFlag::CpuHardLimit,
        ContainerFlag::NewPrivileges,
    ] {
        assert!(plan.has(flag));
    }
}

#[test]
fn host_access_requires_allow_privileged() {
    for config in [
        json!({"image": "a", "privileged": true}),
        json!({"image": "a", "pid_mode": "host"}),
        json!({"image": "a", "security_opt": ["seccomp=unconfined"]}),
    ] {
        assert!(error_text(&config).contains("hint: set `allow_privileged`"));
        let settings = Settings { allow_privileged: true, ..Settings::default() };
        assert!(plan_with(&config, &settings).is_ok());
    }
}

#[test]
fn docker_special_values_are_parsed() {
    let plan = container(&json!({
        "image": "a", "entrypoint": [""], "extra_hosts": ["host.docker.internal:host-gateway"]
    }));
    assert_eq!(plan.entrypoint, Some(Vec::new()), "the image's entrypoint is cleared");
    assert_eq!(plan.extra_hosts[0].1, "host-gateway");
}

#[test]
fn unsupported_key_error_suggests_an_alternative() {
    let text = error_text(&json!({"image": "a", "isolation": "x"}));
    assert_eq!(
        text,
        "driver `docker`: config key `isolation` is not supported: it applies only to Windows"
    );
    assert!(
        error_text(&json!({"image": "a", "imagee": "b"})).contains("unknown config key `imagee`")
    );
}

#[test]
fn unsafe_values_are_rejected() {
    for config in [
        json!({"image": "a", "sysctl": {"kernel.core_pattern": "x"}}),
        json!({"image": "a", "sysctl": {"net.x/../../kernel": "x"}}),
        json!({"image": "a", "devices": [{"host_path": "/dev/../etc/shadow"}]}),
        json!({"image": "a", "extra_hosts": ["a b:1.1.1.1"]}),
        json!({"image": "a", "ulimit": {"nofile": "5:1"}}),
        json!({"image": "a", "command": "a\u{0}b"}),
        json!({"image": "a", "runtime": "runsc"}),
    ] {
        assert!(error_text(&config).contains("driver `docker`: config key"), "{config}");
    }
}

#[test]
fn security_options_override_the_nodes_defaults() {
    let resolve = |mut config: Value, no_new_privileges, apparmor| {
        config["image"] = json!("a");
        let settings =
            Settings { allow_privileged: true, no_new_privileges, apparmor, ..Settings::default() };
        let PlanKind::Container(plan) = plan_with(&config, &settings).unwrap().work else {
            panic!("not a container")
        };
        (plan.has(ContainerFlag::NewPrivileges), plan.apparmor.unwrap_or_default())
    };
    let with = |options: &[&str]| json!({"security_opt": options});
    for (config, is_strict_node, has_profile, expected) in [
        (json!({}), false, true, (true, "stead-default")),
        (json!({"cap_add": ["chown"]}), true, false, (false, "")),
        (json!({"privileged": true}), false, true, (true, "")),
        (with(&["no-new-privileges:true", "apparmor=own"]), false, true, (false, "own")),
        (with(&["no-new-privileges=false", "apparmor:unconfined"]), true, true, (true, "")),
        (with(&["apparmor=docker-default"]), false, false, (true, "stead-default")),
    ] {
        let found = resolve(config.clone(), is_strict_node, has_profile);
        assert_eq!((found.0, found.1.as_str()), expected, "{config}");
    }
    for invalid in ["apparmor=", "apparmor=a\nb", "no-new-privileges=maybe"] {
        let text = error_text(&json!({"image": "a", "security_opt": [invalid]}));
        assert!(text.contains("is not supported: expected") && !text.contains('\n'), "{text}");
    }
}
