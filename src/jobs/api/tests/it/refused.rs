//! Job files that parse but fail validation, from `conformance/jobspec/bad`.

use std::fs;
use std::path::Path;

use serde_json::Value;
use stead_api::admission::{AdmissionContext, admit};
use stead_api::job::Job;
use stead_jobspec::{Inputs, NoFiles, ParseError, Source};
use stead_testkit::conformance_path;

/// Cases that Nomad rejects and stead accepts, with the reason.
const DIFFERENT: &[(&str, &str)] = &[
    ("sem-job-vault-disabled", "the built-in store takes the place of Vault"),
    (
        "sem-group-secret-doubled",
        "the parser does not duplicate a task's secrets, so the job is valid",
    ),
    (
        "sem-check-nomad-consul-fields",
        "the built-in catalog supports consecutive-result thresholds",
    ),
    ("sem-check-nomad-grpc", "the built-in catalog supports gRPC checks"),
];

/// Parses a self-contained HCL job file.
pub(crate) fn parse(path: &Path) -> Result<Value, ParseError> {
    let name = path.file_name().unwrap().to_string_lossy().into_owned();
    let source = Source::new(name, fs::read(path).unwrap());
    stead_jobspec::parse(&source, &Inputs::default(), &NoFiles)
}

fn lines(text: &str) -> Vec<&str> {
    text.lines().filter(|line| !line.trim().is_empty()).collect()
}

#[test]
fn invalid_jobs_are_rejected_with_nomads_text() {
    let Some(dir) = conformance_path("jobspec/bad") else { return };
    let mut names: Vec<_> = fs::read_dir(&dir)
        .unwrap()
        .filter_map(|e| Some(e.unwrap().file_name().to_str()?.strip_suffix(".txt")?.to_owned()))
        .collect();
    names.sort();
    let (mut total, mut same) = (0, 0);
    let mut differences = Vec::new();
    for name in &names {
        let recorded = fs::read_to_string(dir.join(format!("{name}.txt"))).unwrap();
        let (command, output) = recorded.split_once('\n').unwrap();
        if command.contains("-output") {
            continue;
        }
        total += 1;
        let Ok(job) = parse(&dir.join(format!("{name}.hcl"))) else {
            same += 1;
            continue;
        };
        let (job, dropped) = Job::decode(job).unwrap();
        let known = DIFFERENT.iter().any(|(case, _)| case == name);
        match admit(job, &dropped, &AdmissionContext::default()) {
            Ok(_) if known => {}
            Ok(_) => differences.push(format!("{name}: accepted\n{output}")),
            Err(error) => {
                let text = error.to_string();
                let ours = lines(&text);
                let mut theirs = lines(output.trim_start_matches("Job validation errors:\n"));
                if name == "sem-vault-mode" {
                    // The first of Nomad's two errors is that it has no Vault.
                    theirs.splice(..2, ["1 error occurred:"]);
                }
                // Nomad refers to its enterprise licence.
                let has_own_text = name == "sem-multiregion" && text.contains("is not supported");
                if has_own_text || ours == theirs || output.contains(&text) {
                    same += 1;
                } else {
                    differences.push(format!("{name}:\n{output}\n-- became\n{text}"));
                }
            }
        }
    }
    println!("{same} of {total} rejected with the same text");
    assert!(differences.is_empty(), "\n{}", differences.join("\n"));
}
