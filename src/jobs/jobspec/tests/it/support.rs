//! Test host rooted at one directory, and helpers for loading and comparing recorded cases.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;
use stead_jobspec::{Entry, Host, Inputs, LocalHost, ReadError, Source, read_source};

/// Host that resolves relative paths in `folder` and has fixed randomness.
pub(crate) struct FolderHost {
    pub folder: PathBuf,
    pub home: Option<String>,
}

impl FolderHost {
    fn at(&self, path: &str) -> String {
        self.folder.join(path).to_string_lossy().into_owned()
    }
}

impl Host for FolderHost {
    fn allows_files(&self) -> bool {
        true
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        LocalHost.read(&self.at(path))
    }

    fn entry(&self, path: &str) -> Entry {
        LocalHost.entry(&self.at(path))
    }

    fn walk(&self, folder: &str) -> Result<Vec<String>, String> {
        LocalHost.walk(&self.at(folder))
    }

    fn working_directory(&self) -> Option<String> {
        Some(self.folder.to_string_lossy().into_owned())
    }

    fn home(&self) -> Option<String> {
        self.home.clone()
    }

    fn random(&self) -> [u8; 16] {
        [7; 16]
    }
}

/// Command-line arguments and environment of a recorded case.
#[derive(Default)]
pub(crate) struct Case {
    pub inputs: Inputs,
    pub json: bool,
    pub home: Option<String>,
    pub consul_namespace: Option<String>,
    pub vault_namespace: Option<String>,
    /// Error from reading a variable file, if any.
    pub unreadable: Option<stead_jobspec::ParseError>,
}

/// Reads `NAME.args` and `NAME.env`.
pub(crate) fn case(folder: &Path, name: &str) -> Case {
    let mut case = Case::default();
    let args = fs::read_to_string(folder.join(format!("{name}.args"))).unwrap_or_default();
    let mut lines = args.lines();
    while let Some(arg) = lines.next() {
        let (flag, value) = arg.split_once('=').unwrap_or((arg, ""));
        let value = match (flag, value) {
            ("-var", "") => lines.next().unwrap_or_default().to_owned(),
            (_, value) => value.to_owned(),
        };
        match flag {
            "-var" => case.inputs.vars.push(value),
            "-var-file" => match read_source(&folder.join(&value).to_string_lossy()) {
                Ok(source) => case.inputs.var_files.push(source),
                Err(error) => case.unreadable = Some(error),
            },
            "-hcl2-strict" => case.inputs.strict = value != "false",
            "-json" => case.json = true,
            "-consul-namespace" => case.consul_namespace = Some(value),
            "-vault-namespace" => case.vault_namespace = Some(value),
            "-namespace" | "-region" => {}
            other => panic!("{name}: unknown argument {other}"),
        }
    }
    let env = fs::read_to_string(folder.join(format!("{name}.env"))).unwrap_or_default();
    for line in env.lines() {
        let (key, value) = line.split_once('=').unwrap();
        if key == "HOME" {
            case.home = Some(value.to_owned());
        }
        case.inputs.environment.push((key.to_owned(), value.to_owned()));
    }
    case
}

/// Reads the source of a case: `NAME.hcl` or `NAME.in.json`.
pub(crate) fn source(folder: &Path, name: &str) -> Source {
    let path = [format!("{name}.hcl"), format!("{name}.in.json")]
        .into_iter()
        .find(|file| folder.join(file).exists())
        .unwrap();
    Source::new(path.clone(), fs::read(folder.join(path)).unwrap())
}

/// Lists the cases in a directory by the suffix of their main file.
pub(crate) fn names(folder: &Path, ending: &str) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter_map(|name| name.strip_suffix(ending).map(str::to_owned))
        .filter(|name| !name.contains('.'))
        .collect();
    names.sort();
    names
}

/// Compares JSON, with numbers compared as integers if both are, and as floats otherwise.
pub(crate) fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => match (a.as_i64(), b.as_i64()) {
            (Some(a), Some(b)) => a == b,
            _ => a.as_f64() == b.as_f64(),
        },
        (Value::Array(a), Value::Array(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
        }
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(k, a)| b.get(k).is_some_and(|b| same(a, b)))
        }
        _ => a == b,
    }
}

/// Describes the first difference between two values.
pub(crate) fn difference(ours: &Value, theirs: &Value, path: &str) -> Option<String> {
    match (ours, theirs) {
        (Value::Object(a), Value::Object(b)) => {
            let keys: BTreeSet<&String> = a.keys().chain(b.keys()).collect();
            keys.into_iter().find_map(|key| {
                let path = format!("{path}.{key}");
                match (a.get(key), b.get(key)) {
                    (Some(a), Some(b)) => difference(a, b, &path),
                    (Some(_), None) => Some(format!("{path} is missing from Nomad's output")),
                    _ => Some(format!("{path} is missing from our output")),
                }
            })
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => a
            .iter()
            .zip(b)
            .enumerate()
            .find_map(|(i, (a, b))| difference(a, b, &format!("{path}[{i}]"))),
        _ if same(ours, theirs) => None,
        _ => Some(format!("{path}: ours {ours}, theirs {theirs}")),
    }
}
