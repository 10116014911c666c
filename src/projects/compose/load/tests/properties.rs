//! Rules that hold for every input.

use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use serde_json::json;

use super::{LoadOptions, load, load_files, memory, options, web};
use crate::load::schema::{SERVICE, Shape};

const ANY_TEXT: &str = "([ -~]|[\n\t$\"'\\\\{}: #]|\\PC){0,12}";

fn service_keys() -> Vec<&'static str> {
    let Shape::Object(fields) = SERVICE else { unreachable!() };
    fields.iter().map(|field| field.name).collect()
}

/// Small YAML values, mostly of the wrong type.
fn value() -> impl Strategy<Value = String> {
    let scalar = prop_oneof![
        "[-0-9]{0,3}[a-z]?",
        "\"[a-c0-9:/=.,${}é~ -]{0,8}\"",
        select(vec!["true", "web", "!reset", "!override []", "all", "$A"]).prop_map(str::to_owned),
    ];
    let keys =
        vec!["source", "target", "type", "test", "web", "path", "service", "soft", "default"];
    scalar.prop_recursive(3, 8, 3, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..3)
                .prop_map(|items| format!("[{}]", items.join(", "))),
            (select(keys.clone()), inner).prop_map(|(key, value)| format!("{{{key}: {value} }}")),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 500, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_value_or_env_file_causes_a_panic(key in select(service_keys()), value in value(), dotenv in ANY_TEXT) {
        let compose = web(&format!("{key}: {value}"));
        crate::fuzz::check(&compose);
        crate::fuzz::check(&format!("{compose}\u{c}A={dotenv}"));
    }

    #[test]
    fn a_variable_arrives_unchanged_and_stays_marked(value in ANY_TEXT) {
        let files = memory(&[("compose.yaml", &web("environment: [\"A=<${V}>\"]\ncommand: [$V]"))]);
        let environment = [("V".to_owned(), value.clone())].into();
        let project = load(&files, &LoadOptions { environment, ..options() }).unwrap().project;
        let (web, marker) = (&project.services[0], if value.is_empty() { "<>" } else { "<${V}>" });
        prop_assert_eq!(web.environment["A"].as_str(), format!("<{value}>"));
        prop_assert_eq!(web.environment["A"].redacted(), marker);
        prop_assert_eq!(web.command.as_ref().unwrap()[0].as_str(), value);
    }

    #[test]
    fn quoted_words_are_split_back(words in prop::collection::vec(ANY_TEXT, 0..4)) {
        let quoted: Vec<_> = words.iter().map(|word| format!("'{}'", word.replace('\'', "'\\''"))).collect();
        let source = crate::Text::literal(quoted.join(" "), &crate::Location::default());
        let split = crate::load::words::split(&source).unwrap().words;
        prop_assert_eq!(split.iter().map(|word| word.as_str().to_owned()).collect::<Vec<_>>(), words);
    }

    #[test]
    fn the_printed_project_loads_to_itself(text in ANY_TEXT) {
        let text = json!(text.replace('$', "$$"));
        let keys = format!(
            "command: [{text}]\nenvironment: {{A: {text}}}\nports: [1-2:3-4]\nvolumes: [./a:/a:ro]\n\
             mem_limit: 1m\nstop_grace_period: 1.5s\ngpus: all\nextra_hosts: [a:::1]"
        );
        let first = load_files(&[("compose.yaml", &web(&keys))]).unwrap();
        for printed in [first.to_yaml(), first.to_json()] {
            prop_assert_eq!(load_files(&[("compose.yaml", &printed)]).unwrap().to_json(), first.to_json());
        }
    }
}
