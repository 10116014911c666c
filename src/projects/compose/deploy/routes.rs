//! Refuses a project that would take a port or a host name from the sites of other jobs.

use stead_api_client::v1;
use stead_view::{IngressRoute, IngressStatus, JobPlan};

use super::api::Namespace;
use super::{Error, Request};
use crate::convert::Domain;

/// Part of the warning about a job that takes a port from the ingress.
const ENTRY_POINT_WARNING: &str = " is an entry point of the ingress";
/// Number of sites that an error names.
const MAX_NAMED_SITES: usize = 5;

/// Checks against the routes that the token may read. The servers protect other namespaces.
pub(super) async fn check(
    api: &Namespace<'_>,
    dry_run: &JobPlan,
    project: &str,
    request: &Request,
) -> Result<(), Error> {
    let ports = if request.takes_ingress_ports { Vec::new() } else { taken_ports(dry_run) };
    if ports.is_empty() && request.exposure.domains.is_empty() {
        return Ok(());
    }
    let status = v1::ingress().with("brief", "true").namespace("*").read_as::<IngressStatus>();
    let mut others = api.get(status, &[403], "read the routes").await?.unwrap_or_default().routes;
    others.retain(|route| route.namespace != api.name || route.job_id != project);
    for domain in &request.exposure.domains {
        let Some(route) = others.iter().find(|route| serves(route, domain)) else { continue };
        let owner = match route.job_id.as_str() {
            "" => "the web UI".to_owned(),
            job => format!("the job `{job}`"),
        };
        return Err(Error::refused(
            format!("{owner} already serves {}", domain.host),
            "nothing was changed. Choose another name or a path below it, or first remove the \
             name there; in a project, `-no-domain` does that",
        ));
    }
    if ports.is_empty() || others.is_empty() {
        return Ok(());
    }
    let mut sites: Vec<String> = others.iter().map(IngressRoute::address).collect();
    sites.sort();
    sites.dedup();
    if sites.len() > MAX_NAMED_SITES {
        let more = sites.drain(MAX_NAMED_SITES..).count();
        sites.push(format!("and {more} more"));
    }
    Err(Error::refused(
        format!(
            "the project publishes port {}, on which the ingress serves other sites: {}",
            ports.join(" and "),
            sites.join(", ")
        ),
        "nothing was changed. Give the service a domain (`-domain SERVICE=HOST`), change the host \
         port in `ports`, or stop those sites with `stead compose up -take-ingress-ports`",
    ))
}

fn taken_ports(dry_run: &JobPlan) -> Vec<&str> {
    let taken = dry_run.warnings.lines().filter_map(|line| line.split_once(ENTRY_POINT_WARNING));
    taken.filter_map(|(start, _)| start.rsplit(' ').next()).collect()
}

/// Whether the route has the domain's host name and path.
fn serves(route: &IngressRoute, domain: &Domain) -> bool {
    let (name, path) = domain.host.split_once('/').unwrap_or((domain.host.as_str(), ""));
    let own_path = route.urls.first().and_then(|url| url.splitn(4, '/').nth(3));
    route.hosts.iter().any(|host| host == name)
        && own_path.unwrap_or_default().trim_end_matches('/') == path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_path_of_a_host_is_free() {
        let is_taken = |url: &str, domain: &str| {
            let (hosts, urls) = (vec!["a.test".to_owned()], vec![url.to_owned()]);
            let route = IngressRoute { hosts, urls, ..IngressRoute::default() };
            serves(&route, &domain.parse().unwrap())
        };
        assert!(is_taken("https://a.test:8443", "web=A.test"));
        assert!(is_taken("https://a.test/api/", "web=a.test/api"));
        assert!(!is_taken("https://a.test", "web=a.test/api"));
        assert!(!is_taken("https://a.test/api", "web=a.test"));
        assert!(!is_taken("https://a.test", "web=b.test"));
    }
}
