//! The `var put` command.

use std::borrow::Cow;

use stead_api::decode;
use stead_api::variable::Variable;
use stead_api_client::v1;
use stead_model::reason::Refusal;
use stead_model::variable::trim_path;
use stead_sys::text;

use super::{show, write_failed};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::{input, output, spec};

/// Create or update a variable
///
/// Arguments are visible to other users of the host and are saved in the shell history. Pass
/// secrets from a file (key=@FILE) or from stdin (key=-).
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Variable path, or a variable specification: @FILE, or `-` for stdin
    path: String,
    /// Items as key=value, key=@FILE, or key=- for stdin. They override the items of a preceding
    /// specification file, and an empty value removes one
    #[arg(value_name = "key=value")]
    items: Vec<String>,
    /// Write only if the variable's modify index equals this value [default: the index in the
    /// specification, or 0, which only creates]
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    /// Overwrite the variable without checking its modify index
    #[arg(long)]
    force: bool,
    /// Format of the specification, if its file extension is not .hcl or .json [default: json]
    #[arg(long = "in", value_parser = ["hcl", "json"])]
    format: Option<String>,
    /// Output format [default: none on a terminal, otherwise json]
    #[arg(long, value_parser = ["go-template", "hcl", "json", "none", "table"])]
    out: Option<String>,
    /// Go template for `-out go-template`, such as `{{.ModifyIndex}}`
    #[arg(long)]
    template: Option<String>,
    /// Also print the new modify index to stderr when the variable is printed
    #[arg(long)]
    verbose: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let variable = build_variable(&args, connection)?;
    let check_index =
        args.check_index.or_else(|| Some(variable.modify_index).filter(|index| *index > 0));
    let index = check_index.unwrap_or(0).to_string();
    let mut query = vec![("namespace", variable.namespace.as_str())];
    query.retain(|(_, namespace)| !namespace.is_empty());
    if !args.force {
        query.push(("cas", &index));
    }
    let context = "Error creating variable";
    let call = v1::put_variable(trim_path(&variable.path)).query(&query).body(&variable);
    let response = connection.client().respond(&call).await;
    let stored: Variable = response
        .and_then(|response| response.json())
        .map_err(write_failed(context, check_index))
        .map_err(with_path_hint)?;
    let message =
        format!("Created variable \"{}\" with modify index {}", stored.path, stored.modify_index);
    let default_format = if output::is_terminal() { "none" } else { "json" };
    match args.out.as_deref().unwrap_or(default_format) {
        "none" => output::line(message),
        format => {
            if args.verbose {
                output::note(message);
            }
            output::line(show::text(&stored, format, args.template.as_deref())?);
        }
    }
    Ok(0)
}

/// Builds the variable to write: the specification file, overridden by the command line.
fn build_variable(args: &Args, connection: &Connection) -> Result<Variable, Failure> {
    let is_file = |word: &str| word == "-" || word.starts_with('@');
    let words: Vec<&str> =
        std::iter::once(&args.path).chain(&args.items).map(String::as_str).collect();
    let (path, words) = match words.split_first() {
        Some((path, rest)) if !is_file(path) => (trim_path(path), rest),
        _ => ("", words.as_slice()),
    };
    let (file, items) = match words.split_first() {
        Some((file, rest)) if is_file(file) => (Some(*file), rest),
        _ => (None, words),
    };
    if file.is_none() && items.is_empty() {
        return Err(Failure::new("Must supply data"));
    }
    let mut variable = match file {
        Some(word) => read_spec(word, args.format.as_deref())?,
        None => Variable::default(),
    };
    let namespace = connection.namespace().unwrap_or_else(|| variable.namespace.clone());
    if namespace != variable.namespace || !(path.is_empty() || path == variable.path) {
        // The specification is being copied to another path or namespace, so its index does not
        // apply.
        variable.modify_index = 0;
    }
    variable.namespace = namespace;
    if !path.is_empty() {
        path.clone_into(&mut variable.path);
    }
    if variable.path.is_empty() {
        return Err(Failure::new("Must supply a path: var put <path> key=value"));
    }
    let held = &mut variable.items.get_or_insert_default().0;
    for item in items {
        let Some((name, value)) = item.split_once('=') else {
            return Err(Failure::new(format!("invalid item `{item}`: expected key=value")));
        };
        if name.is_empty() {
            return Err(Failure::new(format!("invalid item `{item}`: the key is empty")));
        }
        match value_of(value)? {
            value if value.is_empty() => drop(held.remove(name)),
            value => drop(held.insert(name.to_owned(), value)),
        }
    }
    Ok(variable)
}

/// Reads a variable specification from `@file`, or from stdin for `-`.
pub(super) fn read_spec(word: &str, format: Option<&str>) -> Result<Variable, Failure> {
    let path = word.strip_prefix('@').unwrap_or(word);
    let is_hcl = text::has_extension(path, &["hcl"])
        || format == Some("hcl") && !text::has_extension(path, &["json"]);
    let document = spec::read(path, !is_hcl, spec::variable)?;
    decode::from_value(document)
        .map_err(|error| Failure::with_context(&format!("Error parsing {path}"), &error))
}

/// Resolves an item's value: a literal, `@file`, or `-` for stdin.
pub(crate) fn value_of(word: &str) -> Result<String, Failure> {
    if word == "-" || word.starts_with('@') {
        return file_value(word.strip_prefix('@').unwrap_or(word));
    }
    // `\@` escapes a literal value that starts with `@`.
    Ok(word.strip_prefix('\\').filter(|rest| rest.starts_with('@')).unwrap_or(word).to_owned())
}

/// Reads a value from a file. UTF-8 is stored byte for byte, and UTF-16 is converted.
fn file_value(path: &str) -> Result<String, Failure> {
    let name = if path == "-" { "stdin" } else { path };
    let context = format!("failed to read {name}");
    let bytes = input::bytes(path).map_err(|error| Failure::with_context(&context, &error))?;
    let value = match String::from_utf8(bytes) {
        Ok(value) => value,
        Err(error) => text::decode(error.as_bytes()).map(Cow::into_owned).map_err(|error| {
            Failure::with_context(&context, &error).hint("encode binary data with `base64`")
        })?,
    };
    let invisible = [
        (value.starts_with(text::BOM), "a byte order mark (BOM)"),
        (value.ends_with('\r') || value.ends_with("\r\n"), "a carriage return (CRLF line ending)"),
        (value.contains('\0'), "NUL bytes, as UTF-16 does"),
    ];
    for (_, found) in invisible.into_iter().filter(|(is_found, _)| *is_found) {
        output::note(format!("warning: {name} contains {found}; the value is stored unchanged"));
    }
    Ok(value)
}

/// Explains a rejected path. The server's text is Nomad's, which does not state the rule.
fn with_path_hint(failure: Failure) -> Failure {
    if Refusal::of(&failure.text) != Some(Refusal::InvalidPath) {
        return failure;
    }
    failure.hint(
        "a path has 1 to 128 characters: letters, digits, `-`, `_`, `~` and `/`, and below \
         `nomad/jobs/` also dots",
    )
}
