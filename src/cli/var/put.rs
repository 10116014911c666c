//! ◇ `var put`: make a variable, or change it.

use std::io::Read as _;

use bytes::Bytes;
use http::Method;
use stead_api::decode;
use stead_api::variable::Variable;

use super::{refused, route, show};
use crate::cli::connection::Connection;
use crate::cli::exit::{Failure, Outcome};
use crate::cli::{output, spec};

/// Make a variable, or change it
///
/// What is typed can be seen by others on this machine while the command runs, and stays in the history of the shell:
/// secrets are better read from a file (key=@file) or from standard input (key=-).
#[derive(Debug, clap::Args)]
pub(in crate::cli) struct Args {
    /// Its path, or a file that describes it: @file, or - for standard input
    path: String,
    /// What it holds: key=value, key=@file, or key=- for standard input; an empty value removes an item of the file. The
    /// file that describes it may stand before them
    #[arg(value_name = "key=value")]
    items: Vec<String>,
    /// Only if it was last changed at this index [default: that in the file, or 0: only if it is new]
    #[arg(long, value_name = "INDEX")]
    check_index: Option<u64>,
    /// Whatever is there
    #[arg(long)]
    force: bool,
    /// What the file is, if its name does not end with it [default: json]
    #[arg(long = "in", value_parser = ["hcl", "json"])]
    form: Option<String>,
    /// How the variable is shown [default: none on a terminal, json elsewhere]
    #[arg(long, value_parser = ["go-template", "hcl", "json", "none", "table"])]
    out: Option<String>,
    /// What `-out go-template` makes of it, such as `{{.ModifyIndex}}`
    #[arg(long)]
    template: Option<String>,
    /// Also tell the index when the variable is shown
    #[arg(long)]
    verbose: bool,
}

pub(in crate::cli) async fn run(args: Args, connection: &Connection) -> Outcome {
    let variable = wanted(&args, connection)?;
    let check_index = args.check_index.unwrap_or(variable.modify_index);
    let index = check_index.to_string();
    let mut query = vec![("namespace", variable.namespace.as_str())];
    query.retain(|(_, namespace)| !namespace.is_empty());
    if !args.force {
        query.push(("cas", &index));
    }
    let what = "Error creating variable";
    let body = serde_json::to_vec(&variable).map_err(|error| Failure::of(what, &error))?;
    let path = route(&variable.path);
    let answer =
        connection.client().send(Method::PUT, &path, &query, Some(Bytes::from(body))).await;
    let made: Variable =
        answer.and_then(|answer| answer.json()).map_err(refused(what, check_index))?;
    let told =
        format!("Created variable \"{}\" with modify index {}", made.path, made.modify_index);
    let usual = if output::is_terminal() { "none" } else { "json" };
    match args.out.as_deref().unwrap_or(usual) {
        "none" => output::line(told),
        form => {
            if args.verbose {
                output::note(told);
            }
            output::line(show::text(&made, form, args.template.as_deref())?);
        }
    }
    Ok(0)
}

/// The variable that was asked for: what its file says, and over that what was typed.
fn wanted(args: &Args, connection: &Connection) -> Result<Variable, Failure> {
    let is_file = |word: &str| word == "-" || word.starts_with('@');
    let words: Vec<&str> =
        std::iter::once(&args.path).chain(&args.items).map(String::as_str).collect();
    let (path, words) = match words.split_first() {
        Some((path, rest)) if !is_file(path) => (path.trim_matches('/'), rest),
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
        Some(word) => described(word, args.form.as_deref())?,
        None => Variable::default(),
    };
    let namespace = connection.namespace().unwrap_or_else(|| variable.namespace.clone());
    if namespace != variable.namespace || !(path.is_empty() || path == variable.path) {
        // A copy of another: its index says nothing here.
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
            return Err(Failure::new(format!("`{item}` is not of the form key=value")));
        };
        if name.is_empty() {
            return Err(Failure::new(format!("`{item}` names no key: write key=value")));
        }
        match value_of(value)? {
            value if value.is_empty() => drop(held.remove(name)),
            value => drop(held.insert(name.to_owned(), value)),
        }
    }
    Ok(variable)
}

/// What a file says, `-` or `@file`.
pub(super) fn described(word: &str, form: Option<&str>) -> Result<Variable, Failure> {
    let path = word.strip_prefix('@').unwrap_or(word);
    let end = std::path::Path::new(path).extension().and_then(|end| end.to_str());
    let form = end.filter(|end| ["hcl", "json"].contains(end)).or(form).unwrap_or("json");
    let said = spec::read(path, form == "json", spec::variable)?;
    decode::from_value(said).map_err(|error| Failure::of(&format!("Error parsing {path}"), &error))
}

/// A value as it was typed, or what it names.
fn value_of(word: &str) -> Result<String, Failure> {
    let mut text = String::new();
    if word == "-" {
        std::io::stdin()
            .read_to_string(&mut text)
            .map_err(|error| Failure::of("read standard input", &error))?;
    } else if let Some(path) = word.strip_prefix('@') {
        text = std::fs::read_to_string(path)
            .map_err(|error| Failure::of(&format!("read {path}"), &error))?;
    } else {
        // A backslash keeps what follows from being the name of a file.
        word.strip_prefix('\\')
            .filter(|rest| rest.starts_with('@'))
            .unwrap_or(word)
            .clone_into(&mut text);
    }
    Ok(text)
}
