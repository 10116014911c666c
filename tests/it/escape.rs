//! The types of `stead_sys::escape`, against the parsers that read their output.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::process::Command;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use stead_compose::{LoadOptions, MemoryFiles};
use stead_config::{HostFacts, Options};
use stead_jobspec::{Source, parse_policy, parse_volume};
use stead_model::vault::{SECRET_PREFIX, read_policy};
use stead_sys::escape::{
    Comment, CsvField, DotenvValue, EtcField, GoString, GoText, HclKey, HclString, HclValue,
    HeaderLine, ShellQuoted, ShellWord, SshPath, SystemdEnvValue, TomlString,
};
use stead_testkit::lab::{task, with_agent};

use crate::STEAD;

/// Text that is dense in the syntax of all destinations.
const TEXT: &str = "([$%{}\"'`\\\\#;:,=~* an\n\r\t\u{8}\u{1b}\u{7f}\u{85}\u{2028}\u{202e}é🏠-]|[$%{]\\{|for){0,10}";

fn seeded(cases: u32) -> ProptestConfig {
    let rng_seed = RngSeed::Fixed(1);
    ProptestConfig { cases, rng_seed, failure_persistence: None, ..ProptestConfig::default() }
}

fn node_meta(config: String) -> Value {
    let host = HostFacts {
        hostname: "node".to_owned(),
        temporary: "/nonexistent".into(),
        environment: BTreeMap::new(),
        is_root: false,
        addresses: LazyCell::new(Vec::new),
        knows_servers: |_| false,
    };
    let options = Options { dev: true, ..Options::default() };
    let config = stead_config::resolve(&[("a.hcl".to_owned(), config)], &options, &host).unwrap();
    json!(config.client.unwrap().node.meta)
}

fn output(program: &str, args: &[&str]) -> String {
    let dir = tempfile::tempdir().unwrap();
    let out = Command::new(program).args(args).current_dir(&dir).output().unwrap();
    assert!(out.status.success(), "{out:?}");
    String::from_utf8(out.stdout).unwrap()
}

proptest! {
    #![proptest_config(seeded(256))]

    #[test]
    fn hcl_2_reads_strings_keys_values_and_comments(text in TEXT) {
        let value = json!([{ text.clone(): text }, 1, null]);
        let (comment, key, string) = (Comment(&text), HclKey(&text), HclString(&text));
        let file = format!("{comment}\na = {{\n{key} = {string}\n}}\nb = {}\n", HclValue(&value));
        prop_assert_eq!(parse_policy(&file).unwrap(), json!({"a": [value[0]], "b": value}));
    }

    #[test]
    fn hcl_1_reads_strings_and_comments(text in TEXT) {
        let (comment, string) = (Comment(&text), HclString(&text));
        let file = format!("{comment}\ntype = \"host\"\nparameters {{\na = {string}\n}}\n");
        let spec = parse_volume(&Source { name: "v.hcl".to_owned(), bytes: file.into() }).unwrap();
        prop_assert_eq!(&spec.volume["Parameters"], &json!({"a": text}));
    }

    #[test]
    fn the_agent_reads_names_strings_and_comments(text in TEXT) {
        let name = format!("k{text}");
        let (comment, key, string) = (Comment(&text), HclString(&name), HclString(&text));
        let meta = node_meta(format!("{comment}\nclient {{\nmeta {{\n{key} = {string}\n}}\n}}\n"));
        prop_assert_eq!(&meta[&name], &json!(text));
    }

    #[test]
    fn a_policy_for_secrets_has_exactly_its_path(text in TEXT) {
        let rules = |path: &str| parse_policy(&read_policy([path])).unwrap().to_string();
        let label = |path: &str| json!(format!("{SECRET_PREFIX}{path}")).to_string();
        prop_assert_eq!(rules(&text), rules("x").replace(&label("x"), &label(&text)));
    }

    #[test]
    fn go_templates_print_the_text(text in TEXT) {
        for template in [format!("x{}", GoText(&text)), format!("x{{{{ {} }}}}", GoString(&text))] {
            let printed = stead_template::show("t", &template, &Value::Null).unwrap();
            prop_assert_eq!(&printed[1..], text.as_bytes());
        }
    }

    #[test]
    fn compose_reads_values_and_comments(text in TEXT) {
        let comment = Comment(&text);
        let files = MemoryFiles::default()
            .with("/app/.env", format!("{comment}\nA={}\n", DotenvValue(&text)))
            .with("/app/compose.yaml", format!("{comment}\nservices: {{a: {{image: a}}}}"));
        let options = LoadOptions { directory: "/app".into(), ..LoadOptions::default() };
        let values = stead_compose::render(&files, &options, &[], &[]).unwrap().environment;
        prop_assert_eq!(&values["A"], &text);
    }

    #[test]
    fn toml_and_csv_read_the_text(text in TEXT) {
        let table: Value = toml::from_str(&format!("{0} = {0}", TomlString(&text))).unwrap();
        prop_assert_eq!(table, json!({ text.clone(): text }));
        let record = format!("{},b", CsvField(&text));
        let mut reader = csv::Reader::from_reader(record.as_bytes());
        prop_assert_eq!(Vec::from_iter(reader.headers().unwrap()), [text.as_str(), "b"]);
    }

    #[test]
    fn an_accepted_header_or_field_adds_no_other(text in TEXT) {
        for line in [HeaderLine::new("A", &text), HeaderLine::new(&text, "a")].into_iter().flatten() {
            prop_assert!(!line.to_string().contains(['\r', '\n']));
        }
        if let Some(field) = EtcField::new(&text) {
            prop_assert_eq!(format!("::1 {field} b").split('#').next().unwrap().split_whitespace().count(), 3);
        }
    }
}

