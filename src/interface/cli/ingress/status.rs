//! `ingress status`: the routes, their backends and certificates, and the nodes' proxies.

use stead_api_client::v1;
use stead_view::access::AccessReport;
use stead_view::{IngressCertificate, IngressNode, IngressReport, IngressRoute, IngressStatus};

use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::format;
use crate::output::{pairs, row, table};
use crate::output_format::OutputFormat;

const DISABLED: &str = "The ingress is disabled; hint: set `ingress { enabled = true }` in the \
                        agent's configuration";
const NO_ROUTES: &str = "No routes found; hint: add a tag such as `ingress=app.example.com` to a \
                         service";

/// Show the routes of the ingress, and the reasons why any is not served
///
/// With a name, shows the backends and certificates of the matching routes. Lists the routes of all
/// namespaces, unless -namespace is given.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Name of a route, host, job or service
    #[arg(value_name = "name")]
    name: Option<String>,
    #[command(flatten)]
    format: OutputFormat,
    /// Show full IDs
    #[arg(long)]
    verbose: bool,
}

pub(super) async fn run(args: Args, connection: &Connection) -> Outcome {
    let namespace = connection.namespace();
    let mut query = vec![("namespace", namespace.as_deref().unwrap_or("*"))];
    query.extend(args.name.as_deref().map(|name| ("name", name)));
    let context = "Error querying the ingress";
    let status = connection.client().call(v1::ingress().query(&query).json(), context).await?;
    let found: IngressStatus = crate::request::decode(status.clone())?;
    if let Some(name) = &args.name
        && found.enabled
        && found.routes.is_empty()
        && found.problems.is_empty()
    {
        return Err(Failure::new(format!("No route, host, job or service named {name:?} found")));
    }
    args.format.print(status, |AccessReport { report, settings_source, .. }| {
        let status = &report.status;
        if !status.enabled {
            return DISABLED.to_owned();
        }
        let mut sections = if args.name.is_some() {
            status.routes.iter().map(|route| details(&report, route, args.verbose)).collect()
        } else {
            vec![routes_table(&status.routes)]
        };
        let routes = if args.name.is_some() { &[] } else { status.routes.as_slice() };
        sections.push(problems(routes, status));
        sections.push(nodes_table(&status.nodes));
        if status.nodes.len() > 1 && !settings_source.is_empty() {
            sections
                .push(format!("The other hosts get the `ingress` settings of {settings_source}, unless their files have them."));
        }
        sections.retain(|section| !section.is_empty());
        sections.join("\n\n")
    })
}

fn routes_table(routes: &[IngressRoute]) -> String {
    if routes.is_empty() {
        return NO_ROUTES.to_owned();
    }
    let mut rows = vec![row(["Route", "Address", "Job", "Backends", "Certificate", "Status"])];
    for route in routes {
        let certificate = route.worst_certificate().map_or("", |it| it.status.as_str());
        rows.push(row([
            &route.name,
            &route.address(),
            &format::or_none(&route.job_id),
            &route.backend_summary(),
            &format::or_none(certificate),
            &route.status,
        ]));
    }
    table(&rows)
}

fn with_hint(text: &str, hint: &str) -> String {
    if hint.is_empty() { text.to_owned() } else { format!("{text}; hint: {hint}") }
}

/// Lists the faults of `routes`, and those that belong to no route.
fn problems(routes: &[IngressRoute], status: &IngressStatus) -> String {
    let mut lines = Vec::new();
    for route in routes {
        let explanation = (!route.is_ready()).then(|| with_hint(&route.explanation, &route.hint));
        let texts = explanation.iter().chain(&route.warnings);
        lines.extend(texts.map(|text| format!("{}: {text}", route.name)));
    }
    lines.extend(status.problems.iter().map(|problem| {
        if problem.job_id.is_empty() {
            return problem.message.clone();
        }
        format!("service {:?} of job {:?}: {}", problem.service, problem.job_id, problem.message)
    }));
    if lines.is_empty() { String::new() } else { format!("Problems\n{}", lines.join("\n")) }
}

fn nodes_table(nodes: &[IngressNode]) -> String {
    if nodes.is_empty() {
        return String::new();
    }
    let mut rows = vec![row(["Node", "Entry Point", "Address", "Status"])];
    for node in nodes {
        if node.entry_points.is_empty() {
            let status = if node.explanation.is_empty() { &node.status } else { &node.explanation };
            rows.push(row([&node.node_name, "<none>", "<none>", status]));
        }
        for entry in &node.entry_points {
            let status = if entry.listening { "listening" } else { &entry.explanation };
            rows.push(row([&node.node_name, &entry.name, &entry.address, status]));
        }
    }
    format!("Nodes\n{}", table(&rows))
}

fn details(report: &IngressReport, route: &IngressRoute, verbose: bool) -> String {
    let reach = report.reach(route);
    let clients = if route.private || !report.restrictions_of(route).is_empty() {
        reach.as_str()
    } else {
        "any"
    };
    let mut fields = vec![
        ("Route", route.name.clone()),
        ("Status", route.status.clone()),
        ("Explanation", route.explanation.clone()),
        ("Hint", route.hint.clone()),
        ("URLs", route.urls.join(", ")),
        ("Rule", route.rule.clone()),
        ("Protocol", route.protocol.clone()),
        ("Entry Points", route.entry_points.join(", ")),
        ("Clients", clients.to_owned()),
        ("Middlewares", route.middlewares.join(", ")),
        ("Namespace", route.namespace.clone()),
        ("Job", route.job_id.clone()),
        ("Service", route.service.clone()),
        ("Requests", format!("{} ({} with status 5xx)", route.requests, route.server_errors)),
        ("Open", route.open.to_string()),
    ];
    fields.retain(|(_, value)| !value.is_empty());
    let mut sections = vec![pairs(&fields)];
    if !route.backends.is_empty() {
        let mut rows = vec![row(["Alloc ID", "Node", "Address", "Status"])];
        for backend in &route.backends {
            let health = if backend.healthy { "healthy" } else { "no traffic" };
            let status = match backend.note.as_str() {
                "" => health.to_owned(),
                note => format!("{health}: {note}"),
            };
            let id = format::id(&backend.alloc_id, verbose);
            rows.push(row([&id, &backend.node_name, &backend.address, &status]));
        }
        sections.push(format!("Backends\n{}", table(&rows)));
    }
    if !route.certificates.is_empty() {
        sections.push(format!("Certificates\n{}", certificates_table(&route.certificates)));
    }
    if !route.warnings.is_empty() {
        sections.push(format!("Warnings\n{}", route.warnings.join("\n")));
    }
    sections.join("\n\n")
}

fn certificates_table(certificates: &[IngressCertificate]) -> String {
    let time = |seconds: i64| format::time(seconds.saturating_mul(1_000_000_000));
    let mut rows = vec![row(["Name", "Status", "Issuer", "Expires", "Next Order"])];
    for certificate in certificates {
        let next =
            if certificate.retry_at > 0 { certificate.retry_at } else { certificate.renew_at };
        rows.push(row([
            &certificate.name,
            &certificate.status,
            &format::or_none(&certificate.issuer),
            &time(certificate.not_after),
            &time(next),
        ]));
    }
    table(&rows)
}
