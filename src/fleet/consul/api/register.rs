//! Translates Consul's registrations of services and checks to changes of external nodes. What is
//! registered with the agent belongs to the agent's node.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::{Method, StatusCode};
use axum::response::IntoResponse as _;
use serde::de::DeserializeOwned;
use serde_json::Value;
use stead_api_client::{Ignored, v1, views};
use stead_model::consul::{
    AgentService, CatalogNode, CheckUpdate, ExternalCheck, ExternalDeregistration,
    ExternalRegistration, HealthCheck, HealthStatus, ServiceAddress,
};
use stead_model::service::Weights;
use stead_model::{Nanos, duration};

use super::agent::own_node;
use super::call::Call;
use super::reply::{Failure, Reply};

const NOT_RUN: &str = "stead does not run this check; it keeps the status that was reported";

views! { "PascalCase"
    struct CatalogBody {
        id as "ID": String, node: String, address: String,
        tagged_addresses: BTreeMap<String, String>, node_meta: BTreeMap<String, String>,
        skip_node_update: bool, service: Option<ServiceBody>, check: Option<CheckBody>,
        checks: Vec<CheckBody>,
    }
    /// A service. The agent's routes call its name `Name`, and the catalog's `Service`.
    struct ServiceBody {
        id as "ID": String, name: String, service: String, kind: String, tags: Vec<String>,
        address: String, port: u16, tagged_addresses: BTreeMap<String, ServiceAddress>,
        meta: BTreeMap<String, String>, weights: Weights, enable_tag_override: bool,
        connect: Value, check: Option<CheckBody>, checks: Vec<CheckBody>,
    }
    #[derive(PartialEq)]
    struct CheckBody {
        id as "ID": String, check_id as "CheckID": String, name: String,
        service_id as "ServiceID": String, status: String, notes: String, output: String,
        /// Only whether it is set matters: it marks a check that Consul would run.
        interval: Value,
        ttl as "TTL": Value, deregister_critical_service_after: Value,
    }
}

impl ServiceBody {
    /// Returns the service and its checks.
    fn split(self) -> Result<(AgentService, Vec<CheckBody>), Failure> {
        let is_set = |value: &Value| !matches!(value, Value::Null | Value::Bool(false));
        let has_mesh = self.connect.as_object().is_some_and(|it| it.values().any(is_set));
        if !self.kind.is_empty() || has_mesh {
            return Err(Failure::unsupported("only jobs can join the service mesh"));
        }
        let name = if self.service.is_empty() { self.name } else { self.service };
        let service = AgentService {
            id: if self.id.is_empty() { name.clone() } else { self.id },
            service: name,
            tags: self.tags,
            address: self.address,
            tagged_addresses: self.tagged_addresses,
            meta: self.meta,
            port: self.port,
            weights: self.weights,
            enable_tag_override: self.enable_tag_override,
            ..AgentService::default()
        };
        let checks = self.check.into_iter().chain(self.checks);
        Ok((service, checks.filter(|check| *check != CheckBody::default()).collect()))
    }
}

impl CheckBody {
    /// Converts the check. As in Consul, it is critical until a status is reported. A check that an
    /// agent would run never gets a result here, so it passes instead.
    fn convert(self) -> Result<ExternalCheck, Failure> {
        let ttl = parse_duration("TTL", &self.ttl)?;
        let is_probe = ttl == Nanos::ZERO && !self.interval.is_null();
        let status = match self.status.as_str() {
            "" if is_probe => HealthStatus::Passing,
            "" => HealthStatus::Critical,
            text => parse_status(text)?,
        };
        let id = [&self.check_id, &self.id, &self.name].into_iter().find(|id| !id.is_empty());
        let check = HealthCheck {
            check_id: id.cloned().unwrap_or_default(),
            name: self.name,
            status,
            notes: self.notes,
            output: if is_probe { NOT_RUN.to_owned() } else { self.output },
            service_id: self.service_id,
            kind: if ttl > Nanos::ZERO { "ttl" } else { "" }.to_owned(),
            ..HealthCheck::default()
        };
        let after = &self.deregister_critical_service_after;
        let deregister_after = parse_duration("DeregisterCriticalServiceAfter", after)?;
        Ok(ExternalCheck { check, ttl, deregister_after, ..ExternalCheck::default() })
    }
}

fn parse_status(text: &str) -> Result<HealthStatus, Failure> {
    let known = [HealthStatus::Passing, HealthStatus::Warning, HealthStatus::Critical];
    known.into_iter().find(|status| status.as_str() == text).ok_or_else(|| {
        Failure::bad_request("invalid check status: expected `passing`, `warning` or `critical`")
    })
}

/// Parses a duration such as `15s`, or a number of nanoseconds.
fn parse_duration(field: &str, value: &Value) -> Result<Nanos, Failure> {
    let parsed = match value.as_str() {
        Some("") => Some(Nanos::ZERO),
        Some(text) => duration::parse(text).ok(),
        None if value.is_null() => Some(Nanos::ZERO),
        None => value.as_i64().map(Nanos),
    };
    let invalid = || Failure::bad_request(format!("invalid {field}: expected a duration"));
    parsed.filter(|duration| *duration >= Nanos::ZERO).ok_or_else(invalid)
}

