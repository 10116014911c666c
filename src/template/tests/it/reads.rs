//! Dependency tracking, error messages and seeded randomness.

use std::collections::BTreeMap;

use stead_model::{Items, ServiceRegistration, Variable, VariableKey, VariableMetadata};
use stead_template::go::Stage;
use stead_template::{Rendering, Settings, SideFile, Standing, render};

use super::fixture::{World, usual};

fn world() -> World {
    let web = ServiceRegistration { port: 80, ..ServiceRegistration::default() };
    let key = VariableKey::new("default", "app/db");
    let password = Variable {
        metadata: VariableMetadata { key, ..VariableMetadata::default() },
        items: Items([("password".to_owned(), "hunter2".to_owned())].into()),
    };
    World {
        services: Some(BTreeMap::from([("web".to_owned(), vec![web])])),
        variables: Some(vec![password]),
        ..World::default()
    }
}

fn rendered(text: &str) -> Rendering {
    render("site.conf", text, &usual(), &world())
}

/// Returns the dependencies of a template, in Nomad's notation, with their status.
fn reads(text: &str) -> Vec<(String, Standing)> {
    let rendering = rendered(text);
    rendering.reads.iter().map(|(what, standing)| (what.to_string(), standing)).collect()
}

#[test]
fn everything_that_was_read_is_named() {
    let text = "{{range nomadService \"web\"}}{{.Port}}{{end}}{{env \"A\"}}{{nomadVarExists \"app/db\"}}\
                {{range nomadService \"blue.api@eu\"}}{{end}}{{(nomadVar \"/none@ops\").x}}{{nomadVarList \"a\"}}{{nomadVarList \"@*\"}}";
    let read = |what: &str, standing| (what.to_owned(), standing);
    assert_eq!(
        reads(text),
        [
            read("env", Standing::Known),
            read("nomad.service(api@eu)", Standing::Awaited),
            read("nomad.service(web)", Standing::Known),
            read("nomad.var.block(app/db@default.global)", Standing::Known),
            read("nomad.var.block(none@ops.global)", Standing::Awaited),
            read("nomad.var.list(@*.global)", Standing::Known),
            read("nomad.var.list(a@default.global)", Standing::Known),
        ]
    );
}

#[test]
fn a_part_that_is_not_run_reads_nothing() {
    assert_eq!(reads("{{if false}}{{nomadVar \"a\"}}{{end}}{{or 1 (env \"A\")}}"), []);
}

#[test]
fn a_template_that_waits_is_not_lost_in_an_error() {
    let rendering = rendered("{{(index (nomadService \"api\") 0).Port}}");
    assert!(rendering.output.is_err());
    assert_eq!(rendering.reads.awaited().count(), 1);
}

#[test]
fn what_cannot_be_learned_is_an_error_that_names_it() {
    let rendering = rendered("a\n  {{file \"local/none\"}}");
    let error = rendering.output.unwrap_err();
    assert_eq!(
        error.to_string(),
        "site.conf:2:5: at <file \"local/none\">: error calling file: file(local/none): no such file"
    );
    assert_eq!(error.stage, Stage::Execute);
    let read: Vec<Standing> = rendering.reads.iter().map(|(_, standing)| standing).collect();
    assert_eq!(read, [Standing::Failed]);
}

#[test]
fn errors_say_where_and_what() {
    for (text, wanted) in [
        ("é {{ nope }}", "site.conf:1:6: function \"nope\" not defined"),
        ("{{if true}}\n", "site.conf:2:1: unexpected end of the template"),
        (
            "{{key \"a\"}}",
            "site.conf:1:3: at <key \"a\">: error calling key: requires Consul, which is not \
             configured; hint: use `nomadService` for services and `nomadVar` for variables",
        ),
        (
            "{{secret \"a\"}}",
            "site.conf:1:3: at <secret \"a\">: error calling secret: requires Vault, which is \
             not configured",
        ),
        (
            "{{plugin \"a\"}}",
            "site.conf:1:3: at <plugin \"a\">: error calling plugin: function is disabled",
        ),
    ] {
        assert_eq!(rendered(text).output.unwrap_err().to_string(), wanted);
    }
}

#[test]
fn files_beside_a_template_are_told_of_and_not_written() {
    let settings = Settings { denied: Vec::new(), ..usual() };
    let side = |text: &str| render("site.conf", text, &settings, &world());
    let told = side(
        "a{{\"b\" | writeToFile \"x\" \"\" \"\" \"0600\"}}{{\"c\" | writeToFile \"x\" \"me\" \"\" \"0640\" \"append,newline\"}}\
         {{writeToFile \"y\" \"\" \"1\" \"\" \"d\"}}",
    );
    assert_eq!(told.output.unwrap(), b"a");
    let file = |path: &str, (user, group): (&str, &str), mode, content: &[u8]| SideFile {
        path: path.to_owned(),
        owner: (user.to_owned(), group.to_owned()),
        mode,
        content: content.to_vec(),
    };
    let wanted = [file("x", ("me", ""), 0o640, b"bc\n"), file("y", ("", "1"), 0o644, b"d")];
    assert_eq!(told.files, wanted);
    for (odd, why) in [
        ("{{writeToFile \"x\" \"\" \"\" \"0644\"}}", "as the last argument"),
        ("{{writeToFile \"x\" \"\" \"\" \"rw\" \"a\"}}", "invalid permissions"),
        ("{{writeToFile \"x\" \"\" \"\" \"\" \"apend\" \"a\"}}", "neither"),
    ] {
        let error = side(odd).output.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn errors_do_not_tell_secrets() {
    for call in [
        "parseInt $p",
        "parseBool $p",
        "parseJSON $p",
        "parseYAML (printf `a: b: %s` $p)",
        "base64Decode $p",
        "regexMatch (printf `(%s` $p) ``",
        "index $p $p",
        "range $p}}{{end",
        "add $p 1",
        "loop $p",
        "sprig_semver $p",
        "sprig_semverCompare $p `1.0.0`",
        "sprig_mustToDate `2006` $p",
        "sprig_mustFromJson $p",
        "sprig_decryptAES `k` $p",
        "sprig_mustDateModify $p (sprig_toDate `2006` `2024`)",
    ] {
        let text = format!("{{{{$p := (nomadVar \"app/db\").password.Value}}}}{{{{{call}}}}}");
        let error = rendered(&text).output.unwrap_err().to_string();
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn what_is_random_stays_the_same_until_the_seed_changes() {
    let text = "{{sprig_randInt 0 1000000000}} {{sprig_randInt 0 1000000000}} {{sprig_shuffle `abcdefghijkl`}}";
    let first = rendered(text).output.unwrap();
    assert_eq!(rendered(text).output.unwrap(), first);
    let numbers: Vec<&[u8]> = first.split(|byte| *byte == b' ').collect();
    assert_ne!(numbers[0], numbers[1]);
    let other = Settings { seed: [1; 32], ..usual() };
    assert_ne!(render("", text, &other, &world()).output.unwrap(), first);
}
