//! Registers the agent's own services in a real Consul, and removes them when the agent stops.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use serde_json::{Value, json};
use stead_config::Config;
use stead_consul::client::agent::{CHECK_PREFIX, CheckDefinition, ServiceDefinition};
use stead_consul::{Client, Error};
use stead_model::consul::{Query, ServiceAddress};
use stead_sys::error::ErrorKind;
use stead_sys::tasks::{CancellationToken, TaskSet};

use super::build::rpc_address;

/// Minimum time between two comparisons with Consul's state.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum delay between attempts.
const MAX_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum time that the deregistration delays the agent's shutdown.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps the services registered until `stop` is cancelled. Does nothing without a real Consul.
pub(super) fn spawn(config: &Config, tasks: &TaskSet, stop: &CancellationToken) {
    let Some(connection) = &config.consul.connection else { return };
    if !config.consul.advertise.is_enabled {
        return;
    }
    let (client, services, stop) =
        (Client::new(connection.clone()), services(config), stop.clone());
    tasks.spawn("consul advertise", async move {
        // Cancel safe: every service is deregistered, whether or not it was registered.
        stop.run_until_cancelled(Box::pin(maintain(&client, &services))).await;
        let removals = services.iter().map(|service| client.deregister(&service.id));
        // The checks of a service that remains fail.
        drop(tokio::time::timeout(DEREGISTER_TIMEOUT, futures::future::join_all(removals)).await);
    });
}

#[expect(clippy::infinite_loop, reason = "the caller cancels it")]
async fn maintain(client: &Client, services: &[ServiceDefinition]) {
    let (mut after, mut failures) = (0, 0_u32);
    loop {
        let round = async {
            let state = client.agent_state().await?;
            for service in services {
                client.ensure_service(service, &state).await?;
            }
            // Returns when the node's services change, or Consul restarts.
            Ok::<_, Error>(client.read(&Query::Node(String::new()).into(), after).await?.0)
        };
        match round.await {
            Ok(index) => (after, failures) = (index, 0),
            Err(error) => {
                (after, failures) = (0, failures.saturating_add(1));
                // A restart of Consul fails one request.
                if failures == 2 || (failures == 1 && error.kind() == ErrorKind::Denied) {
                    let (problem, hint) = client.explain(&error);
                    tracing::warn!(problem, hint, "consul: failed to register the agent; retrying");
                }
            }
        }
        tokio::time::sleep((MIN_INTERVAL * (1 + failures / 5)).min(MAX_INTERVAL)).await;
    }
}

/// Returns the services of the agent's roles, with Nomad's names and tags.
fn services(config: &Config) -> Vec<ServiceDefinition> {
    let settings = &config.consul.advertise;
    let probed = |bind: Option<IpAddr>, port: u16, advertised: &str| match bind {
        Some(ip) if !settings.checks_use_advertise => {
            let ip = if ip.is_unspecified() { Ipv4Addr::LOCALHOST.into() } else { ip };
            SocketAddr::new(ip, port).to_string()
        }
        Some(_) | None => advertised.to_owned(),
    };
    let http = probed(config.http_bind.first().copied(), config.http_port, &config.http_advertise);
    let http_check = |role: &str| match &config.https {
        // Consul has no client certificate.
        Some(https) if https.clients.is_some() => json!({ "TCP": http }),
        Some(_) => {
            let url = format!("https://{http}/v1/agent/health?type={role}");
            json!({ "HTTP": url, "TLSSkipVerify": true })
        }
        None => json!({ "HTTP": format!("http://{http}/v1/agent/health?type={role}") }),
    };
    let mut services = Vec::new();
    if config.server.is_some() {
        let check = (settings.server_http_check_name.as_str(), http_check("server"));
        services.push(service(config, "server", "http", &config.http_advertise, check));
    }
    if let Some(bind) = rpc_address(config) {
        let address = probed(Some(bind), config.rpc_port, &config.rpc_advertise);
        let check = (settings.server_rpc_check_name.as_str(), json!({ "TCP": address }));
        services.push(service(config, "server", "rpc", &config.rpc_advertise, check));
    }
    if config.client.is_some() {
        let check = (settings.client_http_check_name.as_str(), http_check("client"));
        services.push(service(config, "client", "http", &config.http_advertise, check));
    }
    services
}

/// `check` is the name of the check, and its fields that describe the probe.
fn service(
    config: &Config,
    role: &str,
    tag: &str,
    address: &str,
    (check_name, probe): (&str, Value),
) -> ServiceDefinition {
    let settings = &config.consul.advertise;
    let name = if role == "server" {
        &settings.server_service_name
    } else {
        &settings.client_service_name
    };
    let (id, at) = (format!("{role}-{}-{tag}", config.name), ServiceAddress::parse(address));
    let common =
        [("Name", check_name), ("Interval", "10s"), ("Timeout", "5s"), ("Status", "passing")];
    let mut fields = BTreeMap::from(common.map(|(name, value)| (name.to_owned(), json!(value))));
    fields.extend(probe.as_object().cloned().into_iter().flatten());
    ServiceDefinition {
        id: format!("_nomad-{id}"),
        name: name.clone(),
        tags: std::iter::once(tag.to_owned()).chain(settings.tags.iter().cloned()).collect(),
        address: at.address,
        port: at.port,
        meta: BTreeMap::from([("external-source".to_owned(), "nomad".to_owned())]),
        checks: vec![CheckDefinition { id: format!("{CHECK_PREFIX}{id}"), fields }],
        ..ServiceDefinition::default()
    }
}
