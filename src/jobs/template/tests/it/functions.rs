//! Compares template functions with `consul_template.json` and `nomad_functions.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value as Json, json};
use stead_model::consul::KvPair;
use stead_model::{ServiceRegistration, Timestamp};
use stead_template::{DependencyStatus, Rendering, Settings, environment, render};
use stead_testkit::{Report, conformance};

use super::fixture::{FakeDataSource, default_settings, service, texts, variable};

fn list<T>(json: &Json, of: impl Fn(&Json) -> T) -> Vec<T> {
    json.as_array().into_iter().flatten().map(of).collect()
}

/// Describes the difference between the actual and the recorded result, if any.
fn difference(case: &Json, actual: &Result<Vec<u8>, String>) -> Option<String> {
    let expected = match (case["out"].as_str(), case["out_base64"].as_str()) {
        (Some(text), _) => Some(text.as_bytes().to_vec()),
        (_, Some(text)) => Some(BASE64_STANDARD.decode(text).unwrap()),
        _ => None,
    };
    let shown = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).into_owned();
    (actual.as_ref().ok() != expected.as_ref()).then(|| {
        let expected = expected.as_ref().map(shown).ok_or_else(|| &case["error"]);
        let actual = actual.as_ref().map(shown);
        format!("{}\n    ours:   {actual:?}\n    theirs: {expected:?}", case["template"])
    })
}

fn keys(json: &Json) -> Vec<KvPair> {
    let pair =
        |(key, value): (String, String)| KvPair { key, value: value.into(), ..KvPair::default() };
    texts(json).into_iter().map(pair).collect()
}

/// Returns the names of the Consul and Vault dependencies that the recorder lists as missing. It had
/// no response for an absent key, where Consul responds that the key does not exist.
fn external_waits(rendering: &Rendering, case: &Json) -> Vec<String> {
    let is_absent = |name: &str| {
        let key = name.strip_prefix("kv.get(").and_then(|rest| rest.strip_suffix(')'));
        key.is_some_and(|key| case["state"]["kv"][key].is_null())
    };
    let all = rendering.reads.external();
    let waits =
        all.filter(|(read, status)| *status == DependencyStatus::Awaited || is_absent(&read.name));
    waits.map(|(read, _)| read.name.clone()).collect()
}

#[test]
fn functions_match_consul_template() {
    let Some(folder) = conformance() else { return };
    let text = fs::read_to_string(folder.join("oracle/consul_template.json")).unwrap();
    let table: Json = serde_json::from_str(&text).unwrap();
    let mut report = Report::new("consul_template", include_str!("differences.txt"));
    for case in table["cases"].as_array().unwrap() {
        let state = &case["state"];
        let services = state["nomad_service"].as_object().map(|services| {
            let all = services.iter().map(|(name, all)| (name.clone(), list(all, service)));
            all.collect::<BTreeMap<_, _>>()
        });
        // The recorder listed only services with instances, each with the tags of its first
        // instance.
        let names = services.as_ref().map(|services| {
            let named = services.iter().filter(|(name, _)| !name.contains('.'));
            let tags = |all: &Vec<ServiceRegistration>| {
                Some(all.first()?.tags.iter().cloned().collect::<BTreeSet<_>>())
            };
            named.filter_map(|(name, all)| Some((name.clone(), tags(all)?))).collect()
        });
        let variables =
            state["nomad_vars"].as_array().map(|all| all.iter().map(variable).collect());
        let environment = texts(&state["env"]);
        // If the case has variables, all others are known not to exist.
        let is_complete = state["nomad_vars"].is_array();
        let world = FakeDataSource {
            environment,
            services,
            names,
            variables,
            keys: state["kv"].is_object().then(|| keys(&state["kv"])),
            is_complete,
            ..FakeDataSource::default()
        };
        let mut settings = Settings {
            error_on_missing_key: case["options"] == json!(["missingkey=error"]),
            ..default_settings()
        };
        if case["denylist"].is_array() {
            settings.denied = list(&case["denylist"], |name| name.as_str().unwrap().to_owned());
        }
        if let Some(now) = state["now"].as_str() {
            settings.now = Timestamp::parse_rfc3339(now).unwrap();
        }
        let rendering = render("", case["template"].as_str().unwrap(), &settings, &world);
        let (waits, external) =
            (rendering.reads.awaited().count(), external_waits(&rendering, case));
        let actual = rendering.output.map_err(|error| error.to_string());
        let problem = difference(case, &actual).or_else(|| {
            let mut missing = list(&case["missing"], |name| name.as_str().unwrap().to_owned());
            let count = missing.len();
            missing.retain(|name| !external.contains(name));
            if count - missing.len() != external.len() {
                return Some(format!("{} waits for {external:?}", case["template"]));
            }
            let expected = missing.len();
            (actual.is_ok() && waits != expected)
                .then(|| format!("{} waits for {waits}, not {expected}", case["template"]))
        });
        report.add(case["name"].as_str().unwrap(), problem);
    }
    report.finish();
}

