use http::HeaderMap;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// Matches `host/path?query`, with the header `X-A: b`, from 10.0.0.1.
fn matches(rule: &Rule, url: &str) -> bool {
    let (host, rest) = url.split_at(url.find('/').unwrap());
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let mut headers = HeaderMap::new();
    headers.insert("x-a", "b".parse().unwrap());
    let client = "::ffff:10.0.0.1".parse().unwrap();
    rule.matches(&Request { host, path, query, method: "GET", headers: &headers, client })
}

#[test]
fn rules_of_both_versions_match() {
    for (text, hit, miss) in [
        ("Host(`A.test.`)", "a.test/", "b.a.test/"),
        ("host(\"*.test\")", "a.test/", "b.a.test/"),
        ("Host(`a.test`, `b.test`)", "b.test/", "c.test/"),
        ("HostRegexp(`^\\w{1,2}\\.test$`)", "ab.test/", "abc.test/"),
        ("HostRegexp(`{sub:[a-z]{2}}.test`)", "ab.test/", "abxtest/"),
        ("HostRegexp(`{any}.test`)", "ab.test/", "a.b.test/"),
        ("Path(`/a/{id:[0-9]+}`)", "x/a/12", "x/a/12/"),
        ("PathPrefix(`/admin`)", "x/%61dmin", "x/Admin"),
        ("PathPrefix(`/a/b`)", "x/a/bc", "x/a%2fb"),
        ("PathPrefix(`api`)", "x/api/a", "x/a/api"),
        ("Path(`/a b`)", "x/a%20b", "x/a+b"),
        ("Query(`a=1`, `b=2`)", "x/?b=2&a=1", "x/?a=1"),
        ("Query(`a`)", "x/?a", "x/?a=1"),
        ("QueryRegexp(`a`, `^b c`)", "x/?a=0&a=b+c", "x/?a=bc"),
        (
            "Headers(`X-A`, `b`) && Method(`get`) && ClientIP(`10.0.0.0/8`) && Path(`/`)",
            "x/",
            "x/a",
        ),
        ("Host(`a`) || Host(`b`) && Path(`/b`)", "a/", "b/"),
        ("(Host(`a`) || Host(`b`)) && !Path(`/`)", "a/a", "a/"),
    ] {
        let rule = parse_http(text).unwrap();
        assert!(matches(&rule, hit) && !matches(&rule, miss), "{text}");
    }
}

#[test]
fn errors_name_the_position_and_the_cause() {
    for (text, expected) in [
        ("", "character 1: expected a matcher"),
        ("Host('a')", "character 6: expected a value in backticks"),
        ("Host(`a`) & Path(`/`)", "character 11: expected `&&`"),
        ("Host(`a`) && Pth(`/`)", "character 14: Pth: unknown matcher"),
        ("Host(`a:80`)", "without scheme and port"),
        ("Path(`a`)", "leading `/`"),
        ("PathRegexp(`(`)", "invalid regular expression"),
        ("PathRegexp(`(a{1000}){1000}`)", "size limit"),
        ("HostSNI(`a`)", "unknown matcher"),
        ("!".repeat(100).as_str(), "levels"),
        (["PathRegexp(`a`)"; 17].join("||").as_str(), "regular expressions"),
        ("(".repeat(5000).as_str(), "longer than"),
    ] {
        let error = parse_http(text).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(parse_tcp("Host(`a`)").is_err());
}

fn any_rule() -> impl Strategy<Value = Rule> {
    let leaf = prop_oneof![
        "(\\*\\.|[ab]\\.)?[ab]".prop_map(Rule::Host),
        "/[ab`\"\\\\]{0,2}".prop_map(Rule::Path),
        "/[ab]?".prop_map(Rule::PathPrefix),
        Just(Rule::Any),
    ];
    leaf.prop_recursive(4, 16, 3, |inner| {
        prop_oneof![
            inner.clone().prop_map(|rule| Rule::Not(Box::new(rule))),
            prop::collection::vec(inner.clone(), 2..4).prop_map(Rule::And),
            prop::collection::vec(inner, 2..4).prop_map(Rule::Or),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_printed_rule_parses_to_itself(rule in any_rule()) {
        prop_assert_eq!(parse_http(&rule.to_string()), Ok(rule));
    }

    #[test]
    fn a_rule_matches_only_its_hosts(rule in any_rule(), host in "([ab]\\.)?[ab]", path in "/[ab]?") {
        let is_listed = rule.hosts().is_none_or(|all| all.iter().any(|name| covers(name, &host)));
        let url = format!("{host}{path}");
        prop_assert!(is_listed || !matches(&rule, &url));
    }

    #[test]
    fn no_text_causes_a_panic(
        text in "((Host|Path|Query|HostRegexp)\\(`/?[a{}:\\\\é.*=bw]{0,8}`\\)|[(),!`\"é ]|&&){0,4}",
    ) {
        crate::fuzz::check(&text);
    }
}
