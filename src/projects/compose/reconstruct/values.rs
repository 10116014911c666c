//! Reconstructs a service's values, environment, secrets and configs.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_model::Items;
use stead_model::task::Template;

use super::{Service, list, literal, set};
use crate::convert::{SALT_ITEM, variable_prefix};

const REFERENCE: &str = "${secret.env.";

impl Service<'_, '_> {
    pub(super) fn values(&mut self, variables: &BTreeMap<String, Items>) {
        let mut path = variable_prefix(&self.job.id) + &self.group.name;
        if !self.is_owner() {
            path.extend(["/", self.name]);
        }
        let mut items = variables.get(&path).cloned().unwrap_or_default().0;
        items.remove(SALT_ITEM);
        for template in &self.task.templates {
            self.file_of(template, &mut items);
        }
        let mut env_file = String::new();
        for (key, value) in &items {
            let name = self.store(key, value);
            // Two env files gave one name different values. The job must keep that name.
            if name != *key {
                env_file.extend([key.as_str(), "=${", name.as_str(), "}\n"]);
            }
            self.names.insert(key.clone(), name);
        }
        for (key, value) in &self.task.env {
            let is_renamed = self.names.get(key).is_some_and(|name| name != key);
            if !is_renamed || *value != format!("{REFERENCE}{key}}}") {
                self.keys["environment"][key] = self.interpolated(value).into();
            }
        }
        if !env_file.is_empty() {
            let name = format!("{}.env", self.name);
            self.set("env_file", name.as_str());
            self.definition.files.0.insert(name, env_file);
        }
    }

    /// Adds a value to the project, and returns its name.
    fn store(&mut self, key: &str, value: &str) -> String {
        let (values, mut name) = (&mut self.definition.values.0, key.to_owned());
        while values.get(&name).is_some_and(|other| other != value) {
            name =
                format!("{name}_{}", self.name.replace(|c: char| !c.is_ascii_alphanumeric(), "_"));
        }
        values.insert(name.clone(), value.to_owned());
        name
    }

    /// Returns a string of the job with `${NAME}` for each reference to the task's variable.
    pub(super) fn interpolated(&self, written: &str) -> String {
        let mut parts = written.split(REFERENCE);
        let mut out = literal(parts.next().unwrap_or_default());
        for (key, rest) in parts.map(|part| part.split_once('}').unwrap_or((part, ""))) {
            let name = self.names.get(key).map_or(key, String::as_str);
            out.extend(["${", name, "}", literal(rest).as_str()]);
        }
        out
    }

    /// Like [`Self::interpolated`], for any value of the driver's `config`.
    pub(super) fn of_config(&self, value: &Value) -> Value {
        match value {
            Value::String(it) => {
                self.interpolated(&it.replace("$${", "${").replace("%%%{", "%%{")).into()
            }
            Value::Array(items) => items.iter().map(|it| self.of_config(it)).collect(),
            Value::Object(map) => {
                map.iter().map(|(key, it)| (key.clone(), self.of_config(it))).collect()
            }
            other => other.clone(),
        }
    }

    /// Adds the secret or config of a template, and takes its content out of `items`.
    fn file_of(&mut self, template: &Template, items: &mut BTreeMap<String, String>) {
        let (path, data) = (template.dest_path.as_str(), template.embedded_tmpl.as_str());
        let mount = list(self.config("mount")).iter().find(|it| it["source"] == path);
        let Some((mount, (_, source))) = mount.zip(path.split_once('_')) else { return };
        let key = data.strip_suffix(" }}{{ end }}").and_then(|it| it.rsplit_once("{{ ."));
        let key = key.map_or("", |(_, key)| key);
        let kind = if key.starts_with("secret_") { "secrets" } else { "configs" };
        match items.remove(key) {
            Some(content) if path.starts_with("secrets/") => {
                let name = self.store(key, &content);
                self.file[kind][source] = json!({ "environment": name });
            }
            Some(content) => {
                self.file[kind][source] = json!({ "file": key });
                self.definition.files.0.insert(key.to_owned(), content);
            }
            None if key.is_empty() => {
                self.file[kind][source] = json!({ "content": literal(&output(data)) });
            }
            None => {}
        }
        let mut entry = json!({ "source": source, "target": self.of_config(&mount["target"]) });
        for (key, id) in [("uid", template.uid), ("gid", template.gid)] {
            set(&mut entry, key, id.filter(|id| *id >= 0).map(|id| id.to_string()));
        }
        set(&mut entry, "mode", Some(template.perms.as_str()).filter(|mode| *mode != "0444"));
        self.push(kind, entry);
    }
}

/// Returns the output of a template whose only actions are quoted braces.
fn output(template: &str) -> String {
    let mut parts = template.split("{{ \"");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |out, part| out + &part.replacen("\" }}", "", 1))
}
