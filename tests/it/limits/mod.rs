//! The costs of job files, templates and routes. The tests count steps and bytes, not time.

mod agent;
mod evaluation;
mod functions;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_jobspec::{Inputs, NoFiles, Source};
use stead_model::{ServiceRegistration, Timestamp, Variable, VariableMetadata};
use stead_sys::{allocator, clock, watchdog};
use stead_template::{DataResult, DataSource, InterfaceAddress, Settings, VariablePath};

#[global_allocator]
static ALLOCATOR: allocator::Counting = allocator::Counting;

/// The result of an evaluation.
#[derive(Debug)]
struct Usage {
    steps: u64,
    /// All allocations together, including those that were freed.
    bytes: u64,
    cpu_time: Duration,
    /// Empty after a success.
    error: String,
}

fn measure<T, E: ToString>(work: impl FnOnce() -> Result<T, E>) -> Usage {
    let (steps, bytes) = (watchdog::steps(), allocator::allocated());
    let started = clock::thread_cpu_time();
    let result = work();
    Usage {
        steps: watchdog::steps() - steps,
        bytes: allocator::allocated() - bytes,
        cpu_time: clock::thread_cpu_time().saturating_sub(started),
        error: result.err().map_or_else(String::new, |error| error.to_string()),
    }
}

/// Returns a job file that evaluates `expression`, in which `local.v` is `value`.
fn job_file(value: &str, expression: &str) -> String {
    format!("locals {{\nv = {value}\nresult = {expression}\n}}\njob \"j\" {{}}\n")
}

fn hcl(value: &str, expression: &str) -> Usage {
    let source = Source::new("j.hcl", job_file(value, expression));
    measure(|| stead_jobspec::parse(&source, &Inputs::default(), &NoFiles))
}

fn template(text: &str) -> Usage {
    let settings = Settings::new(Timestamp(0), [0; 32]);
    measure(|| stead_template::render("t", text, &settings, &NoData).output)
}

struct NoData;

impl DataSource for NoData {
    fn environment(&self, _: &str) -> Option<String> {
        None
    }

    fn addresses(&self) -> DataResult<Vec<InterfaceAddress>> {
        DataResult::Known(Vec::new())
    }

    fn file(&self, _: &str) -> DataResult<Vec<u8>> {
        DataResult::NotYet
    }

    fn service(&self, _: &str, _: Option<&str>) -> DataResult<Vec<ServiceRegistration>> {
        DataResult::NotYet
    }

    fn services(&self, _: Option<&str>) -> DataResult<BTreeMap<String, BTreeSet<String>>> {
        DataResult::NotYet
    }

    fn variable(&self, _: &VariablePath) -> DataResult<Option<Variable>> {
        DataResult::NotYet
    }

    fn variables(&self, _: &VariablePath) -> DataResult<Vec<VariableMetadata>> {
        DataResult::NotYet
    }
}
