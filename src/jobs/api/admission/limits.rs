//! Upper bounds on every count, length and quantity of a submitted job. `docs/internals/bounds.md` lists them.
//!
//! The check walks the job's JSON, so a field without a rule of its own gets the default bounds. It
//! runs before defaults are applied and anything is parsed. Stored jobs are never checked again.
//!
//! Pure: no I/O, clock or randomness.

use serde_json::{Map, Value};
use stead_model::sparse_json;
use stead_sys::text::excerpt;

use super::MultiError;
use crate::job::Job;
use crate::regexp::Compiler;

/// Lists and maps by field name: the maximum number of entries in one, and in the whole job.
const COUNTS: [(&str, usize, usize); 24] = [
    ("TaskGroups", 1_000, 1_000),
    ("Tasks", 256, 4_096),
    ("Networks", 16, 8_192),
    ("ReservedPorts", 4_096, 8_192),
    ("DynamicPorts", 4_096, 8_192),
    ("Services", 256, 4_096),
    ("Checks", 64, 4_096),
    ("Tags", 1_000, 50_000),
    ("CanaryTags", 1_000, 50_000),
    ("Templates", 1_000, 4_096),
    ("Artifacts", 256, 4_096),
    ("Volumes", 256, 4_096),
    ("VolumeMounts", 256, 4_096),
    ("Constraints", 256, 4_096),
    ("Affinities", 256, 4_096),
    ("Spreads", 64, 4_096),
    ("SpreadTarget", 256, 4_096),
    ("Devices", 64, 4_096),
    ("Identities", 64, 4_096),
    ("Secrets", 256, 4_096),
    ("Datacenters", 256, 256),
    ("Specs", 256, 256),
    ("Meta", 1_000, 50_000),
    ("Env", 4_096, 100_000),
];
/// Maximum number of entries in any other list or map.
const MAX_ENTRIES: usize = 10_000;

/// Maximum length of an ID, a name or a label, in bytes.
const MAX_NAME_BYTES: usize = 512;
/// Maximum length of a map key or a cron expression, in bytes.
const MAX_KEY_BYTES: usize = 1_024;
/// Maximum length of an operand of a constraint or an affinity, in bytes.
const MAX_OPERAND_BYTES: usize = 4_096;
/// Maximum length of any other string, in bytes. Linux limits an argument and an environment
/// variable to this length.
const MAX_TEXT_BYTES: usize = 128 << 10;
const MAX_TEMPLATE_BYTES: usize = 16 << 20;

/// Maximum of a quantity in MHz or MB. Sums of these, and their conversion to bytes, fit an `i64`.
const MAX_QUANTITY: i64 = 1_000_000_000;
/// Maximum number of `${…}` references in the services of a group. Each can expand to a long value.
const MAX_SERVICE_REFERENCES: usize = 1_000;
/// Canaries that a job may have even if `job_max_count` is zero.
const DEFAULT_MAX_CANARIES: i64 = 50_000;

/// Fields whose keys are chosen by the user, so that they have no rules of their own.
const FREE_FORM: [&str; 10] = [
    "Args",
    "CanaryMeta",
    "Config",
    "Env",
    "GetterHeaders",
    "GetterOptions",
    "Header",
    "Meta",
    "Policy",
    "TaggedAddresses",
];

/// Maximum number of violations that are reported.
const MAX_ERRORS: usize = 20;

/// Returns the violations of a submitted job.
pub(super) fn check(job: &Job) -> MultiError {
    let json = without_unset_fields(job);
    let mut walk = Walk::default();
    match &json {
        Ok(json) => walk.value("", json),
        Err(error) => walk.errors.push(format!("failed to measure the job: {error}")),
    }
    for ((field, _, limit), total) in COUNTS.into_iter().zip(walk.totals) {
        if total > limit && walk.errors.is_empty() {
            walk.errors.push(format!("the job has {total} {field} in total; the limit is {limit}"));
        }
    }
    walk.errors
}

/// Returns the job's JSON without most of its unset fields. They exceed no limit, and would be most
/// of the work.
fn without_unset_fields(job: &Job) -> serde_json::Result<Value> {
    // Only the parser limits the depth.
    stead_sys::json::from_slice(sparse_json::text(job)?.as_bytes())
        .or_else(|_| serde_json::to_value(job))
}

/// Bounds the canaries of a job with its defaults applied. Each canary is one more allocation.
pub(super) fn canaries(job: &stead_model::Job, max_count: i64, errors: &mut MultiError) {
    let groups = || job.task_groups.iter();
    let canaries = groups().filter_map(|group| Some(group.update.as_ref()?.canary.max(0)));
    let canaries = canaries.fold(0, i64::saturating_add);
    let count = groups().map(|group| group.count).fold(0, i64::saturating_add);
    let limit = if max_count == 0 { count.max(DEFAULT_MAX_CANARIES) } else { max_count };
    // The `canary` of a system job is a percentage.
    errors.check(canaries <= limit || job.kind == stead_model::JobType::System, || {
        format!(
            "total canary count was greater than configured job_max_count: {canaries} > {limit}"
        )
    });
}

/// A step of the path from the job to a value.
#[derive(Debug, Clone, Copy)]
enum Step<'a> {
    Field(&'a str),
    /// Position in a list, and the element.
    Element(usize, &'a Value),
}

#[derive(Debug, Default)]
struct Walk<'a> {
    path: Vec<Step<'a>>,
    is_free_form: bool,
    /// Entries so far, for each row of [`COUNTS`].
    totals: [usize; COUNTS.len()],
    /// References so far in the services of the current group.
    service_references: usize,
    patterns: Compiler,
    errors: MultiError,
}

