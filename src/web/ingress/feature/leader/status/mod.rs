//! Serves `GET /v1/ingress/status`: builds the routes, queries the nodes, and filters the result by
//! the caller's permissions.

mod external;
mod route;

use stead_feature::{api_error, now};
use stead_http::feature_api::FeatureRequest;
use stead_http::node_api::NodeApiResult;
use stead_model::acl::{Level, Permission};
use stead_model::{AllocId, Job, JobKey, project, sleep};
use stead_routes::extensions::ExtendedSettings;
use stead_routes::front::WARNING_PREFIX;
use stead_routes::routes::{Problem, RouteInfo};
use stead_state::Table;
use stead_view::access::AccessReport;
use stead_view::{IngressEntryPoint, IngressNode, IngressProblem, IngressReport, IngressStatus};

use self::route::Facts;
pub(super) use self::route::restrictions;
use super::access::Survey;
use crate::feature::Ingress;
use crate::feature::feed::{self, Query};
use crate::feature::protection::{open_ports, restricted};
use crate::feature::report::NodeReport;

fn traefik_problems(settings: &ExtendedSettings, job: &Job) -> Vec<IngressProblem> {
    let problem = |message| IngressProblem {
        namespace: job.namespace.clone(),
        job_id: job.id.clone(),
        service: "traefik".to_owned(),
        message,
    };
    super::tag_warnings::lost_middlewares(settings, job).into_iter().map(problem).collect()
}

