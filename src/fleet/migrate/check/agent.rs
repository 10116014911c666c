//! Reads the facts of a running agent, and has it validate jobs.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};
use stead_api_client::{v1, views};
use stead_model::Node;
use stead_view::JobValidation;

use super::UNVERIFIED;
use crate::api::{self, ApiError, Reader, Result, Transport};

views! { "PascalCase"
    /// The result of a dry run. An agent that is too old reports no `problems`.
    struct StartReport {
        problems: Option<Vec<String>>, warnings: Vec<String>, unverified: Vec<String>,
    }
}

/// Maximum number of nodes that are read.
const MAX_NODES: usize = 64;

/// A stead cluster that has nodes.
#[derive(Debug)]
pub struct Cluster<'a> {
    stead: &'a dyn Transport,
    pub(super) nodes: Vec<Node>,
    pub(super) namespaces: BTreeSet<String>,
}

/// The result of a validation.
#[derive(Debug, Default)]
pub(super) struct Verdict {
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Reads the nodes of a Nomad or stead cluster, with the fields that describe their configuration.
pub(crate) async fn read_nodes(server: Reader<'_>) -> Result<Vec<Node>> {
    const FIELDS: [&str; 12] = [
        "Attributes",
        "Datacenter",
        "Drivers",
        "HostNetworks",
        "HostVolumes",
        "ID",
        "Meta",
        "Name",
        "NodeClass",
        "NodePool",
        "ReservedResources",
        "Status",
    ];
    let mut nodes = Vec::new();
    for stub in server.stubs(v1::nodes()).await?.iter().take(MAX_NODES) {
        let node = server.get(v1::node(&stub.id).json()).await?;
        if node.is_null() {
            continue;
        }
        // Go writes an empty map as null.
        let fields = FIELDS.into_iter().filter(|field| !node[*field].is_null());
        let mut selected: Value = fields.map(|field| (field, node[field].clone())).collect();
        let drivers = selected.get_mut("Drivers").and_then(Value::as_object_mut);
        for driver in drivers.into_iter().flat_map(Map::values_mut) {
            *driver = json!({ "Detected": driver["Detected"], "Healthy": driver["Healthy"] });
        }
        let invalid = |error| ApiError::Invalid(format!("invalid node {:?}: {error}", stub.name));
        nodes.push(stead_sys::json::from_ref::<Node>(&selected).map_err(invalid)?);
    }
    Ok(nodes)
}

impl<'a> Cluster<'a> {
    /// Reads the nodes and namespaces. Returns `None` if there are no nodes.
    pub async fn read(stead: &'a dyn Transport) -> Result<Option<Self>> {
        let nodes = read_nodes(Reader::new(stead)).await?;
        let namespaces = Reader::new(stead).stubs(v1::namespaces()).await?;
        let namespaces = namespaces.into_iter().map(|one| one.name).collect();
        Ok((!nodes.is_empty()).then_some(Self { stead, nodes, namespaces }))
    }

    /// Validates `job` for any node of the cluster, in `namespace`, without the `ignored` warnings.
    /// Changes nothing.
    pub(super) async fn validate(
        &self,
        job: &Value,
        namespace: &str,
        ignored: &[String],
    ) -> Result<Verdict> {
        let mut job = job.as_object().cloned().unwrap_or_default();
        remove_constraints(&mut job);
        job.remove("Region");
        job.insert("Namespace".to_owned(), namespace.into());
        job.insert("NodePool".to_owned(), "all".into());
        job.insert("Datacenters".to_owned(), json!(["*"]));
        let call = v1::validate_job().namespace(namespace).body(&json!({ "Job": job }));
        let JobValidation { validation_errors, mut warnings, .. } =
            api::put(self.stead, call).await?;
        for warning in ignored {
            warnings = warnings.replacen(&format!("\n* {warning}"), "", 1);
        }
        let warnings = warnings.split("\n* ").skip(1).map(str::to_owned).collect();
        Ok(Verdict { errors: validation_errors, warnings })
    }

    /// Has the cluster plan `job` and do a dry run of its start. Returns the steps for the report.
    pub(super) async fn dry_run(
        &self,
        job: &Value,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<String>> {
        let report = api::put(self.stead, v1::validate_start().body(job).read_as()).await;
        let cause = match api::reached(report)? {
            Ok(StartReport { problems: Some(problems), warnings: more, unverified }) => {
                warnings.extend(more);
                let unverified = unverified.iter().map(|text| format!("{UNVERIFIED}{text}"));
                return Ok(problems.into_iter().chain(unverified).collect());
            }
            Err(ApiError::Status { status: 403, .. }) => "it needs a management token".to_owned(),
            Ok(_) | Err(ApiError::Status { status: 404, .. }) => "the agent is too old".to_owned(),
            Err(error) => error.to_string(),
        };
        Ok(vec![format!("{UNVERIFIED}failed to do a dry run of its start: {cause}")])
    }
}

/// Removes the constraints of a job, group or task. The agent reports nothing else about a group
/// whose constraints no node meets.
fn remove_constraints(block: &mut Map<String, Value>) {
    block.remove("Constraints");
    for key in ["TaskGroups", "Tasks"] {
        let nested = block.get_mut(key).and_then(Value::as_array_mut).into_iter().flatten();
        nested.filter_map(Value::as_object_mut).for_each(remove_constraints);
    }
}
