//! Dependency tracking, error messages and seeded randomness.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use stead_model::{Items, ServiceRegistration, Variable, VariableKey, VariableMetadata};
use stead_template::go::Stage;
use stead_template::{DependencyStatus, Rendering, Settings, SideFile, render};

use super::fixture::{FakeDataSource, default_settings};

fn data_source() -> FakeDataSource {
    let web = ServiceRegistration { port: 80, ..ServiceRegistration::default() };
    let key = VariableKey::new("default", "app/db");
    let password = Variable {
        metadata: VariableMetadata { key, ..VariableMetadata::default() },
        items: Items([("password".to_owned(), "hunter2".to_owned())].into()),
    };
    FakeDataSource {
        services: Some(BTreeMap::from([("web".to_owned(), vec![web])])),
        variables: Some(vec![password]),
        ..FakeDataSource::default()
    }
}

fn rendered(text: &str) -> Rendering {
    render("site.conf", text, &default_settings(), &data_source())
}

/// Returns the dependencies of a template, in Nomad's notation, with their status.
fn reads(text: &str) -> Vec<(String, DependencyStatus)> {
    let rendering = rendered(text);
    rendering.reads.iter().map(|(dependency, status)| (dependency.to_string(), status)).collect()
}

#[test]
fn all_dependencies_are_recorded() {
    let text = "{{range nomadService \"web\"}}{{.Port}}{{end}}{{env \"A\"}}{{nomadVarExists \"app/db\"}}\
                {{range nomadService \"blue.api@eu\"}}{{end}}{{(nomadVar \"/none@ops\").x}}{{nomadVarList \"a\"}}{{nomadVarList \"@*\"}}";
    let read = |dependency: &str, status| (dependency.to_owned(), status);
    assert_eq!(
        reads(text),
        [
            read("env", DependencyStatus::Known),
            read("nomad.service(api@eu)", DependencyStatus::Awaited),
            read("nomad.service(web)", DependencyStatus::Known),
            read("nomad.var.block(app/db@default.global)", DependencyStatus::Known),
            read("nomad.var.block(none@ops.global)", DependencyStatus::Awaited),
            read("nomad.var.list(@*.global)", DependencyStatus::Known),
            read("nomad.var.list(a@default.global)", DependencyStatus::Known),
        ]
    );
}

#[test]
fn skipped_branch_has_no_dependencies() {
    assert_eq!(reads("{{if false}}{{nomadVar \"a\"}}{{end}}{{or 1 (env \"A\")}}"), []);
}

#[test]
fn pending_dependency_is_recorded_despite_an_error() {
    let rendering = rendered("{{(index (nomadService \"api\") 0).Port}}");
    assert!(rendering.output.is_err());
    assert_eq!(rendering.reads.awaited().count(), 1);
}

#[test]
fn errors_omit_arguments_that_may_be_derived_from_a_secret() {
    for call in [
        "file $s",
        "file (toUpper $s)",
        "mustEnv $s",
        "nomadService (print $s `!\"`)",
        "nomadVar (print $s `@!`)",
        "sprig_fail (print `bad: ` $s)",
    ] {
        let text = format!("{{{{ $s := (nomadVar `app/db`).password.Value }}}}{{{{ {call} }}}}");
        let error = rendered(&text).output.unwrap_err().to_string();
        assert!(!error.to_lowercase().contains("hunter2") && error.contains(call), "{error}");
    }
    let error = rendered("{{ nomadVar `app/db` }}{{ file `local/x` }}").output.unwrap_err();
    assert!(error.message.contains("file(local/x): no such file"), "{error}");
}

#[test]
fn failed_dependency_is_named_in_the_error() {
    let rendering = rendered("a\n  {{file \"local/none\"}}");
    let error = rendering.output.unwrap_err();
    assert_eq!(
        error.to_string(),
        "site.conf:2:5: at <file \"local/none\">: error calling file: file(local/none): no such file"
    );
    assert_eq!(error.stage, Stage::Execute);
    let read: Vec<DependencyStatus> = rendering.reads.iter().map(|(_, status)| status).collect();
    assert_eq!(read, [DependencyStatus::Failed]);
}

