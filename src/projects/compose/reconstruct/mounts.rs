//! Reconstructs a service's mounts. Every volume keeps its name, and every host path is absolute.

use serde_json::{Value, json};
use stead_model::project::EXTERNAL_VOLUMES_META;

use super::{Service, block, list, set, text};
use crate::convert::derived_name;

impl Service<'_, '_> {
    pub(super) fn mounts(&mut self) {
        for entry in list(&self.of_config(self.config("volumes"))).iter().map(text) {
            let (source, rest) = entry.split_once(':').unwrap_or_default();
            let source = if source.starts_with('/') {
                Some(source.to_owned())
            } else {
                self.volume(source, rest)
            };
            self.push(
                "volumes",
                source.map_or_else(|| rest.to_owned(), |it| format!("{it}:{rest}")),
            );
        }
        for mount in list(&self.of_config(self.config("mount"))) {
            match (text(&mount["type"]), text(&mount["source"])) {
                // The file of a secret or config.
                ("bind", source) if !source.starts_with('/') => {}
                (_, "") => self.tmpfs(mount),
                _ => self.long_form(mount),
            }
        }
    }

    /// Declares a volume, and returns its key. An anonymous one has none.
    fn volume(&mut self, name: &str, target: &str) -> Option<String> {
        let prefix = format!("{}_{}", self.job.id, self.name);
        if name.starts_with(&derived_name(&prefix, target)) {
            return None;
        }
        let key = self.declare("volumes", name);
        let is_external = self.group_meta(EXTERNAL_VOLUMES_META).split(' ').any(|it| it == name);
        set(&mut self.file["volumes"][&key], "external", is_external);
        Some(key)
    }

    fn long_form(&mut self, mount: &Value) {
        let mut entry = json!({ "type": mount["type"], "target": mount["target"] });
        let options = block(&mount["volume_options"]);
        if mount["type"] != "volume" {
            entry["source"] = mount["source"].clone();
        } else if let Some(key) = self.volume(text(&mount["source"]), text(&mount["target"])) {
            let volume = &mut self.file["volumes"][&key];
            set(volume, "labels", block(&options["labels"]).clone());
            set(volume, "driver_opts", driver_options(mount).clone());
            entry["source"] = key.into();
        }
        if mount["type"] == "bind" {
            entry["bind"] = json!({ "create_host_path": false });
        }
        set(&mut entry, "read_only", mount["readonly"].clone());
        set(&mut entry, "volume.nocopy", options["no_copy"].clone());
        set(&mut entry, "volume.subpath", options["subpath"].clone());
        set(&mut entry, "bind.propagation", block(&mount["bind_options"])["propagation"].clone());
        set(&mut entry, "image.subpath", block(&mount["image_options"])["subpath"].clone());
        self.push("volumes", entry);
    }

    fn tmpfs(&mut self, mount: &Value) {
        let plain = block(&mount["tmpfs_options"]);
        let options = [
            driver_options(mount)["o"].as_str().map(str::to_owned),
            plain["size"].as_u64().map(|size| format!("size={size}")),
            plain["mode"].as_u64().map(|mode| format!("mode={mode:o}")),
            (mount["readonly"] == true).then(|| "ro".to_owned()),
        ];
        let options: Vec<String> = options.into_iter().flatten().collect();
        let entry = format!("{}:{}", text(&mount["target"]), options.join(","));
        self.push("tmpfs", entry.trim_end_matches(':'));
    }
}

fn driver_options(mount: &Value) -> &Value {
    ["volume_options", "driver_config", "options"]
        .into_iter()
        .fold(mount, |it, key| block(&it[key]))
}
