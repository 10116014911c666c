//! The list of the agent's features, and the part of the configuration that each one gets.
//!
//! `routes.txt` is the golden file of all HTTP routes with their permissions.

use std::sync::Arc;

use stead_account::audit::Audit;
use stead_account::feature::Accounts;
use stead_alert::feature::Alerts;
use stead_apps::feature::Apps;
use stead_autoscaler::feature::Autoscaler;
use stead_backup::feature::Backups;
use stead_client::ClientEndpoint;
use stead_config::Config;
use stead_connect::feature::Connect;
use stead_feature::{AgentConfig, Context, Features};
use stead_http::Forwarder;
use stead_ingress::feature::{Ingress, Logins};
use stead_mesh::feature::Mesh;
use stead_moves::feature::Moves;
use stead_operation::feature::Engine;
use stead_preflight::feature::StartCheck;
use stead_preflight::feature::canaries::StrictCanaries;
use stead_server::Server;
use stead_sys::tasks::TaskSet;
use stead_update::feature::Updates;

use super::joining::Joining;
use super::node_removal::NodeRemoval;
use super::recovery::AgentRecovery;
use super::region_name::RegionRenaming;
use super::reload::Reloader;
use super::safe_defaults;

/// All features, and those that the client, the web UI and Consul's API call.
type Assembled = (Arc<Features>, Arc<Ingress>, Arc<Accounts>, Arc<Connect>);

/// Creates the features.
pub(super) fn assemble(cx: &Arc<Context>, config: &Config, reloader: &Arc<Reloader>) -> Assembled {
    let logins = Logins::new(config.ui.enabled.then(|| config.http_url()), config.acl.is_some());
    let mut all = Features::default();
    all.add(Audit::new(cx));
    all.add(Autoscaler::new(cx, &config.autoscaler));
    let alerts = all.add(Alerts::new(cx).with_ui(config.ui.enabled.then(|| config.http_url())));
    let ingress = Ingress::new(cx, reloader.ingress.subscribe(), logins, &alerts);
    let ingress = all.add(ingress.protecting_ports(safe_defaults::includes_data_rules(config)));
    all.add(Apps::new(cx));
    let connect = all.add(Connect::new(cx));
    all.add(Mesh::new(cx, mesh_config(config)));
    let engine = all.add(Engine::new(cx, &alerts));
    let projects = all.add(stead_project::Projects::new(cx));
    let recovery = Arc::new(AgentRecovery(config.clone()));
    let backups = all.add(Backups::new(cx, &alerts, &engine, &projects, recovery));
    let updates = all.add(Updates::new(cx, &alerts, &backups));
    all.add(stead_change::Changes::new(cx, &backups, &projects));
    all.add(Moves::new(cx, &backups, &updates));
    all.add(stead_git::feature::Git::new(cx, &alerts, &engine));
    all.add(stead_reach::feature::Reach::new(cx, config.acl.is_some()).with_ingress(&ingress));
    all.add(NodeRemoval(Arc::clone(cx)));
    let limits = config.server.as_ref().map(|role| role.job_limits).unwrap_or_default();
    all.add(StartCheck(Arc::clone(cx), limits));
    all.add(RegionRenaming(Arc::clone(cx)));
    all.add(Joining::new(cx, config, reloader));
    if safe_defaults::includes_data_rules(config) {
        all.add(StrictCanaries::new(cx));
    }
    let accounts = all.add(Accounts::new(cx));
    (Arc::new(all), ingress, accounts, connect)
}

pub(super) fn context(
    config: &Config,
    server: Option<Server>,
    node: Option<ClientEndpoint>,
    others: Option<Arc<dyn Forwarder>>,
    tasks: &TaskSet,
) -> Arc<Context> {
    if let Some(node) = node.as_ref().filter(|_| !safe_defaults::includes_data_rules(config)) {
        node.relax_bind_rules();
    }
    let mut agent = AgentConfig::default();
    agent.name.clone_from(&config.name);
    agent.region.clone_from(&config.region);
    agent.data_dir.clone_from(&config.data_dir);
    agent.client = config.client.as_ref().map(|role| role.node.clone());
    Context::new(agent, server, node, others, tasks)
}

pub(super) fn mesh_config(config: &Config) -> stead_mesh::feature::Config {
    let client = config.client.as_ref().map(|role| &role.node);
    let mut mesh = stead_mesh::feature::Config::default();
    mesh.mesh.clone_from(&config.mesh);
    mesh.data_dir.clone_from(&config.data_dir);
    mesh.is_on_by_default = config.safe_defaults && safe_defaults::includes_mesh(&config.data_dir);
    mesh.rpc_bind = config.tls.as_ref().map(|_| config.rpc_bind);
    mesh.rpc_advertise = config.server.as_ref().and_then(|_| config.rpc_advertise.parse().ok());
    mesh.servers = client.map(|client| client.ports.cluster_addresses.clone());
    mesh.bridge = client.and_then(|client| Some(client.network.as_ref()?.bridge.clone()));
    mesh
}

#[cfg(test)]
mod tests {
    use std::cell::LazyCell;
    use std::collections::BTreeMap;

    use stead_config::{HostFacts, Options};
    use stead_http::feature_api::{FeatureApi as _, route_matrix};
    use stead_sys::tasks::CancellationToken;

    use super::*;

    #[tokio::test]
    async fn routes_and_permissions_match_the_golden_file() {
        let host = HostFacts {
            hostname: "node".to_owned(),
            temporary: "/nonexistent".into(),
            environment: BTreeMap::new(),
            is_root: false,
            addresses: LazyCell::new(Vec::new),
            knows_servers: |_| false,
        };
        let options = Options { dev: true, ..Options::default() };
        let config = stead_config::resolve(&[], &options, &host).unwrap();
        let tasks = TaskSet::new("test", &CancellationToken::new());
        let cx = context(&config, None, None, None, &tasks);
        let (features, ..) = assemble(
            &cx,
            &config,
            &Reloader::new(
                &config,
                stead_routes::extensions::SettingsExtensions::default(),
                None,
                None,
                None,
            ),
        );
        let matrix = route_matrix(features.routes()).unwrap();
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/src/root/agent/routes.txt");
        stead_testkit::assert_golden(path.as_ref(), &matrix);
    }
}
