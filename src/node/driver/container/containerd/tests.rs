use serde_json::{Value, json};
use stead_model::bind_mount::bind_mounts;

use crate::Settings;
use crate::container::plan::{ContainerPlan, Network};
use crate::plan::PlanKind;
use crate::plugins::PluginSettings;

fn planned(mut config: Value, settings: &Settings) -> Result<Box<ContainerPlan>, String> {
    config["image"] = json!("a");
    let plan = super::plan(config.as_object().unwrap(), settings, &PluginSettings::default());
    let PlanKind::Container(plan) = plan.map_err(|error| error.to_string())?.work else {
        panic!("not a container")
    };
    Ok(plan)
}

#[test]
fn quoted_and_unquoted_values_mean_the_same() {
    let typed = json!({"host_network": true, "host_dns": false, "file_limit": 9, "shm_size": 1024});
    let quoted =
        json!({"host_network": "true", "host_dns": "0", "file_limit": "9", "shm_size": "1 KiB"});
    for config in [typed, quoted] {
        let plan = planned(config, &Settings::default()).unwrap();
        assert!(plan.network == Network::Host && plan.extras.keeps_resolv_conf);
        assert_eq!((plan.limits.ulimits[0].hard, plan.limits.shm_size), (9, Some(1024)));
    }
}

#[test]
fn the_servers_see_every_mount_as_the_driver_does() {
    let options = ["rbind", "ro", "rw", "ro,rw", " ro", "noexec", "rslave", ""];
    for kind in [json!(null), json!(""), json!("volume"), json!("bind")] {
        for pair in options.into_iter().flat_map(|first| options.map(|second| [first, second])) {
            let config = json!({"mounts": [{"type": kind, "source": "/a", "target": "/b", "options": pair}]});
            let plan = planned(config.clone(), &Settings::permissive()).unwrap();
            let seen = bind_mounts(config.as_object().unwrap());
            assert_eq!(seen[0].read_only, plan.mounts[0].read_only, "{config}");
            assert!(planned(config, &Settings::default()).unwrap_err().contains("is not allowed"));
        }
    }
}

#[test]
fn errors_name_the_option_of_the_job() {
    let bind = |options| json!({"mounts": [{"source": "a", "target": "/b", "options": options}]});
    for (config, expected) in [
        (json!({"cwd": "a"}), "`cwd`: must be an absolute path"),
        (json!({"pid_mode": "service:a"}), "`pid_mode`: must be `host`"),
        (json!({"privileged": true}), "`plugin \"docker\"`"),
        (json!({"seccomp_profile": "/a"}), "`allow_privileged`"),
        (json!({"runtime": "io.containerd.runsc.v1"}), "runsc"),
        (bind(json!([])), "`mounts.options`: is required"),
        (bind(json!(["RO"])), "invalid option \"RO\""),
    ] {
        let error = planned(config, &Settings::default()).unwrap_err();
        assert!(
            error.starts_with("driver `containerd-driver`") && error.contains(expected),
            "{error}"
        );
    }
}
