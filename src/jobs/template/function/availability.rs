//! Lists the functions that a template needs, and why some of them always fail.
//! Pure: no I/O, clock or randomness.

use stead_model::Timestamp;

use super::{Functions, consul_vault, find};
use crate::Settings;
use crate::data_source::EmptyDataSource;
use crate::go::{Argument, Template};

/// Returns the functions that a render of `text` calls and that a node can deny. Returns nothing if
/// the template has a syntax error. Empty delimiters mean `{{` and `}}`.
pub fn called_functions(text: &str, delimiters: (&str, &str)) -> Vec<String> {
    let settings = Settings::new(Timestamp(0), [0; 32]);
    let functions = Functions::new(&settings, &EmptyDataSource);
    let Ok(template) = Template::parse("", text, delimiters, &functions) else { return Vec::new() };
    let is_deniable = |name: &&str| *name == "executeTemplate" || find(name).is_some();
    template.called_functions().into_iter().filter(is_deniable).map(str::to_owned).collect()
}

/// Returns the names of the services that `text` can list, in lower case. `*` stands for any name.
pub fn listed_services(text: &str, delimiters: (&str, &str)) -> Vec<String> {
    let settings = Settings::new(Timestamp(0), [0; 32]);
    let functions = Functions::new(&settings, &EmptyDataSource);
    let Ok(template) = Template::parse("", text, delimiters, &functions) else { return Vec::new() };
    let mut names = Vec::new();
    for call in template.calls() {
        let query = match call.function {
            "service" | "connect" => call.arguments.first(),
            "nomadService" => call.arguments.last(),
            "services" | "nomadServices" => None,
            "node" if text.contains("Services") => None,
            _ => continue,
        };
        let query = match query {
            Some(Argument::Literal(query)) => String::from_utf8_lossy(query).to_lowercase(),
            Some(Argument::Computed(_)) | None => "*".to_owned(),
        };
        let tagged = query.split(['@', '~', '|', '?']).next().unwrap_or_default();
        names.extend(tagged.rsplit('.').next().map(str::to_owned));
    }
    names
}

/// Returns the cause and the alternative if `function` fails on every node.
pub fn unavailable_function(function: &str) -> Option<&'static str> {
    let is_stub = consul_vault::FUNCTIONS.iter().any(|stubs| stubs.names.contains(&function));
    Some(match function {
        "caLeaf" | "caRoots" | "connect" => {
            "it requires Consul Connect's API, which stead lacks; hint: use `service`, or an upstream"
        }
        "keyExistsGet" => "Nomad does not have it either; hint: use `keyExists` and `key`",
        _ if is_stub => {
            "it requires Consul's partitions or peerings, which stead does not support; hint: \
             remove the call"
        }
        "plugin" => "plugins are not supported; hint: run the program in a prestart task",
        _ if function.starts_with("sprig_gen")
            || matches!(function, "sprig_buildCustomCert" | "sprig_derivePassword") =>
        {
            "generating keys and certificates is not supported; hint: store them with `stead var \
             put` and read them with `nomadVar`"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::{TABLES, sprig};
    use super::*;

    #[test]
    fn only_unconditional_calls_are_listed() {
        for (text, expected) in [
            (r#"{{ key "a" | toUpper }} key {{/* secret */}} {{ "tree" }}"#, "key toUpper"),
            (
                r#"{{ with nomadVar "a" }}{{ (node).Node }}{{ else }}{{ ls "" }}{{ end }}"#,
                "node nomadVar",
            ),
            (r#"{{ if env "A" }}{{ key "a" }}{{ end }}{{ or (file "b") (ls "c") }}"#, "env file"),
            (r#"{{ define "a" }}{{ key "a" }}{{ end }}{{ printf "" }}"#, ""),
            (
                r#"{{ define "a" }}{{ key "a" }}{{ template "a" }}{{ end }}{{ template "a" }}"#,
                "key",
            ),
            (r#"{{ key "a" "#, ""),
        ] {
            assert_eq!(called_functions(text, ("", "")).join(" "), expected, "{text}");
        }
        assert_eq!(called_functions(r#"{{ key "a" }}[[ env "b" ]]"#, ("[[", "]]")), ["env"]);
    }

    #[test]
    fn listed_services_have_no_tags_or_filters() {
        let text = r#"{{ service "v1.2.Web@dc|any" }}{{ nomadService 1 "k" "db" }}{{ key "a" }}
            {{ service (env "A") }}"#;
        assert_eq!(listed_services(text, ("", "")), ["web", "db", "*"]);
    }

    #[test]
    fn unavailable_functions_are_exactly_the_stubs() {
        let settings = Settings { denied: Vec::new(), ..Settings::new(Timestamp(0), [0; 32]) };
        for (prefix, tables) in [("", TABLES), ("sprig_", sprig::TABLES)] {
            for name in tables.iter().copied().flatten().flat_map(|function| function.names) {
                let name = format!("{prefix}{name}");
                let text = format!("{{{{ {name} }}}}");
                let output = crate::render("t", &text, &settings, &EmptyDataSource).output;
                let is_stub = output.is_err_and(|error| {
                    ["not configured", "not supported"]
                        .iter()
                        .any(|text| error.message.contains(text))
                });
                assert_eq!(unavailable_function(&name).is_some(), is_stub, "{name}");
            }
        }
    }
}