impl<'a> Walk<'a> {
    /// Checks the value of `field`, or an element of it. `field` is empty in free-form data.
    fn value(&mut self, field: &'a str, value: &'a Value) {
        match value {
            _ if self.errors.list().len() >= MAX_ERRORS => {}
            Value::Null | Value::Bool(_) => {}
            Value::Number(number) => self.number(field, number.as_i64().unwrap_or(0)),
            Value::String(text) => self.text(field, text),
            Value::Array(items) if self.count(field, items.len()) => {
                for (at, item) in items.iter().enumerate() {
                    self.path.push(Step::Element(at, item));
                    if field == "TaskGroups" {
                        self.service_references = 0;
                    }
                    self.value(if item.is_string() { field } else { "" }, item);
                    self.path.pop();
                }
            }
            Value::Object(map) if self.count(field, map.len()) => self.object(map),
            Value::Array(_) | Value::Object(_) => {}
        }
    }

    fn object(&mut self, map: &'a Map<String, Value>) {
        let was_free_form = self.is_free_form;
        for (key, value) in map {
            self.path.push(Step::Field(key));
            if key.len() > MAX_KEY_BYTES {
                self.report(&format!(
                    "the key has {} bytes; the limit is {MAX_KEY_BYTES}",
                    key.len()
                ));
            }
            self.is_free_form = was_free_form || FREE_FORM.contains(&key.as_str());
            self.value(if was_free_form { "" } else { key }, value);
            self.path.pop();
        }
        self.is_free_form = was_free_form;
        let text = |key: &str| map.get(key).and_then(Value::as_str);
        if !was_free_form && self.errors.is_empty() && text("Operand") == Some("regexp") {
            // Validation reports a syntax error, in Nomad's words.
            drop(self.patterns.compile(text("RTarget").unwrap_or_default()));
            if self.patterns.is_exhausted() {
                self.report("the job's regular expressions are too large in total");
            }
        }
    }

    /// Counts the entries of a list or map. Returns whether they are within the limit.
    fn count(&mut self, field: &str, entries: usize) -> bool {
        let row = COUNTS.iter().position(|(name, ..)| *name == field);
        let limit = row.map_or(MAX_ENTRIES, |row| COUNTS[row].1);
        if let Some(row) = row {
            self.totals[row] += entries;
        }
        if entries > limit {
            self.report(&format!("there are {entries} entries; the limit is {limit}"));
        }
        entries <= limit
    }

    fn text(&mut self, field: &str, text: &str) {
        let is_name = matches!(field, "ID" | "Name" | "Label" | "NodePool" | "Datacenters");
        let limit = match field {
            _ if is_name => MAX_NAME_BYTES,
            "Namespace" | "Region" | "Driver" | "User" | "Hostname" | "TimeZone" => MAX_NAME_BYTES,
            "Spec" | "Specs" | "LeftDelim" | "RightDelim" => MAX_KEY_BYTES,
            "LTarget" | "RTarget" | "Attribute" => MAX_OPERAND_BYTES,
            "EmbeddedTmpl" => MAX_TEMPLATE_BYTES,
            _ => MAX_TEXT_BYTES,
        };
        if text.len() > limit {
            self.report(&format!("the value has {} bytes; the limit is {limit}", text.len()));
        } else if is_name && text.contains(|c: char| c.is_control() && c != '\0') {
            // Validation reports a NUL, in Nomad's words.
            self.report(&format!("\"{}\" contains a control character", excerpt(text)));
        }
        if text.contains('\0') && self.is_within("Env") {
            self.report("an environment variable cannot contain a NUL byte");
        }
        let references = text.matches("${").count();
        if references > 0 && self.is_within("Services") {
            let before = self.service_references;
            self.service_references += references;
            if (before..self.service_references).contains(&MAX_SERVICE_REFERENCES) {
                self.report(&format!(
                    "the group's services have more than {MAX_SERVICE_REFERENCES} `${{…}}` references"
                ));
            }
        }
    }

    fn is_within(&self, field: &str) -> bool {
        self.path.iter().any(|step| matches!(step, Step::Field(name) if *name == field))
    }

    fn number(&mut self, field: &str, number: i64) {
        let limit = match field {
            "CPU" | "MemoryMB" | "MemoryMaxMB" | "SecretsMB" | "DiskMB" | "SizeMB" | "MBits"
            | "MaxFileSizeMB" | "MaxFiles" | "MaxParallel" => MAX_QUANTITY,
            "Cores" => i64::from(u16::MAX),
            "Count" | "Canary" => i64::from(i32::MAX),
            _ => return,
        };
        if number > limit {
            self.report(&format!("the value is {number}; the limit is {limit}"));
        }
    }

    /// Reports a violation at the current path, such as `Job.TaskGroups["web"].Tasks`.
    fn report(&mut self, violation: &str) {
        let steps = self.path.iter().map(|step| match step {
            Step::Field(name) => format!(".{}", excerpt(name)),
            Step::Element(at, item) => {
                match item["Name"].as_str().filter(|name| !name.is_empty()) {
                    Some(name) => format!("[\"{}\"]", excerpt(name)),
                    None => format!("[{at}]"),
                }
            }
        });
        let path: String = steps.collect();
        if self.errors.list().len() < MAX_ERRORS {
            self.errors.push(format!("invalid Job{path}: {violation}"));
        }
    }
}