proptest! {
    #![proptest_config(seeded(12))]

    #[test]
    fn shells_read_one_word(texts in prop::collection::vec(TEXT, 30)) {
        let (mut script, mut expected) = (vec![r"printf '%s\0'".to_owned()], String::new());
        for it in &texts {
            // systemd reads double quotes by the shell's rules.
            script.push(format!("{} {} {}", ShellWord(it), ShellQuoted(it), SystemdEnvValue(it)));
            expected.push_str(&format!("{it}\0").repeat(3));
        }
        for shell in ["sh", "bash"] {
            prop_assert_eq!(&output(shell, &["-c", &script.join(" ")]), &expected);
        }
    }

    #[test]
    fn ssh_reads_one_path(path in "/[ah %'\"\\\\#]{0,12}") {
        // `-G` prints the settings, and does not connect.
        let option = format!("UserKnownHostsFile={}", SshPath(&path));
        let settings = output("ssh", &["-G", "-F", "none", "-o", &option, "localhost"]);
        let found = settings.lines().find_map(|line| line.strip_prefix("userknownhostsfile "));
        prop_assert_eq!(found, Some(path.as_str()));
    }
}

#[test]
fn a_line_break_in_a_git_header_is_refused() {
    with_agent(STEAD, "", |lab| {
        let server = TcpListener::bind("127.0.0.1:0").unwrap();
        server.set_nonblocking(true).unwrap();
        let artifact = format!(
            "artifact {{\nsource = \"git::http://{}/r.git\"\nheaders {{ X-A = \"1\\r\\nX-B: 2\" }}\n}}",
            server.local_addr().unwrap()
        );
        let events = lab.batch("j", &task("t", "docker", "", &artifact, "true")).unwrap_err();
        assert!(events.contains("X-A") && !events.contains("X-B"), "{events}");
        assert!(server.accept().is_err());
    });
}

#[test]
fn vault_allow_extends_a_policy_whose_path_has_a_template_marker() {
    if !stead_testkit::require_root() {
        return;
    }
    let agent = stead_testkit::lab::Agent::with(STEAD, "acl { enabled = true }");
    let [_, out] =
        ["kv/${a}%{b}", "kv/c"].map(|path| agent.as_root(&["vault", "allow", "r", path]));
    assert!(String::from_utf8_lossy(&out.stdout).contains("kv/${a}%{b}, kv/c"), "{out:?}");
}
