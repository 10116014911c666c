//! Tests of the generated files, and of the grouping of containers.

use std::path::Path;

use serde_json::{Value, json};
use stead_api::decode::from_value;
use stead_compose::{LoadOptions, Loaded, MemoryFiles};
use stead_scheduler::rng::Rng;

use super::container::{self, Container};
use super::survey::Inventory;
use super::{drift, generate};

/// Text with a meaning in YAML, interpolation or env files, separated by `;`.
const PIECES: &str =
    "$;${A};$$;\\;\\n;\";';\n;\r;\t; ;#;: ;:;- ;*a;&a;!reset;|;{;[;null;no;0x1;1e3;é;a";

/// As Docker 29 reports it, without the empty fields of the image.
fn container(name: &str, mut config: Value, host: &Value) -> Container {
    config["Image"] = "app:1".into();
    let json = json!({ "Id": name, "Name": name, "Config": config, "HostConfig": host });
    let image = from_value(json!({ "RepoTags": ["app:1"], "Config": {} })).unwrap();
    Container { json: json.clone(), image, ..from_value(json).unwrap() }
}

fn load(container: &Container) -> Loaded {
    let files = generate::files("app", std::slice::from_ref(container), &Inventory::default());
    let mut memory = MemoryFiles::default();
    for (name, content) in &files {
        memory = memory.with(Path::new("/app").join(name), content.as_str());
    }
    let options = LoadOptions { directory: "/app".into(), ..LoadOptions::default() };
    let loaded = stead_compose::load(&memory, &options);
    assert!(loaded.is_ok(), "{files:?}\n{loaded:?}");
    loaded.unwrap()
}

#[test]
fn text_of_a_container_stays_text_in_its_files() {
    let pieces: Vec<&str> = PIECES.split(';').collect();
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let [name, value, word, label] = [(); 4].map(|()| {
            let count = u32::try_from(pieces.len()).unwrap();
            let piece = |_| pieces[usize::try_from(rng.below(count)).unwrap()];
            (0..=seed % 4).map(piece).collect::<String>()
        });
        let config = json!({
            "Env": [format!("PLAIN={value}"), format!("A{name}B={value}")],
            "Cmd": [word, value],
            "Labels": { "note": label },
        });
        let original = container("app", config, &json!({}));
        let project = load(&original).project;
        let service = &project.services[0];
        assert_eq!(drift::differences(&project, service, &original), [""; 0], "seed {seed}");
        assert_eq!(service.labels["note"].as_str(), label, "seed {seed}");
    }
}

#[test]
fn options_of_docker_25_are_kept() {
    let check = json!({ "Test": ["CMD", "true"], "StartInterval": 2_000_000_000 });
    let host = json!({ "DeviceRequests": [{ "Driver": "cdi", "DeviceIDs": ["a.com/gpu=all"] }] });
    let yaml = load(&container("app", json!({ "Healthcheck": check }), &host)).to_yaml();
    assert!(yaml.contains("start_interval: 2s"), "{yaml}");
    assert!(yaml.contains("a.com/gpu=all") && !yaml.contains("gpus"), "{yaml}");
}

#[test]
fn project_moves_with_the_container_whose_network_it_uses() {
    for project in ["a", "z"] {
        let labels =
            json!({ "com.docker.compose.project": project, "com.docker.compose.service": "app" });
        let all = [
            container("vpn", json!({}), &json!({})),
            container(
                "app",
                json!({ "Labels": labels }),
                &json!({ "NetworkMode": "container:vpn" }),
            ),
        ];
        assert_eq!(container::batches(container::projects(&all)).len(), 1, "{project}");
    }
}
