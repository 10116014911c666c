//! Finds a job's web addresses in the ingress, its `ui` block and Traefik's router tags.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};
use stead_sys::sort::Order as _;
use stead_view::JobReport;
use stead_view::access::{AccessReport, Audience};

use crate::html::{external_link, format};
use crate::pages::ingress::audience;

const MAX_LINKS: usize = 12;

/// An address of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Link {
    pub(crate) label: String,
    pub(crate) url: String,
}

/// Returns the routed addresses, then the `ui` block's links that lead elsewhere.
pub(crate) fn links(job: &JobReport) -> Vec<Link> {
    with_written(job, routed(&job.router_tags))
}

/// Like [`links`], with only the addresses that are served. The job's routes in `ingress` replace
/// those derived from Traefik's tags, which lack the entry point's port.
pub(crate) fn with_ingress(job: &JobReport, ingress: &AccessReport) -> Vec<Link> {
    let own =
        || ingress.routes.iter().filter(|it| it.namespace == job.namespace && it.job_id == job.id);
    // Another proxy may serve the tags, once the version that has them runs.
    let mut access = ingress.of_job(&job.namespace, &job.id);
    let is_ignored = access.any(|it| it.audience == Audience::NotServed);
    if own().next().is_none() && !is_ignored && job.count("running") > job.outdated {
        return links(job);
    }
    let served = own().filter(|route| route.is_ready()).flat_map(|route| &route.urls).map(|url| {
        let label = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
        Link { label: label.to_owned(), url: url.clone() }
    });
    with_written(job, served.collect())
}

/// Shows the first `limit` addresses of a job, each with its clients. One that is not served has no link.
pub(crate) fn render(job: &JobReport, ingress: &AccessReport, limit: usize) -> Vec<Markup> {
    let access = || ingress.of_job(&job.namespace, &job.id);
    let shown = |link: Link| {
        let own = access()
            .filter(|it| it.address.trim_end_matches('/') == link.url.trim_end_matches('/'));
        html! {
            (external_link(&link.url, &format::truncate(&link.label, 80)))
            @if let Some(widest) = own.max_by_key(|it| it.audience) { " " (audience(widest)) }
        }
    };
    let unserved = access().filter(|it| it.audience == Audience::NotServed).map(|it| {
        let name = it.address.split_once("://").map_or(it.address.as_str(), |(_, rest)| rest);
        html! { span.muted { (format::truncate(name, 80)) } " " (audience(it)) }
    });
    with_ingress(job, ingress).into_iter().map(shown).chain(unserved).take(limit).collect()
}

fn with_written(job: &JobReport, mut links: Vec<Link>) -> Vec<Link> {
    let written = job.links.iter().map(|it| Link { label: it.label.clone(), url: it.url.clone() });
    let target = |link: &Link| {
        let rest = link.url.split_once("://").map_or(link.url.as_str(), |(_, rest)| rest);
        rest.trim_end_matches('/').to_owned()
    };
    // Of an HTTP and an HTTPS router for one host, the first only redirects.
    links.order_by_key(|link| !link.url.starts_with("https:"));
    let mut distinct: Vec<Link> = Vec::new();
    for link in links.into_iter().chain(written) {
        if distinct.iter().all(|known| target(known) != target(&link)) {
            distinct.push(link);
        }
    }
    distinct.truncate(MAX_LINKS);
    distinct
}