/// Decodes a body as Go does: keys are case-insensitive, and `null` is the zero value.
pub(super) async fn decode<T: DeserializeOwned>(call: &Call<'_>, body: Body) -> Result<T, Failure> {
    stead_api::decode::from_slice(&call.api.limits.receive(body).await?)
        .map_err(|error| Failure::bad_request(format!("Request decode failed: {error}")))
}

async fn submit(call: &Call<'_>, change: stead_api_client::Call<Ignored>) -> Reply {
    call.send(Method::PUT, &change.path, change.payload().into()).await?;
    Ok(StatusCode::OK.into_response())
}

/// `PUT /v1/catalog/register`.
pub(super) async fn in_catalog(call: &Call<'_>, body: Body) -> Reply {
    let body: CatalogBody = decode(call, body).await?;
    let checks = body.check.into_iter().chain(body.checks);
    let registration = ExternalRegistration {
        node: CatalogNode {
            id: body.id,
            node: body.node,
            address: body.address,
            tagged_addresses: body.tagged_addresses,
            meta: body.node_meta,
            ..CatalogNode::default()
        },
        skip_node_update: body.skip_node_update,
        service: body.service.map(ServiceBody::split).transpose()?.map(|(service, _)| service),
        checks: checks.map(CheckBody::convert).collect::<Result<_, _>>()?,
        replace_checks: false,
    };
    submit(call, v1::register_external().body(&registration)).await?;
    call.json(&true)
}

/// `PUT /v1/catalog/deregister`.
pub(super) async fn leave_catalog(call: &Call<'_>, body: Body) -> Reply {
    deregister(call, decode(call, body).await?).await?;
    call.json(&true)
}

/// `PUT /v1/agent/service/register`. The checks get the IDs and names that Consul gives them.
pub(super) async fn service(call: &Call<'_>, body: Body) -> Reply {
    let (service, mut checks) = decode::<ServiceBody>(call, body).await?.split()?;
    let is_numbered = checks.len() > 1;
    for (number, check) in (1..).zip(&mut checks) {
        check.service_id.clone_from(&service.id);
        if check.check_id.is_empty() {
            let suffix = if is_numbered { format!(":{number}") } else { String::new() };
            check.check_id = format!("service:{}{suffix}", service.id);
        }
        if check.name.is_empty() {
            check.name = format!("Service '{}' check", service.service);
        }
    }
    with_agent(call, Some(service), checks).await
}

/// `PUT /v1/agent/check/register`.
pub(super) async fn check(call: &Call<'_>, body: Body) -> Reply {
    with_agent(call, None, vec![decode(call, body).await?]).await
}

async fn with_agent(
    call: &Call<'_>,
    service: Option<AgentService>,
    checks: Vec<CheckBody>,
) -> Reply {
    let checks = checks.into_iter().map(CheckBody::convert).collect::<Result<_, _>>()?;
    let replace_checks = call.flag("replace-existing-checks")?;
    let CatalogNode { node, address, .. } = own_node(call).await?.node;
    let node = CatalogNode { node, address, ..CatalogNode::default() };
    let registration =
        ExternalRegistration { node, skip_node_update: false, service, checks, replace_checks };
    submit(call, v1::register_external().body(&registration)).await
}

/// `PUT /v1/agent/{service,check}/deregister/<id>`. One of the IDs is empty.
pub(super) async fn remove(call: &Call<'_>, service_id: &str, check_id: &str) -> Reply {
    let target = ExternalDeregistration {
        node: call.api.agent.name.clone(),
        service_id: service_id.to_owned(),
        check_id: check_id.to_owned(),
    };
    deregister(call, target).await
}

/// As in Consul, removing what is not registered succeeds.
async fn deregister(call: &Call<'_>, target: ExternalDeregistration) -> Reply {
    if target.node.is_empty() {
        return Err(Failure::bad_request("Must provide node"));
    }
    if target.service_id.starts_with("_nomad-task-") {
        return Err(Failure::unsupported(
            "this service belongs to a task; hint: use `stead service delete`",
        ));
    }
    match submit(call, v1::deregister_external().body(&target)).await {
        Err(failure) if failure.status == StatusCode::NOT_FOUND && !failure.text.is_empty() => {
            Ok(StatusCode::OK.into_response())
        }
        result => result,
    }
}

/// `PUT /v1/agent/check/update/<id>`.
pub(super) async fn update_check(call: &Call<'_>, id: &str, body: Body) -> Reply {
    let CheckBody { status, output, .. } = decode(call, body).await?;
    report(call, id, parse_status(&status)?, output).await
}

/// `PUT /v1/agent/check/{pass,warn,fail}/<id>`.
pub(super) async fn mark_check(call: &Call<'_>, id: &str, verb: &str) -> Reply {
    let status = match verb {
        "pass" => HealthStatus::Passing,
        "warn" => HealthStatus::Warning,
        _ => HealthStatus::Critical,
    };
    report(call, id, status, call.text("note").unwrap_or_default().to_owned()).await
}

async fn report(call: &Call<'_>, id: &str, status: HealthStatus, output: String) -> Reply {
    let node = call.api.agent.name.clone();
    let update = CheckUpdate { node, check_id: id.to_owned(), status, output };
    submit(call, v1::update_external_check().body(&update)).await
}
