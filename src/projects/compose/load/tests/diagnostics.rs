//! Errors, warnings and limits.

use super::{load_files, web};
use crate::MAX_FILE_BYTES;

/// Returns whether the files are valid, and their diagnostics.
fn report(files: &[(&str, &str)]) -> (bool, String) {
    let result = load_files(files).map(|loaded| loaded.diagnostics);
    let (Ok(diagnostics) | Err(diagnostics)) = &result;
    (result.is_ok(), diagnostics.iter().map(|one| one.to_string() + "\n").collect())
}

/// Checks that the diagnostics for the keys of a service contain the texts between `…`.
fn check(is_valid: bool, cases: &[(&str, &str)]) {
    let mut failures = Vec::new();
    for (keys, expected) in cases {
        let (was_valid, text) = report(&[("compose.yaml", &web(keys)), (".env", "SECRET=hidden")]);
        if was_valid != is_valid
            || text.contains("hidden")
            || !expected.split('…').all(|part| text.contains(part))
        {
            failures.push(format!("{keys}\nvalid: {was_valid}\n{text}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn invalid_files_fail_with_the_location_and_the_fix() {
    check(
        false,
        &[
            (
                "enviroment: {}",
                "compose.yaml:4:5: error: unknown key `enviroment` in services.web…did you mean `environment`?",
            ),
            ("healthcheck: {retrys: 1}", ":4:19: error: unknown key `retrys`…`retries`"),
            ("image: other", ":4:5: error: duplicate key `image`: first set on line 3"),
            ("ports: [\"$SECRET:80\"]", ":4:13: error: invalid port `${SECRET}:80`"),
            ("ports: [1-3:1-2]", "ranges of the same length"),
            ("ports: [70000]", "up to 65535"),
            ("ports: 80", "expected a list"),
            ("ports:\n  -", "a value after `-`"),
            ("mem_limit: $SECRET", "invalid mem_limit `${SECRET}`: expected a size"),
            ("stop_grace_period: 10", "expected a duration"),
            ("hostname: ${A", "invalid interpolation…`$$`"),
            ("hostname: ${A:?is needed}", "required variable `A` has no value: is needed"),
            ("command: a \"$SECRET", "invalid command"),
            ("environment:\n  - A: b", "expected `NAME=value`"),
            ("volumes: [data:/data]", "not in the top-level `volumes`…`./`"),
            ("volumes: [/a]\ntmpfs: /a", "the target of two mounts"),
            ("depends_on: [db]", "undefined service `db`…define it"),
            ("depends_on: [web]", "dependency cycle: web -> web"),
            ("extends: web", "service `web` extends itself"),
            ("extends: {file: compose.yaml, service: web}", "extends itself"),
            ("env_file: app.env", ":4:15: error: failed to read app.env: no such file"),
            ("network_mode: host\nnetworks: [default]", "cannot be used with `network_mode`"),
            ("scale: 1\ndeploy: {replicas: 2}", "have different values"),
            ("healthcheck: {test: [curl]}", "`CMD` or `CMD-SHELL`"),
            ("hostname: a: b", "compose.yaml:4:…invalid YAML"),
            ("command: [a,\nuser: b", "invalid YAML"),
            ("user: !secret a", "unknown YAML tag"),
            ("user: a\n\tinit: true", ":5:1: error: invalid YAML…not tabs"),
            ("command: \"a\rb\nc\"\nuser: *admin", ":7:11: error: invalid YAML…unknown anchor"),
            ("user: *admin", ":4:11: error: invalid YAML…define the anchor"),
            ("\u{a0}user: a", ":4:1: warning: the line has a no-break space"),
            ("user:\u{a0}a", ":4:1: warning: the line has a no-break space"),
            ("volumes: [data/db:/db]", "start a relative path with `./`"),
            (r"volumes: ['C:\db:/db']", "without a drive letter"),
            ("healthcheck: {test: [CMD, -, -], retrys: 1}", ":4:38: error: unknown key"),
            ("environment: [A = b]", ":4:19: error: the name of a variable ends with a space"),
            ("devices: [$UNSET]", "invalid device"),
            ("db: {image: a}", "unknown key `db`…under the top-level key `services`"),
            ("x-stead-public: true", "unknown key `x-stead-public`…long form of a port"),
            ("ports: [{target: 1, x-stead-pubic: true}]", "did you mean `x-stead-public`?"),
        ],
    );
}

#[test]
fn keys_that_stead_cannot_honour_are_reported() {
    check(
        true,
        &[
            ("cpu_count: 1", ":4:5: warning: `cpu_count` is ignored…`cpus`"),
            ("networks: {default: {interface_name: lan}}", "warning: `interface_name` is ignored"),
            ("deploy: {placement: {constraints: [a]}}", "warning: `placement` is ignored"),
            ("volumes: [{type: npipe, source: a, target: /a}]", "error: mounts of type `npipe`"),
            ("volumes: [/a:ro]", "error: invalid mount target"),
            ("volumes: [/a:/a:readonly]", "warning: invalid volume"),
            ("restart: sometimes", "error: invalid restart policy"),
            ("command: a && b", "warning: the command ends at `&`"),
            ("environment: {VERSION: 1.10}", "warning: `VERSION` is `1.1`"),
            ("labels:\n  a.${B}: c", ":5:7: warning: variables in a key are not substituted"),
            ("hostname: $UNSET", "warning: variable `UNSET` is not set"),
        ],
    );
    let unused = web("build: {isolation: a}\ndeploy: {placement: {constraints: [node.role==a]}}");
    let unused = format!("version: '3'\n{unused}");
    assert_eq!(report(&[("compose.yaml", &unused)]), (true, String::new()));
    let quiet = web("x-note: 1\noom_kill_disable: false\nenvironment:\nvolumes: []");
    assert_eq!(report(&[("compose.yaml", &quiet)]), (true, String::new()));
}

#[test]
fn env_file_diagnostics_quote_no_values() {
    for (dotenv, expected) in [
        ("A=1\nhidden words", ".env:2:1: error: invalid line"),
        ("A=\"x\ny\"\nB='hidden", ".env:3:1: error: the value of `B` has no closing quote"),
        ("A=x$hidden", ".env:1:1: warning: the value of `A` uses a variable that is not set"),
        ("A=\"x\"hidden", ".env:1:1: warning: the value of `A` ends at its second quote"),
        ("A= # hidden", ".env:1:1: warning: the comment is the value of `A`"),
        ("A=${hidden", ".env:1:1: error: invalid interpolation"),
    ] {
        let (_, text) = report(&[("compose.yaml", &web("")), (".env", dotenv)]);
        assert!(text.starts_with(expected) && !text.contains("hidden"), "{text}");
    }
}

#[test]
fn cycles_and_oversized_projects_are_rejected() {
    let doubling = |line: fn(usize) -> String| (1..40).map(line).collect::<Vec<_>>().join("\n");
    let aliases =
        format!("x-0: &a0 [1]\n{}", doubling(|n| format!("x-{n}: &a{n} [*a{0}, *a{0}]", n - 1)));
    let variables = format!("A0=x\n{}", doubling(|n| format!("A{n}=$A{0}$A{0}", n - 1)));
    let nested = format!("x-a: {}{}", "[".repeat(70), "]".repeat(70));
    let defaults = format!("x-a: {}{}", "${A:-".repeat(40), "}".repeat(40));
    for (compose, dotenv, expected) in [
        (&*aliases, "", "expands to more than 64 MiB"),
        ("", &*variables, "expands to more than 64 MiB"),
        (&*web("ports: [1-65535]"), "", "expands to more than 64 MiB"),
        (&*nested, "", "nested more than 60 levels"),
        (&*defaults, "", "nested more than 32 levels"),
        (&*"#".repeat(MAX_FILE_BYTES + 1), "", "larger than 1 MiB"),
        ("include: [other.yaml]", "", "other.yaml:1:11: error: compose.yaml includes itself"),
    ] {
        let other = ("other.yaml", "include: [compose.yaml]");
        let (is_valid, text) = report(&[("compose.yaml", compose), (".env", dotenv), other]);
        assert!(!is_valid && text.contains(expected) && text.len() < 500, "{expected}: {text}");
    }
}

#[test]
fn a_project_without_a_file_or_a_service_is_an_error() {
    assert!(report(&[]).1.contains("found no Compose file in /srv/app"));
    assert!(report(&[("compose.yaml", "# empty")]).1.contains("no service to run"));
    assert!(report(&[("compose.yaml", "services: {web: }")]).1.contains("has no image"));
    assert!(report(&[("compose.yaml", "text")]).1.contains("expected a mapping"));
}

#[test]
fn every_link_of_an_extends_chain_counts() {
    let chain = |links: usize| {
        let services = (1..=links).map(|n| format!("s{n:02}: {{extends: s{:02}}}", n - 1));
        let services = services.collect::<Vec<_>>().join(", ");
        report(&[("compose.yaml", &format!("services: {{s00: {{image: a}}, {services}}}"))])
    };
    assert_eq!(chain(32), (true, String::new()));
    assert!(chain(33).1.contains("more than 32 services deep"));
}

#[test]
fn errors_beyond_the_limit_get_no_suggestion() {
    let (files, options) = (crate::MemoryFiles::default(), crate::LoadOptions::default());
    let (mut cx, mut built) = (crate::load::Context::new(&files, &options), 0);
    for number in 0..40_000 {
        cx.fail_with(|| {
            built += 1;
            crate::Diagnostic::error(&crate::Location::default(), format!("key {number}"))
        });
    }
    assert_eq!(built, 201);
}

#[test]
fn a_build_gets_its_defaults_without_interpolation() {
    let files =
        crate::MemoryFiles::default().with("/app/compose.yaml", "services: {a: {build: {}}}");
    let options = crate::LoadOptions { directory: "/app".into(), ..crate::LoadOptions::default() };
    let rendered = crate::load::render(&files, &options, &[], &[crate::load::Step::Interpolation]);
    let expected = serde_json::json!({"context": "/app", "dockerfile": "Dockerfile"});
    assert_eq!(rendered.unwrap().document["services"]["a"]["build"], expected);
}