fn routed(tags: &[String]) -> Vec<Link> {
    let settings: Vec<(&str, String, &str)> = (tags.iter())
        .filter_map(|tag| {
            let (key, value) = tag.strip_prefix("traefik.http.routers.")?.split_once('=')?;
            let (router, setting) = key.split_once('.')?;
            Some((router, setting.trim().to_ascii_lowercase(), value.trim()))
        })
        .collect();
    let mut links = Vec::new();
    for (router, _, rule) in settings.iter().filter(|(_, setting, _)| setting == "rule") {
        let has_tls = settings.iter().any(|(other, setting, value)| {
            let is_secure = value.contains("secure") || value.contains("https");
            other == router
                && ((setting.starts_with("tls") && *value != "false")
                    || (setting == "entrypoints" && is_secure && !value.contains("insecure")))
        });
        let scheme = if has_tls { "https" } else { "http" };
        // With alternatives, a prefix need not apply to every host.
        let prefix = arguments(rule, "PathPrefix(").next().filter(|_| !rule.contains("||"));
        let path = prefix.filter(|path| path.starts_with('/')).unwrap_or_default();
        for host in arguments(rule, "Host(").filter(|host| is_host_name(host)) {
            let label = format!("{host}{}", path.trim_end_matches('/'));
            links.push(Link { url: format!("{scheme}://{host}{path}"), label });
        }
    }
    links
}

/// Returns the arguments of each call of a matcher in a rule, unless the call is negated.
fn arguments<'a>(rule: &'a str, call: &'a str) -> impl Iterator<Item = &'a str> {
    rule.match_indices(call)
        .filter(|(start, _)| !rule[..*start].trim_end().ends_with('!'))
        .filter_map(|(start, call)| rule[start + call.len()..].split(')').next())
        .flat_map(|list| list.split(','))
        .map(|argument| argument.trim().trim_matches(['`', '"']))
}

fn is_host_name(host: &str) -> bool {
    !host.is_empty() && host.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use stead_model::job::JobUiLink;
    use stead_view::IngressRoute;

    use super::*;

    fn job(tags: &[&str]) -> JobReport {
        let router_tags = tags.iter().map(|tag| format!("traefik.http.routers.{tag}")).collect();
        JobReport { router_tags, ..JobReport::default() }
    }

    fn urls(job: &JobReport) -> Vec<String> {
        links(job).into_iter().map(|link| link.url).collect()
    }

    #[test]
    fn rules_give_hosts_paths_and_schemes() {
        let job = job(&[
            "a.rule=Host(`a.example`) && PathPrefix(`/app`)",
            "a.tls.certResolver=le",
            "b.rule=Host(`b.example`, `c.example`) || Host(\"d.example\") && !Host(`e.example`)",
            "c.rule=Host(`${NOMAD_JOB_NAME}.example`) || HostRegexp(`.+`)",
        ]);
        let expected =
            ["https://a.example/app", "http://b.example", "http://c.example", "http://d.example"];
        assert_eq!(urls(&job), expected);
    }

    #[test]
    fn only_a_served_route_has_a_link() {
        let mut job = job(&["a.rule=Host(`a.example`)"]);
        assert!(with_ingress(&job, &AccessReport::default()).is_empty());
        job.counts.insert("running".to_owned(), 1);
        assert_eq!(with_ingress(&job, &AccessReport::default()).len(), 1);
        for (status, count) in [("ready", 1), ("sleeping", 1), ("unavailable", 0), ("failed", 0)] {
            let (status, urls) = (status.to_owned(), vec!["https://a.example".to_owned()]);
            let routes = vec![IngressRoute { status, urls, ..IngressRoute::default() }];
            let mut ingress = AccessReport::default();
            ingress.report.status.routes = routes;
            assert_eq!(with_ingress(&job, &ingress).len(), count);
        }
    }

    #[test]
    fn an_address_is_listed_once() {
        let rules =
            ["a.rule=Host(`a.example`)", "b.rule=Host(`a.example`)", "b.entryPoints=websecure"];
        let link = |url: &str| JobUiLink { label: "Open".to_owned(), url: url.to_owned() };
        let links = vec![link("https://a.example/"), link("https://git.example")];
        let job = JobReport { links, ..job(&rules) };
        assert_eq!(urls(&job), ["https://a.example", "https://git.example"]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_label_names_the_host_that_its_link_opens(
            rule in r"(Host\(|PathPrefix\(|[`)!,@/:ä]|a\.b|\|\|){0,16}",
        ) {
            for link in links(&job(&[&format!("a.rule={rule}")])) {
                let url = url::Url::parse(&link.url).unwrap();
                prop_assert_eq!(url.host_str(), link.label.split('/').next());
            }
        }
    }
}
