//! The end of the output of `up`: the published ports and the URLs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_api_client::v1;
use stead_compose::convert::{Access, PublishedPort};
use stead_compose::deploy::{Change, Plan};
use stead_model::DesiredStatus;
use stead_model::exposure::Reach;
use stead_model::user_namespace::Status;
use stead_view::{Allocation, IngressRoute, IngressStatus, Node};
use tokio::time::Instant;

use crate::client::Client;
use crate::exit::{Failure, Outcome};
use crate::output::{self, row, table};
use crate::resolve::JobRef;

stead_api_client::views! { "PascalCase"
    struct NodeIngress { protection: Protection }
    struct Protection { ports: Option<BTreeSet<u16>> }
}

/// Time for the certificates and the proxy. An order that takes longer continues in the background.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(45);
/// Time for a healthy instance to appear in the catalog.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The status includes the proxies' own reports, so it has no blocking query.
const ROUTE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Prints the summary. Returns 1 if a route needs a fix. Only new parts get a hint.
pub(super) async fn print(
    client: &Client,
    job: &JobRef,
    plan: &Plan,
    adds_domain: bool,
) -> Outcome {
    let is_first = plan.changes.values().all(|it| *it == Change::Create);
    let status = settled_routes(client, job).await;
    output::line(format!("App \"{}\" is up", job.id));
    print_host_users(client, job, plan).await;
    print_ports(client, job, plan).await;
    let routes = status.as_ref().map(|status| status.routes.as_slice()).unwrap_or_default();
    let mut is_broken = false;
    let has_problems = status.as_ref().is_some_and(|status| !status.problems.is_empty());
    for problem in status.iter().flat_map(|status| &status.problems) {
        output::note(format!("warning: service \"{}\": {}", problem.service, problem.message));
    }
    let ready = routes.iter().filter(|route| route.is_ready());
    for warning in ready.flat_map(|route| &route.warnings).collect::<BTreeSet<_>>() {
        output::note(format!("warning: {warning}"));
    }
    for route in routes.iter().filter(|route| !route.is_ready()) {
        is_broken |= route.status == IngressRoute::FAILED;
        let is_retried = route.status != IngressRoute::FAILED
            || route.certificates.iter().any(|certificate| certificate.retry_at > 0);
        let yet = if is_retried { " yet" } else { "" };
        output::note(format!("\n{} is not served{yet}: {}", route.address(), route.explanation));
        if !route.hint.is_empty() {
            output::note(format!("hint: {}", route.hint));
        }
        if is_retried {
            output::note("hint: stead keeps trying; `stead ingress status` shows the progress");
        }
    }
    let mut certificates = routes.iter().flat_map(|route| &route.certificates);
    if (is_first || adds_domain) && certificates.any(|it| it.source == "local") {
        output::note(
            "hint: a name that is not public has a certificate from the local CA; browsers need \
             its root, which `stead ingress ca` prints",
        );
    }
    let urls = match &status {
        Some(status) => working_urls(status),
        None => plan.conversion.urls.iter().map(|(_, url)| url.as_str()).collect(),
    };
    if !urls.is_empty() {
        output::line(format!("\n{}", urls.join("\n")));
    } else if plan.options.domains.is_empty() && routes.is_empty() && !has_problems {
        if is_first {
            output::note("hint: `stead compose up -domain SERVICE=HOST` serves a service on HTTPS");
        }
    } else if status.is_some_and(|status| !status.enabled) {
        output::note("The domains are not served, because the agent's ingress is off");
        output::note("hint: set `ingress { enabled = true }` in the agent's configuration");
        is_broken = true;
    }
    Ok(u8::from(is_broken))
}

/// Names the services whose user namespace the node has left out, such as for a file system.
async fn print_host_users(client: &Client, job: &JobRef, plan: &Plan) {
    let allocs = client.find(job.at(v1::job_tasks)).await.unwrap_or_default();
    let mut services: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    let current = allocs.iter().filter(|alloc| alloc.desired_status == DesiredStatus::Run);
    for (name, state) in current.flat_map(|alloc| &alloc.task_states) {
        if let Some(Status::Unavailable { reason }) = Status::of(state)
            && plan.changes.get(name) != Some(&Change::Unchanged)
        {
            services.entry(reason).or_default().insert(name.as_str());
        }
    }
    for (reason, names) in services {
        let names = Vec::from_iter(names).join("`, `");
        output::note(format!("`{names}` started without a user namespace: {reason}"));
    }
}

/// Prints the URLs of a job once its routes have settled. Fails if a route needs a fix.
pub(crate) async fn check_routes(client: &Client, job: &JobRef) -> Result<(), Failure> {
    let status = settled_routes(client, job).await.unwrap_or_default();
    for route in status.routes.iter().filter(|route| !route.is_ready()) {
        let text = format!("{} is not served: {}", route.address(), route.explanation);
        if route.status == IngressRoute::FAILED {
            let hint = Some(route.hint.clone()).filter(|hint| !hint.is_empty());
            return Err(Failure { hint, ..Failure::new(text) });
        }
        output::note(format!("warning: {text}"));
    }
    working_urls(&status).into_iter().for_each(output::line);
    Ok(())
}

