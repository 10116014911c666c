//! Serves `GET /v1/scaling/status`. The policies are also listed while the autoscaler is disabled,
//! so that they can be checked first.

use stead_feature::Store;
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::{Level, Permission};
use stead_sys::sort::Order as _;
use stead_view::{AutoscalerPolicy, AutoscalerServer, AutoscalerStatus};

use super::history;
use super::worker::INTERRUPTED;
use crate::feature::Autoscaler;
use crate::feature::policies::{Key, Policies};
use crate::policy::Policy;
use crate::target::Target;

pub(crate) async fn read(
    autoscaler: &Autoscaler,
    request: FeatureRequest<'_>,
) -> NodeApiResult<AutoscalerStatus> {
    let (store, settings) = (autoscaler.cx.store()?, &autoscaler.settings);
    let files = autoscaler.files.load().await;
    let Policies { valid, invalid: mut policies, mut errors } =
        Policies::collect(&store.0.state(), &files, settings);
    for (key, policy) in &valid {
        policies.push(describe(autoscaler, &store, key, policy)?);
    }
    add_servers(&mut policies, autoscaler.nodes.servers(&store));
    let may_read_nodes = request.allows(Permission::Node(Level::Read));
    policies.retain(|policy| match policy.namespace.as_str() {
        "" => may_read_nodes,
        namespace => request.includes_namespace(namespace),
    });
    policies.order_by(|a, b| (&a.name, &a.namespace).cmp(&(&b.name, &b.namespace)));
    errors.retain(|_| may_read_nodes);
    Ok(AutoscalerStatus { enabled: settings.enabled, policies, errors })
}

fn describe(
    autoscaler: &Autoscaler,
    store: &Store,
    key: &Key,
    policy: &Policy,
) -> NodeApiResult<AutoscalerPolicy> {
    let mut history = history::read(store, key)?;
    let report = autoscaler.reports().get(key).cloned();
    let mut shown = report.unwrap_or_else(|| {
        let (status, explanation) = if autoscaler.settings.enabled {
            (AutoscalerPolicy::WAITING, "the policy has not been evaluated yet")
        } else {
            (AutoscalerPolicy::INACTIVE, "the autoscaler is disabled")
        };
        let (status, explanation) = (status.to_owned(), explanation.to_owned());
        AutoscalerPolicy { status, explanation, ..AutoscalerPolicy::default() }
    });
    let is_running = shown.status == AutoscalerPolicy::SCALING;
    if is_running && history.first().is_some_and(|event| event.error == INTERRUPTED) {
        history.remove(0);
    }
    if let Target::Group(target) = &policy.target {
        shown.namespace = target.job.namespace.to_string();
        shown.job_id = target.job.id.to_string();
        shown.group.clone_from(&target.group);
    }
    Ok(AutoscalerPolicy {
        name: policy.name.clone(),
        file: policy.file.clone(),
        min: policy.min,
        max: policy.max,
        warnings: policy.warnings.clone(),
        history,
        ..shown
    })
}

/// Adds each server to its policy, or to an entry for the policy that no longer exists.
fn add_servers(policies: &mut Vec<AutoscalerPolicy>, servers: Vec<(String, AutoscalerServer)>) {
    for (name, server) in servers {
        match policies.iter_mut().find(|it| it.name == name && it.namespace.is_empty()) {
            Some(policy) => policy.servers.push(server),
            None => policies.push(AutoscalerPolicy {
                name,
                status: AutoscalerPolicy::INACTIVE.to_owned(),
                explanation: "the policy was removed or is invalid; its servers are kept"
                    .to_owned(),
                servers: vec![server],
                ..AutoscalerPolicy::default()
            }),
        }
    }
}