#[test]
fn templates_match_nomad() {
    let Some(folder) = conformance() else { return };
    let text = fs::read_to_string(folder.join("oracle/nomad_functions.json")).unwrap();
    let table: Json = serde_json::from_str(&text).unwrap();
    let notes = &table["notes"];
    let services = notes["services"].as_object().unwrap();
    let services: BTreeMap<_, _> =
        services.iter().map(|(name, all)| (name.clone(), list(all, service))).collect();
    let names = services.iter().map(|(name, all)| {
        let tags: BTreeSet<String> = all.iter().flat_map(|one| one.tags.clone()).collect();
        (name.clone(), tags)
    });
    let variables = notes["variables"].as_object().unwrap().iter().map(|(path, items)| {
        variable(&json!({ "Path": path, "Namespace": "default", "Items": items }))
    });
    let environment = [
        ("NOMAD_ALLOC_ID", notes["render_alloc"].as_str().unwrap()),
        ("NOMAD_JOB_NAME", "oracle-render"),
        ("NOMAD_JOB_ID", "oracle-render"),
        ("NOMAD_GROUP_NAME", "g"),
        ("NOMAD_TASK_NAME", "t"),
        ("NOMAD_ALLOC_INDEX", "0"),
        ("NOMAD_ALLOC_NAME", "oracle-render.g[0]"),
        ("NOMAD_NAMESPACE", "default"),
        ("NOMAD_REGION", "global"),
        ("NOMAD_DC", "dc1"),
        ("NOMAD_META_color", "red"),
        ("NOMAD_META_COLOR", "red"),
        ("FROM_ENV", "e"),
        ("INTERP", "t-x"),
    ];
    let world = FakeDataSource {
        environment: environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
        names: Some(names.collect()),
        services: Some(services),
        variables: Some(variables.collect()),
        is_complete: true,
        ..FakeDataSource::default()
    };
    let mut report = Report::new("nomad_functions", include_str!("differences.txt"));
    for case in table["cases"].as_array().unwrap() {
        let template = case["template"].as_str().unwrap_or_default();
        let actual = || {
            let output = render("", template, &default_settings(), &world).output;
            output.map_err(|error| error.to_string())
        };
        let problem = match case["kind"].as_str().unwrap() {
            "render" => difference(case, &actual()),
            "env" => {
                let read = environment::parse(&String::from_utf8(actual().unwrap()).unwrap());
                let read = read.map(|all| {
                    let mut variables =
                        BTreeMap::from([("FROM_ENV", "block"), ("NOMAD_TASK_NAME", "t")])
                            .into_iter()
                            .map(|(name, value)| (name.to_owned(), value.to_owned()))
                            .collect::<BTreeMap<_, _>>();
                    variables.extend(all);
                    variables
                });
                let expected = case["env"].is_object().then(|| texts(&case["env"]));
                (read.as_ref().ok() != expected.as_ref()).then(|| {
                    format!("{template:?}\n    ours:   {read:?}\n    theirs: {expected:?}")
                })
            }
            // Task behaviour and events are out of scope here.
            _ => continue,
        };
        report.add(case["name"].as_str().unwrap(), problem);
    }
    report.finish();
}
