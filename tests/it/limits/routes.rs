//! Tables with stored jobs that admission would refuse.

use stead_routes::routes::{Instance, MAX_JOB_COST, Source, costs};
use stead_routes::settings::{Settings, Traefik};

fn settings() -> Settings {
    Settings { traefik: Some(Traefik::default()), ..Settings::default() }
}

fn source(job: &str, name: &str, tags: Vec<String>) -> Source {
    let (address, alloc) = (([10, 0, 0, 1], 80).into(), job.to_owned());
    Source {
        namespace: "default".to_owned(),
        job: job.to_owned(),
        name: name.to_owned(),
        tags,
        instance: Some(Instance { address, alloc, healthy: true }),
        ..Source::default()
    }
}

/// Returns the tags of `count` routers for `host`, each with the rest of a rule and a middleware.
pub(super) fn tags(host: &str, count: usize, rule: &str, middleware: &str) -> Vec<String> {
    let mut tags = vec!["traefik.enable=true".to_owned()];
    tags.push(format!("traefik.http.middlewares.m.{middleware}"));
    for number in 0..count {
        let router = format!("traefik.http.routers.r{number}");
        tags.push(format!("{router}.rule=Host(`{host}.home.arpa`){rule}"));
        tags.push(format!("{router}.middlewares=m,m,m,m"));
    }
    tags
}

/// Returns the number of routes that remain of the job `big`, none of which may be served.
fn assert_only_big_loses(mut sources: Vec<Source>) -> usize {
    sources.push(source("small", "web", tags("small", 1, "&&PathRegexp(`^/a+`)", "compress=true")));
    let routes = stead_routes::routes(&settings(), &sources, &[]);
    let (small, big): (Vec<_>, Vec<_>) =
        routes.http.iter().partition(|it| it.rule.named_hosts().contains("small.home.arpa"));
    assert!(small.iter().any(|it| !it.service.backends.is_empty()));
    assert!(big.iter().all(|it| it.service.backends.is_empty()));
    assert!(!routes.problems.is_empty());
    assert!(routes.problems.iter().all(|it| it.job == "big" && it.message.contains("its share")));
    assert!(serde_json::to_vec(&routes.http).unwrap().len() < 1 << 20);
    big.len()
}

#[test]
fn a_job_beyond_its_share_answers_503_and_other_jobs_are_served() {
    let header = format!("headers.customrequestheaders.x={}", "a".repeat(40_000));
    for (rule, middleware) in [
        ("&&PathRegexp(`a{6000}`)".repeat(16), "compress=true"),
        (String::new(), "stripprefixregex.regex=a{6000}"),
        (String::new(), header.as_str()),
    ] {
        let big = source("big", "web", tags("big", 100, &rule, middleware));
        assert!(assert_only_big_loses(vec![big]) >= 100);
    }
}

#[test]
fn a_job_with_too_many_routes_is_omitted() {
    let service = |n: usize| source("big", &n.to_string(), tags("big", 100, "", "compress=true"));
    assert_eq!(assert_only_big_loses((0..500).map(service).collect()), 0);
}

#[test]
fn a_project_of_200_services_with_patterns_is_within_the_limit() {
    let service = |n: usize| {
        let name = format!("app{n}");
        source("all", &name, tags(&name, 1, r"&&PathRegexp(`^/api/v\d+/.*`)", "compress=true"))
    };
    let sources: Vec<Source> = (0..200).map(service).collect();
    let cost = costs(&settings().into(), &sources).highest();
    assert!((1..MAX_JOB_COST / 2).contains(&cost), "{cost}");
}
