//! The record of a project: its commands, and its reconstruction from a job.

use std::fs;
use std::path::Path;

use regex::Regex;
use serde_json::{Value, json};
use stead_compose::convert::{Conversion, Options};
use stead_compose::reconstruct::reconstruct;
use stead_compose::{LoadOptions, Loaded, MemoryFiles, stored};
use stead_jobspec::{Inputs, NoFiles, Source};
use stead_model::Job;

use super::corpus::{dummy_values, real_files};

#[test]
fn commands_keep_the_record_and_the_job_in_step() {
    if stead_testkit::require_root() {
        super::logs::assert_script_succeeds("records.sh");
    }
}

#[test]
fn down_forgets_public_ports_only_with_the_volumes() {
    crate::scripts::scenario("it/compose/down");
}

#[test]
fn a_start_during_a_stop_leaves_no_command_or_container_waiting() {
    if stead_testkit::require_root() {
        super::logs::assert_script_succeeds("overlaps.sh");
    }
}

#[test]
fn the_record_follows_restores_snapshots_and_reverts() {
    if stead_testkit::require_root() {
        super::logs::assert_script_succeeds("records-recovery.sh");
    }
}

fn converted(loaded: &Loaded) -> Option<(Job, Conversion)> {
    let options =
        Options { directory: Some("/srv/app".into()), salt: "salt".into(), ..Options::default() };
    let conversion = stead_compose::convert(&loaded.project, &options).ok()?;
    let source = Source { name: "job.hcl".to_owned(), bytes: conversion.text.clone().into_bytes() };
    let parsed = stead_jobspec::parse(&source, &Inputs::default(), &NoFiles).unwrap();
    Some((stead_api::job::Job::decode(parsed).unwrap().0.canonical(50), conversion))
}

/// Returns the changed fields of a diff.
fn changes(diff: &Value) -> Vec<String> {
    let parts = diff.as_object().unwrap().values().filter_map(Value::as_array).flatten();
    let own = diff.get("Old").filter(|_| diff["Type"] != "None").map(|_| diff.to_string());
    parts.filter(|it| it.is_object()).flat_map(changes).chain(own).collect()
}

/// Returns the differences after a reconstruction, or `None` if stead cannot run the file.
fn round_trip(file: &Path, variable: &Regex) -> Option<Vec<String>> {
    let text = fs::read_to_string(file).unwrap();
    let files = MemoryFiles::default().with("/srv/app/.env", dummy_values(variable, &text));
    let options = LoadOptions { directory: "/srv/app".into(), ..LoadOptions::default() };
    let (loaded, captured) =
        stored::capture(&files.with("/srv/app/compose.yaml", text), &options, &[]).ok()?;
    let (job, conversion) = converted(&loaded).filter(|_| !loaded.has_errors())?;
    let replayed = converted(&stored::load(&job.id, &captured).unwrap()).unwrap().1;
    assert_eq!(replayed.text, conversion.text, "{}", file.display());
    let again = stored::load(&job.id, &reconstruct(&job, &conversion.variables));
    let Some((second, _)) = again.as_ref().ok().and_then(converted) else {
        return Some(vec![format!("{:?}", again.err())]);
    };
    Some(changes(&json!(stead_api::diff::between(Some(&job), Some(&second)))))
}

#[test]
fn real_files_give_the_same_job_from_their_record_and_after_a_reconstruction() {
    let Some((files, variable)) = real_files() else { return };
    let results: Vec<_> =
        files.iter().filter_map(|it| Some((it, round_trip(it, &variable)?))).collect();
    let different: Vec<_> = results.iter().filter(|it| !it.1.is_empty()).collect();
    println!("{} of {} differ: {different:#?}", different.len(), results.len());
    assert!(!results.is_empty() && different.len() * 20 <= results.len());
}