/// Returns the status. With `brief=true`, the nodes are not queried.
pub(crate) async fn read(
    ingress: &Ingress,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<AccessReport> {
    let report = report(ingress, request).await?;
    let (server, settings) = (ingress.server()?, ingress.widest_settings());
    let feed =
        feed::read(server, None, &Query::of(&settings)).map_err(|error| api_error(&error))?;
    let (state, routes) = (server.state(), feed.unwrap_or_default().routes(&settings));
    let survey =
        Survey { state: &state, settings: &settings, routes: &routes, has_acl: ingress.has_acl() };
    let name = request.param("job");
    let jobs = state.jobs().filter(|it| {
        request.includes_namespace(&it.namespace)
            && !it.is_stopped()
            && (name.is_empty() || name == it.id)
    });
    let mut access: Vec<_> = jobs.flat_map(|it| survey.of_running(it)).collect();
    let mut source = None;
    if name.is_empty() && request.allows(Permission::Node(Level::Read)) {
        let of_agent = routes.info.iter().filter(|it| is_of_agent(&it.namespace));
        access.extend(of_agent.flat_map(|it| survey.of_route(it)));
        source = ingress.settings_source();
    }
    Ok(AccessReport { report, access, settings_source: source.unwrap_or_default() })
}

/// The routes of the agent's configuration belong to no real namespace.
fn is_of_agent(namespace: &str) -> bool {
    ["", stead_routes::external::NAMESPACE].contains(&namespace)
}

/// Like [`read`], without the clients of each address.
pub(crate) async fn report(
    ingress: &Ingress,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<IngressReport> {
    let (server, settings) = (ingress.server()?, ingress.settings());
    let mut status = IngressStatus { enabled: settings.enabled, ..IngressStatus::default() };
    if !settings.enabled {
        return Ok(IngressReport::default());
    }
    let feed = feed::read(server, None, &Query::of(&settings));
    let feed = feed.map_err(|error| api_error(&error))?.unwrap_or_default();
    let routes = feed.routes(&settings);
    let may_read_nodes = request.allows(Permission::Node(Level::Read));
    let (job, name) = (request.param("job"), request.param("name"));
    let is_selected = |namespace: &str, own: &str| {
        let is_visible = if is_of_agent(namespace) {
            may_read_nodes
        } else {
            request.includes_namespace(namespace)
        };
        is_visible && (job.is_empty() || job == own)
    };
    let listed =
        |info: &&RouteInfo| is_selected(&info.namespace, &info.job) && has_name(info, name);
    let listed: Vec<&RouteInfo> = routes.info.iter().filter(listed).collect();
    let reports = if listed.is_empty() || request.param("brief") == "true" {
        None
    } else {
        // A route is ready only once the proxies have it.
        let index = server.state().tables_index(&[Table::Jobs, Table::Services, Table::Variables]);
        Some(ingress.reports(index).await)
    };
    let can_see =
        |namespace: Option<&str>| namespace.map_or(may_read_nodes, |it| request.can_see(it));
    let state = server.state();
    let is_sleeping =
        |id: &str| state.alloc(&AllocId::new(id)).is_some_and(|it| sleep::is_sleeping(it));
    let is_app = |namespace: &str, id: &str| {
        state.job(&JobKey::new(namespace, id)).is_some_and(|job| project::is_project(job))
    };
    let facts = Facts {
        is_app: &is_app,
        is_sleeping: &is_sleeping,
        settings: &settings,
        has_acl: ingress.has_acl(),
        feed: &feed,
        routes: &routes,
        stored: &feed.stored(),
        reports: reports.as_deref(),
        can_see: &can_see,
        now: now(),
    };
    status.routes = listed.iter().map(|info| facts.describe(info)).collect();
    let (all, nodes) =
        (restricted(&settings, &routes.http, &routes.tcp, &routes.extensions), reports.as_deref());
    open_ports::warn(&mut status.routes, &all, &feed, nodes.unwrap_or_default());
    let jobs = state.jobs().filter(|it| name.is_empty() && is_selected(&it.namespace, &it.id));
    status.problems.extend(jobs.flat_map(|it| traefik_problems(&settings, it)));
    let is_unlisted = |problem: &&Problem| {
        is_selected(&problem.namespace, &problem.job)
            && (name.is_empty() || name == problem.job || name == problem.service)
            && !listed.iter().any(|info| route::concerns(problem, info))
    };
    add_problems(&mut status, routes.problems.iter().filter(is_unlisted));
    let nodes = reports.iter().flatten().filter(|_| may_read_nodes);
    if job.is_empty() {
        status.problems.extend(nodes.clone().flat_map(front_warnings));
    }
    status.nodes = nodes.map(|report| describe_node(report, &can_see)).collect();
    let restrictions = listed.iter().map(|it| (it.name.clone(), restrictions(&routes, it)));
    Ok(IngressReport { status, restrictions: restrictions.collect() })
}

/// Adds the problems that the status does not have yet.
fn add_problems<'a>(status: &mut IngressStatus, problems: impl Iterator<Item = &'a Problem>) {
    for Problem { namespace, job: job_id, service, message, .. } in problems.cloned() {
        let problem = IngressProblem { namespace, job_id, service, message };
        if !status.problems.contains(&problem) {
            status.problems.push(problem);
        }
    }
}

/// Returns a node's warnings about the proxies in front of it. They belong to no service.
fn front_warnings(node: &NodeReport) -> Vec<IngressProblem> {
    let all = node.report.iter().flat_map(|report| &report.proxy.problems);
    let warnings = all.filter(|(key, _)| key.starts_with(WARNING_PREFIX));
    let messages = warnings.map(|(_, text)| format!("node {}, {text}", node.node.name));
    messages.map(|message| IngressProblem { message, ..IngressProblem::default() }).collect()
}

fn has_name(info: &RouteInfo, name: &str) -> bool {
    let short = info.name.split_once('/').map_or(info.name.as_str(), |(_, short)| short);
    ["", info.name.as_str(), short, info.job.as_str(), info.service.as_str()].contains(&name)
        || info.hosts.iter().any(|host| host.eq_ignore_ascii_case(name))
}

fn describe_node(report: &NodeReport, can_see: &dyn Fn(Option<&str>) -> bool) -> IngressNode {
    let listeners = report.report.as_ref().map(|it| it.listeners.as_slice()).unwrap_or_default();
    let error = report.report.as_ref().ok().and_then(|it| it.error.clone());
    let entry_points = listeners.iter().map(|listener| {
        let problem = listener.problem(can_see).or_else(|| error.clone());
        IngressEntryPoint {
            name: listener.name.clone(),
            address: format!("{}{}", listener.address, listener.suffix()),
            listening: problem.is_none(),
            explanation: problem.unwrap_or_default(),
        }
    });
    let entry_points: Vec<IngressEntryPoint> = entry_points.collect();
    let (status, explanation) = match (&report.report, error) {
        (Err(reason), _) => ("unknown", reason.clone()),
        (Ok(report), _) if !report.enabled => ("disabled", String::new()),
        (Ok(_), Some(error)) => ("failed", error),
        (Ok(report), None) if report.proxy.pid.is_some() => ("running", String::new()),
        (Ok(_), None) => ("idle", String::new()),
    };
    IngressNode {
        node_id: report.node.id.to_string(),
        node_name: report.node.name.clone(),
        status: status.to_owned(),
        explanation,
        entry_points,
    }
}
