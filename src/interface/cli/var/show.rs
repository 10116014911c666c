//! Formats a variable as a table, JSON, a Go template, or HCL that `var put` can read back.
//! Pure: no I/O, clock or randomness.

use serde_json::json;
use stead_api::variable::Variable;
use stead_sys::escape::{HclKey, HclString, HclValue};

use crate::exit::Failure;
use crate::format::time;
use crate::output::pairs;
use crate::output_format;

/// Formats the variable in the named output format. An unknown name gives a table.
pub(super) fn text(
    variable: &Variable,
    format: &str,
    template: Option<&str>,
) -> Result<String, Failure> {
    Ok(match format {
        "go-template" => output_format::render_template(template, &json!(variable))?,
        // Serializing a `Variable` cannot fail.
        "json" => serde_json::to_string_pretty(variable).unwrap_or_default(),
        "hcl" => hcl(variable),
        _ => table(variable),
    })
}

fn items(variable: &Variable) -> impl Iterator<Item = (&str, &String)> {
    variable.items.iter().flat_map(|items| &items.0).map(|(name, value)| (name.as_str(), value))
}

fn table(variable: &Variable) -> String {
    let mut rows = vec![
        ("Namespace", variable.namespace.clone()),
        ("Path", variable.path.clone()),
        ("Create Time", time(variable.create_time)),
    ];
    if variable.modify_time != variable.create_time {
        rows.push(("Modify Time", time(variable.modify_time)));
    }
    rows.push(("Check Index", variable.modify_index.to_string()));
    let items: Vec<(&str, String)> =
        items(variable).map(|(name, value)| (name, value.clone())).collect();
    format!("{}\n\nItems\n{}", pairs(&rows), pairs(&items))
}

fn hcl(variable: &Variable) -> String {
    let items: Vec<(String, String)> = items(variable)
        .map(|(name, value)| {
            (HclKey(name).to_string(), HclValue(&serde_json::json!(value)).to_string())
        })
        .collect();
    let width = items.iter().map(|(name, _)| name.len()).max().unwrap_or(0).min(1024);
    let lines = items.iter().map(|(name, value)| format!("  {name:width$} = {value}"));
    let items = lines.collect::<Vec<_>>().join("\n");
    let Variable { create_index, modify_index, create_time, modify_time, .. } = variable;
    format!(
        "\nnamespace    = {}\npath         = {}\ncreate_index = {create_index}  # Set by server\n\
         modify_index = {modify_index}  # Set by server; consulted for check-and-set\n\
         create_time  = {create_time}   # Set by server\nmodify_time  = {modify_time}   # Set by server\n\n\
         items = {{\n{items}\n}}\n",
        HclString(&variable.namespace),
        HclString(&variable.path),
    )
}

#[cfg(test)]
mod tests {
    use stead_api::decode;
    use stead_model::Items;

    use super::*;
    use crate::spec;

    #[test]
    fn hcl_output_round_trips_through_put() {
        let items = [
            ("plain", "v"),
            ("with-dash", "a \"quoted\" ${name}"),
            ("1", "two\nlines\t%{ if x }\u{1}"),
            ("ünï", ""),
        ];
        let items = items.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let variable = Variable {
            namespace: "default".into(),
            path: "conf/app".into(),
            modify_index: 7,
            create_time: 1_795_377_181_221_617_932,
            items: Some(Items(items.into())),
            ..Variable::default()
        };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("spec.hcl");
        std::fs::write(&path, text(&variable, "hcl", None).unwrap()).unwrap();
        let document = spec::read(&path.to_string_lossy(), false, spec::variable).unwrap();
        assert_eq!(decode::from_value::<Variable>(document).unwrap(), variable);
    }
}