/// Returns the URLs of the routes that have not failed, without duplicates.
fn working_urls(status: &IngressStatus) -> Vec<&str> {
    let routes = status.routes.iter().filter(|route| route.status != IngressRoute::FAILED);
    let mut seen = BTreeSet::new();
    routes
        .flat_map(|route| &route.urls)
        .map(String::as_str)
        .filter(|url| seen.insert(*url))
        .collect()
}

/// Reads the job's routes. Returns `None` if they cannot be read.
pub(super) async fn routes(client: &Client, job: &JobRef) -> Option<IngressStatus> {
    client.find(v1::ingress().namespace(&job.namespace).with("job", &job.id).read_as()).await
}

async fn settled_routes(client: &Client, job: &JobRef) -> Option<IngressStatus> {
    let (start, mut is_announced) = (Instant::now(), false);
    let is_awaited = |route: &&IngressRoute| match route.status.as_str() {
        IngressRoute::PENDING => start.elapsed() < ROUTE_TIMEOUT,
        IngressRoute::UNAVAILABLE => start.elapsed() < BACKEND_TIMEOUT,
        _ => false,
    };
    loop {
        let status = routes(client, job).await?;
        let Some(route) = status.routes.iter().find(is_awaited) else {
            return Some(status);
        };
        if !std::mem::replace(&mut is_announced, true) {
            output::line(format!("Waiting for {}: {}", route.address(), route.explanation));
        }
        tokio::time::sleep(ROUTE_POLL_INTERVAL).await;
    }
}

async fn print_ports(client: &Client, job: &JobRef, plan: &Plan) {
    let is_deployed = |port: &&PublishedPort| plan.changes.contains_key(&port.service);
    let ports: Vec<&PublishedPort> = plan.conversion.ports.iter().filter(is_deployed).collect();
    if ports.is_empty() {
        return;
    }
    let allocs =
        client.find(job.at(v1::job_allocs).with("resources", "true")).await.unwrap_or_default();
    let node: Option<Node> = match &plan.options.node {
        Some(id) => client.find(v1::node(id)).await,
        None => None,
    };
    let closed = match allocs.iter().find(|it| it.is_active()) {
        Some(alloc) if ports.iter().any(|it| it.is_for_route) => closed_ports(client, alloc).await,
        _ => None,
    };
    let (mut rows, mut private) = (vec![row(["Service", "Port", "Reachable From"])], None);
    for port in ports {
        let (reach, is_private) = reach(port, node.as_ref());
        let only = stead_model::port_binding::Binding::of(&port.label).unwrap_or_default();
        if is_private
            && !port.is_for_route
            && plan.changes.get(&port.service) == Some(&Change::Create)
        {
            let number = port.host.or_else(|| Some(only.range?.0)).unwrap_or(port.target);
            private.get_or_insert_with(|| (port.service.clone(), number));
        }
        let numbers =
            port.host.map_or_else(|| assigned(port, &allocs), |number| number.to_string());
        let is_in = |closed: &BTreeSet<u16>| {
            numbers.split(',').all(|it| it.parse().is_ok_and(|it| closed.contains(&it)))
        };
        let reach = match &closed {
            _ if !port.is_for_route => reach,
            Some(closed) if is_in(closed) => "this host and the cluster's nodes".to_owned(),
            Some(_) => reach,
            None => format!("{reach}, unless `protect_ports` closes it"),
        };
        let at = only.address.map(|address| format!(" on {address}")).unwrap_or_default();
        let text =
            format!("{numbers}->{}{}{at}", port.target, if only.is_udp { "/udp" } else { "" });
        rows.push(vec![port.service.clone(), text, reach]);
    }
    output::line(format!("\n{}", table(&rows)));
    if let Some((service, number)) = private {
        output::note(format!(
            "hint: published ports are private; `stead compose up -public {service}:{number}` \
             opens one to the internet"
        ));
    }
}

/// Returns the ports that the filter of an allocation's node closes. Needs a management token.
async fn closed_ports(client: &Client, alloc: &Allocation) -> Option<BTreeSet<u16>> {
    let call = v1::node_ingress().with("node_id", &alloc.node_id).read_as::<NodeIngress>();
    client.find(call).await?.protection.ports
}

/// Describes who reaches a port, and returns whether `-public` would add the internet. The node's
/// settings can differ from the defaults that the conversion assumes.
fn reach(port: &PublishedPort, node: Option<&Node>) -> (String, bool) {
    let is_default = port.access == Access::Private
        || (port.access == Access::Public && matches!(port.host, Some(80 | 443)));
    match node.filter(|_| is_default) {
        Some(node) => {
            let reach = node.exposure().reach("", port.host, true);
            (reach.to_string(), matches!(reach, Reach::Private | Reach::Cluster))
        }
        None => (port.access.describe().to_owned(), port.access == Access::Private),
    }
}

/// Returns the host ports that the scheduler has assigned to the instances.
fn assigned(port: &PublishedPort, allocs: &[Allocation]) -> String {
    let own =
        allocs.iter().filter(|it| it.is_active() && it.task_states.contains_key(&port.service));
    let ports = own.flat_map(|alloc| &alloc.allocated_resources.shared.ports);
    let numbers = ports.filter(|it| it.label == port.label).map(|it| it.value.to_string());
    numbers.collect::<Vec<_>>().join(",")
}
