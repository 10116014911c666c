//! Names the domains that this version closes because of a Traefik router, before an upgrade.
//!
//! The agent may be of any release, so it only supplies its services. The ingress's own function
//! builds the routes from them.

use std::net::SocketAddr;

use anyhow::Context as _;
use stead_api_client::{v1, views};
use stead_config::Config;
use stead_config::admin_socket::SOCKET;
use stead_model::Job;
use stead_routes::extensions::ExtendedSettings;
use stead_routes::routes::{Claim, Instance, RouteInfo, Source};
use stead_view::IngressRoute;

use crate::agent::{MAX_RESPONSE_BYTES, TIMEOUT};
use crate::socket::{Socket, SocketError};

/// The ingress's function that reads the `service` blocks of a job.
pub type JobSources = fn(&Job) -> Vec<Source>;

views! { "PascalCase"
    struct JobStub { id: String, namespace: String, stop: bool, status: String }
}

/// Reports a warning for each such route, and returns their names. `config` is that of a server,
/// from the files in `dir`.
pub fn announce(config: &Config, dir: &str, of_job: JobSources, report: fn(String)) -> Vec<String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let found = runtime
        .map_err(anyhow::Error::from)
        .and_then(|it| it.block_on(Box::pin(find(config, dir, of_job))));
    let closed = found.unwrap_or_else(|error| {
        report(format!("warning: failed to check whether the upgrade closes a domain: {error:#}"));
        Vec::new()
    });
    for route in &closed {
        report(warning(route));
    }
    closed.into_iter().map(|route| route.name).collect()
}

fn warning(route: &RouteInfo) -> String {
    let RouteInfo { hosts, rule, job, error, .. } = route;
    let address = if hosts.is_empty() { rule.clone() } else { hosts.join(", ") };
    let reason = error.as_deref().unwrap_or_default();
    format!("warning: the upgrade closes {address} of {job:?} until you fix it: {reason}")
}

async fn find(config: &Config, dir: &str, of_job: JobSources) -> anyhow::Result<Vec<RouteInfo>> {
    let agent = Socket::new(config.data_dir.join(SOCKET), MAX_RESPONSE_BYTES, TIMEOUT);
    let mut served = match v1::ingress().namespace("*").send(&agent).await {
        // The agent is stopped, denies this user, or predates the ingress.
        Err(SocketError::Connect(_) | SocketError::Status(..=499 | 501, _)) => Vec::new(),
        result => result?.status.routes,
    };
    // A route that has failed only for its certificate or its port keeps its URLs.
    served.retain(|it| it.status != IngressRoute::FAILED || !it.urls.is_empty());
    if served.is_empty() {
        return Ok(Vec::new());
    }
    let settings = stead_config::route_settings(&stead_config::read::read(&[dir.into()])?)?;
    Ok(closed(&settings, &sources(&agent, of_job).await?, &served))
}

/// Returns the `service` blocks of the jobs that have not stopped, and the registered instances.
async fn sources(agent: &Socket, of_job: JobSources) -> anyhow::Result<Vec<Source>> {
    let mut sources = Vec::new();
    let mut stubs: Vec<JobStub> = v1::jobs().namespace("*").read_as().send(agent).await?;
    stubs.retain(|it| !it.stop && it.status != "dead");
    for stub in stubs {
        let json = v1::job(&stub.id).namespace(&stub.namespace).json().send(agent).await?;
        let decoded = stead_api::job::Job::decode(json);
        let (job, _) = decoded.with_context(|| format!("failed to decode job {:?}", stub.id))?;
        // The priority is not used.
        let job = job.canonical(50);
        if !job.is_parent() {
            sources.extend(of_job(&job));
        }
    }
    for it in v1::service_instances().namespace("*").send(agent).await? {
        let Ok(ip) = it.address.parse() else { continue };
        let address = SocketAddr::new(ip, it.port);
        sources.push(Source {
            namespace: it.namespace,
            job: it.job_id,
            name: it.service_name,
            tags: it.tags,
            instance: Some(Instance { address, alloc: it.alloc_id, healthy: true }),
            ..Source::default()
        });
    }
    Ok(sources)
}

/// Returns those of the `served` routes that fail in this version only because of Traefik's tags
/// beside them. Any other failure may be a fault of this version, and must undo the upgrade.
fn closed(
    settings: &ExtendedSettings,
    sources: &[Source],
    served: &[IngressRoute],
) -> Vec<RouteInfo> {
    let mut claims = Vec::new();
    for route in served.iter().filter(|it| !it.namespace.is_empty()) {
        claims.extend(route.hosts.iter().map(|host| Claim {
            host: host.clone(),
            namespace: route.namespace.clone(),
            job: route.job_id.clone(),
        }));
    }
    let build =
        |sources: &[Source]| stead_routes::extended_routes(settings, sources, &claims).base.info;
    let mut plain = sources.to_vec();
    for source in &mut plain {
        source.tags.retain(|it| !it.to_ascii_lowercase().starts_with("traefik."));
    }
    let (mut routes, alone) = (build(sources), build(&plain));
    routes.retain(|new| alone.iter().any(|it| it.name == new.name && it.error.is_none()));
    routes.retain(|new| new.error.is_some() && served.iter().any(|old| old.name == new.name));
    routes
}