#[test]
fn errors_include_location_and_cause() {
    for (text, expected) in [
        ("é {{ nope }}", "site.conf:1:6: function \"nope\" not defined"),
        ("{{if true}}\n", "site.conf:2:1: unexpected end of the template"),
        (
            "{{plugin \"a\"}}",
            "site.conf:1:3: at <plugin \"a\">: error calling plugin: function is disabled",
        ),
    ] {
        assert_eq!(rendered(text).output.unwrap_err().to_string(), expected);
    }
}

#[test]
fn side_files_are_returned_rather_than_written() {
    let settings = Settings { denied: Vec::new(), ..default_settings() };
    let side = |text: &str| render("site.conf", text, &settings, &data_source());
    let rendering = side(
        "a{{\"b\" | writeToFile \"x\" \"\" \"\" \"0600\"}}{{\"c\" | writeToFile \"x\" \"me\" \"\" \"0640\" \"append,newline\"}}\
         {{writeToFile \"y\" \"\" \"1\" \"\" \"d\"}}",
    );
    assert_eq!(rendering.output.unwrap(), b"a");
    let file = |path: &str, user: &str, group: &str, mode, content: &[u8]| SideFile {
        path: path.to_owned(),
        owner: (user.to_owned(), group.to_owned()),
        mode,
        content: content.to_vec(),
    };
    let expected = [file("x", "me", "", 0o640, b"bc\n"), file("y", "", "1", 0o644, b"d")];
    assert_eq!(rendering.files, expected);
    for (invalid, message) in [
        ("{{writeToFile \"x\" \"\" \"\" \"0644\"}}", "as the last argument"),
        ("{{writeToFile \"x\" \"\" \"\" \"rw\" \"a\"}}", "invalid permissions"),
        ("{{writeToFile \"x\" \"\" \"\" \"\" \"apend\" \"a\"}}", "invalid flag"),
    ] {
        let error = side(invalid).output.unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn errors_do_not_leak_secrets() {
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
fn random_output_depends_only_on_the_seed() {
    let text = "{{sprig_randInt 0 1000000000}} {{sprig_randInt 0 1000000000}} {{sprig_shuffle `abcdefghijkl`}}";
    let first = rendered(text).output.unwrap();
    assert_eq!(rendered(text).output.unwrap(), first);
    let numbers: Vec<&[u8]> = first.split(|byte| *byte == b' ').collect();
    assert_ne!(numbers[0], numbers[1]);
    let other = Settings { seed: [1; 32], ..default_settings() };
    assert_ne!(render("", text, &other, &data_source()).output.unwrap(), first);
}

#[test]
fn encrypt_aes_is_stable_and_never_reuses_an_iv() {
    let encrypt = |seed: u8, password: &str, plaintext: &str| {
        let settings = Settings { seed: [seed; 32], ..default_settings() };
        let text = format!("{{{{sprig_encryptAES `{password}` `{plaintext}`}}}}");
        String::from_utf8(render("", &text, &settings, &data_source()).output.unwrap()).unwrap()
    };
    // The plaintexts share their first AES block.
    let (old, new) = ("postgres://app:secret-1", "postgres://app:secret-2");
    let mut ivs = BTreeSet::new();
    for (seed, password, plaintext) in [(0, "a", old), (0, "a", new), (0, "b", old), (1, "a", old)]
    {
        let ciphertext = encrypt(seed, password, plaintext);
        assert_eq!(encrypt(seed, password, plaintext), ciphertext);
        assert!(ivs.insert(BASE64_STANDARD.decode(&ciphertext).unwrap()[..16].to_vec()));
        let decrypt = format!("{{{{sprig_decryptAES `{password}` `{ciphertext}`}}}}");
        assert_eq!(rendered(&decrypt).output.unwrap(), plaintext.as_bytes());
    }
}
