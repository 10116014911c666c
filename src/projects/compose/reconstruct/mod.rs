//! Writes a Compose file for a project's job that has no record: the reverse of the conversion.
//!
//! The job may have been edited, or use a key that is not reversed here. Before the result replaces
//! the job, check it with [`crate::deploy::Plan::differences`].
//!
//! Pure: no I/O, clock or randomness.

mod container;
mod lifecycle;
mod mounts;
mod network;
mod values;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use stead_model::container::{FILES_META, UNDERSCORES_META};
use stead_model::isolation::ISOLATION_META;
use stead_model::{Items, Job, Task, TaskGroup, project};
use stead_sys::escape::ComposeText;

use crate::convert::{HOLD_RISKS, Options, isolation, user_namespace};
use crate::record::{Definition, MAIN_FILE, Settings, Source};

const HEADER: &str = "# Reconstructed from the project's job. The original file was not stored.";

/// Whether the Compose file still has the comment that marks it as reconstructed.
pub fn is_reconstructed(definition: &Definition) -> bool {
    definition.files.0.get(MAIN_FILE).is_some_and(|text| text.contains(HEADER))
}

/// Returns a definition with all values of the job's `variables`, which are by path.
pub fn reconstruct(job: &Job, variables: &BTreeMap<String, Items>) -> Definition {
    let (mut definition, mut file) = (outline(job), json!({ "services": {} }));
    for group in &job.task_groups {
        for task in &group.tasks {
            let mut service = Service {
                job,
                group,
                task,
                name: &task.name,
                names: BTreeMap::new(),
                keys: json!({}),
                file: &mut file,
                definition: &mut definition,
            };
            service.set("image", service.image());
            service.values(variables);
            service.container();
            service.mounts();
            service.network();
            service.lifecycle();
            let Service { name, keys, .. } = service;
            file["services"][name] = keys;
        }
    }
    if let Some(choice) = job.meta.get(ISOLATION_META) {
        file[isolation::KEY] = json!(choice != "false");
    }
    let setting = job.meta.get(stead_model::user_namespace::META);
    if setting.is_some() && setting != job.meta.get(user_namespace::DEFAULT_META) {
        file[user_namespace::KEY] = json!(setting);
    }
    let keys = stead_model::standby::ALL_KEYS.into_iter().chain(stead_model::sleep::KEYS);
    for (key, name) in keys.chain([HOLD_RISKS]) {
        if let Some(value) = job.meta.get(key) {
            file[name] = json!(literal(value));
        }
    }
    let yaml = crate::load::to_raw_yaml(&file);
    definition.files.0.insert(MAIN_FILE.to_owned(), format!("{HEADER}\n{yaml}"));
    if definition.settings.directory.is_some() {
        definition.source_values = definition.values.clone();
    }
    definition
}

/// Returns the definition without files and values.
fn outline(job: &Job) -> Definition {
    let (options, directory) = (Options::of_job(job), project::directory(job).map(str::to_owned));
    let mut meta = job.meta.clone();
    meta.retain(|key, _| key == FILES_META || key == UNDERSCORES_META);
    Definition {
        source: directory.clone().map_or(Source::Pasted, |path| Source::Directory { path }),
        domains: options.domains.iter().map(ToString::to_string).collect(),
        public: options.public.iter().map(ToString::to_string).collect(),
        settings: Settings { directory, meta, ..Settings::default() },
        ..Definition::default()
    }
}

/// A task, and the service that is written for it.
struct Service<'a, 'out> {
    job: &'a Job,
    group: &'a TaskGroup,
    task: &'a Task,
    name: &'a str,
    /// The name among the project's values of each item of the task's variable.
    names: BTreeMap<String, String>,
    keys: Value,
    /// The top level of the Compose file.
    file: &'out mut Value,
    definition: &'out mut Definition,
}

impl<'a> Service<'a, '_> {
    fn config(&self, key: &str) -> &'a Value {
        self.task.config.as_ref().and_then(|it| it.get(key)).unwrap_or(&Value::Null)
    }

    fn meta(&self, key: &str) -> &'a str {
        self.task.meta.get(key).map_or("", String::as_str)
    }

    fn group_meta(&self, key: &str) -> &'a str {
        self.group.meta.get(key).map_or("", String::as_str)
    }

    /// Whether the group has the task's name. Other tasks join its network.
    fn is_owner(&self) -> bool {
        self.group.name == self.name
    }

    fn set(&mut self, path: &str, value: impl Into<Value>) {
        set(&mut self.keys, path, value);
    }

    fn push(&mut self, key: &str, item: impl Into<Value>) {
        match &mut self.keys[key] {
            Value::Array(items) => items.push(item.into()),
            other => *other = Value::Array(vec![item.into()]),
        }
    }

    /// Declares a volume or network, and returns its key.
    fn declare(&mut self, kind: &str, name: &str) -> String {
        let short = name.strip_prefix(&self.job.id).and_then(|it| it.strip_prefix('_'));
        let mut key = short.unwrap_or(name).to_owned();
        while self.file[kind].get(&key).is_some_and(|other| other["name"] != name) {
            key.push('_');
        }
        self.file[kind][&key]["name"] = name.into();
        key
    }
}

/// Sets the key at a path with dots, unless the value is empty.
fn set(object: &mut Value, path: &str, value: impl Into<Value>) {
    let value: Value = value.into();
    if ![Value::Null, json!(false), json!(""), json!([]), json!({})].contains(&value) {
        *path.split('.').fold(object, |outer, key| &mut outer[key]) = value;
    }
}

/// Returns a number that is neither the default nor negative.
fn other(number: i64, default: i64) -> Option<i64> {
    (number >= 0 && number != default).then_some(number)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns a block of a driver's `config`, which is a map or a list of one.
fn block(value: &Value) -> &Value {
    value.get(0).unwrap_or(value)
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    block(value).as_object().into_iter().flatten()
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').filter(|word| !word.is_empty())
}

/// Escapes text for Compose's interpolation.
fn literal(text: &str) -> String {
    ComposeText(text).to_string()
}
