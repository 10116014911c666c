//! The parts that the functions of Consul and Vault share, and stubs of those that need Consul
//! Connect or Consul Enterprise. Pure: no I/O, clock or randomness.

use std::sync::Arc;

use stead_model::Timestamp;

use super::{Call, Function, Functions, consul, variadic, vault};
use crate::Settings;
use crate::data_source::{DataResult, EmptyDataSource};
use crate::dependency::DependencyStatus;
use crate::external::{ExternalCall, ExternalData, ExternalDependency, ExternalQuery};
use crate::go::Type::Any;
use crate::go::{Argument, CallSite, Template};

/// Functions that always fail.
pub(super) const FUNCTIONS: &[Function] = &[
    variadic(&["caLeaf", "caRoots", "connect"], &[], Any, |_| {
        Err("Consul Connect is not supported".to_owned())
    }),
    variadic(&["exportedServices", "importedServices", "partitions", "peerings"], &[], Any, |_| {
        Err("Consul's partitions and peerings are not supported".to_owned())
    }),
    variadic(&["keyExistsGet"], &[], Any, |_| Err("function is not supported".to_owned())),
];

pub(super) const WRONG_TYPE: &str = "the query returned a result of the wrong type";

impl<'a> Call<'a, '_> {
    /// Returns all arguments as strings.
    pub(super) fn texts(&self) -> Result<Vec<&'a str>, String> {
        (0..self.values.len()).map(|at| self.text(at)).collect()
    }

    /// Records a dependency and returns its data if that is available.
    pub(super) fn read_external(
        &mut self,
        dependency: &ExternalDependency,
    ) -> Result<Option<Arc<ExternalData>>, String> {
        let (status, output) = match self.functions.source.external(&dependency.query) {
            DataResult::Known(data) => (DependencyStatus::Known, Ok(Some(data))),
            DataResult::NotYet => (DependencyStatus::Awaited, Ok(None)),
            DataResult::Failed(cause) => {
                (DependencyStatus::Failed, Err(format!("{}: {cause}", dependency.name)))
            }
        };
        self.functions.has_external_secrets |=
            status == DependencyStatus::Known && dependency.query.is_secret();
        // The record holds copies of the query.
        self.fuel.spend(8 + dependency.name.len() / 4)?;
        self.functions.reads.record_external(dependency, status);
        output
    }

    /// Makes the render wait, because data that the template requires does not exist.
    pub(super) fn wait_for(&mut self, dependency: &ExternalDependency) {
        self.functions.reads.record_external(dependency, DependencyStatus::Awaited);
    }
}

/// Returns the calls of Consul and Vault functions in `text`, without rendering it. Returns nothing
/// if the template has a syntax error. Empty delimiters mean `{{` and `}}`.
pub fn external_calls(text: &str, delimiters: (&str, &str)) -> Vec<ExternalCall> {
    let settings = Settings::new(Timestamp(0), [0; 32]);
    let functions = Functions::new(&settings, &EmptyDataSource);
    let Ok(template) = Template::parse("", text, delimiters, &functions) else { return Vec::new() };
    template.calls().iter().filter_map(external_call).collect()
}

fn external_call(site: &CallSite<'_>) -> Option<ExternalCall> {
    let is_in = |table: &[Function]| table.iter().any(|one| one.names.contains(&site.function));
    let is_vault = is_in(vault::FUNCTIONS);
    if !is_vault && !is_in(consul::catalog::FUNCTIONS) && !is_in(consul::kv::FUNCTIONS) {
        return None;
    }
    // Only the first argument names the data. An empty one stands for a computed filter or field.
    let mut arguments = Vec::new();
    for argument in &site.arguments {
        arguments.push(match argument {
            Argument::Literal(text) => std::str::from_utf8(text).unwrap_or_default(),
            Argument::Computed(_) => "",
        });
    }
    let (prefix, is_computed) = match site.arguments.first().copied() {
        Some(Argument::Literal(text)) => (text, false),
        Some(Argument::Computed(prefix)) => (prefix, true),
        None => (b"".as_slice(), false),
    };
    let query = if is_computed && site.function != "datacenters" {
        Ok(None)
    } else if is_vault {
        vault::query(site.function, &arguments).map(|query| query.map(ExternalQuery::Vault))
    } else {
        arguments.retain(|argument| !argument.is_empty() || site.function != "service");
        consul::query::of_call(site.function, &arguments)
    };
    Some(ExternalCall {
        function: site.function.to_owned(),
        error: query.as_ref().err().cloned(),
        query: query.ok().flatten(),
        path_prefix: String::from_utf8_lossy(prefix).into_owned(),
        is_conditional: site.is_conditional,
    })
}
