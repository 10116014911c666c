//! Generates `docs/reference/cli.md` from the command tree, and tests that it is complete and up to date.
//!
//! Test-only. To regenerate the page, run `STEAD_UPDATE_DOCS=1 cargo test --lib cli::reference`.

use std::fmt::Write as _;

use clap::{Arg, Command};
use stead_sys::sort::Order as _;

use super::compat;

const INTRODUCTION: &str = include_str!("reference_intro.md");

/// Returns the command tree with global flags and defaults filled in.
pub(super) fn built_program() -> Command {
    let mut program = super::program().disable_help_subcommand(true);
    program.build();
    program
}

/// Returns `program` and all its subcommands, depth first, each with its full path.
fn all_commands(program: &Command) -> Vec<(String, &Command)> {
    let mut subcommands: Vec<&Command> = program.get_subcommands().collect();
    subcommands.order_by_key(|command| command.get_name());
    let name = program.get_name();
    let nested = subcommands.into_iter().flat_map(all_commands);
    let nested = nested.map(|(path, command)| (format!("{name} {path}"), command));
    std::iter::once((name.to_owned(), program)).chain(nested).collect()
}

/// Like [`all_commands`], without hidden aliases.
pub(super) fn visible_commands(program: &Command) -> Vec<(String, &Command)> {
    all_commands(program).into_iter().filter(|(_, command)| !command.is_hide_set()).collect()
}

fn reference() -> String {
    let program = built_program();
    let mut page = INTRODUCTION.to_owned();
    page += "\n## Global flags\n\n";
    page += &argument_table(program.get_arguments().filter(|arg| arg.is_global_set()));
    page += "\n## Commands\n\n";
    page += &command_table(&program, "stead");
    page += "\n## Aliases\n\n| Command | Description |\n|---|---|\n";
    for alias in program.get_subcommands().filter(|command| command.is_hide_set()) {
        writeln!(page, "| `stead {}` | {} |", alias.get_name(), about(alias)).unwrap();
    }
    for (path, command) in visible_commands(&program).into_iter().skip(1) {
        page += &section(&path, command);
    }
    page
}

fn section(path: &str, command: &Command) -> String {
    let level = if path.matches(' ').count() == 1 { "##" } else { "###" };
    let usage = command.get_overridden_usage().unwrap();
    let mut text =
        format!("\n{level} {path}\n\n{}\n\n```text\n{usage}\n```\n", description(command));
    if command.has_subcommands() {
        text += "\n";
        text += &command_table(command, path);
    }
    let is_listed =
        |arg: &&Arg| !arg.is_global_set() && !arg.is_hide_set() && arg.get_id() != "help";
    let (positionals, flags): (Vec<&Arg>, Vec<&Arg>) =
        command.get_arguments().filter(is_listed).partition(|arg| arg.is_positional());
    if !positionals.is_empty() || !flags.is_empty() {
        text += "\n";
        text += &argument_table(positionals.into_iter().chain(flags));
    }
    let ignored = compat::flags(path.trim_start_matches("stead "));
    let ignored: Vec<String> = ignored.map(|(name, _)| format!("`-{name}`")).collect();
    if !ignored.is_empty() {
        writeln!(text, "\nAccepted and ignored, with a warning: {}.", ignored.join(", ")).unwrap();
    }
    text
}

fn about(command: &Command) -> String {
    command.get_about().map(ToString::to_string).unwrap_or_default()
}

/// Converts a command's long help to Markdown. Its indented paragraphs are example commands.
fn description(command: &Command) -> String {
    let Some(long) = command.get_long_about() else {
        return format!("{}.", escape(&about(command)));
    };
    let long = long.to_string().replacen("\n\n", ".\n\n", 1);
    let paragraphs = long.split("\n\n").map(|paragraph| match paragraph.strip_prefix("  ") {
        Some(example) => format!("```sh\n{example}\n```"),
        None => escape(paragraph),
    });
    paragraphs.collect::<Vec<_>>().join("\n\n").replace("```\n\n```sh\n", "")
}

fn command_table(parent: &Command, path: &str) -> String {
    let mut commands: Vec<&Command> =
        parent.get_subcommands().filter(|command| !command.is_hide_set()).collect();
    commands.order_by_key(|command| command.get_name());
    let mut table = "| Command | Description |\n|---|---|\n".to_owned();
    for command in commands {
        let (name, about) = (command.get_name(), escape(&about(command)));
        let anchor = format!("{}-{name}", path.replace(' ', "-"));
        writeln!(table, "| [`{name}`](#{anchor}) | {about} |").unwrap();
    }
    table
}

fn argument_table<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let mut table = "| Argument | Description |\n|---|---|\n".to_owned();
    for arg in args {
        let cells = [format!("`{}`", syntax(arg)), escape(&help(arg))];
        let [syntax, help] = cells.map(|cell| cell.replace('|', r"\|").replace('\n', " "));
        writeln!(table, "| {syntax} | {help} |").unwrap();
    }
    table
}

/// Returns an argument as users type it, such as `-var <NAME=VALUE>` or `[<task>]`.
fn syntax(arg: &Arg) -> String {
    if arg.is_positional() {
        return super::usage::positional(arg);
    }
    let names = arg.get_short().map(String::from).into_iter().chain(arg.get_long().map(Into::into));
    let aliases = arg.get_all_aliases().unwrap_or_default().into_iter().map(String::from);
    let names = names.chain(aliases).map(|name| format!("-{name}")).collect::<Vec<_>>().join(", ");
    match arg.get_value_names().filter(|_| arg.get_action().takes_values()) {
        Some([value, ..]) if arg.is_require_equals_set() => format!("{names}[=<{value}>]"),
        Some([value, ..]) => format!("{names} <{value}>"),
        _ => names,
    }
}

/// Returns an argument's help, followed by the details that clap appends to it.
fn help(arg: &Arg) -> String {
    let mut text = arg.get_help().map(ToString::to_string).unwrap_or_default();
    if !arg.get_action().takes_values() {
        return text;
    }
    if let Some(name) = arg.get_env() {
        write!(text, " [env: `{}`]", name.display()).unwrap();
    }
    if let Some(default) = arg.get_default_values().first().filter(|value| !value.is_empty()) {
        write!(text, " [default: {}]", default.display()).unwrap();
    }
    let values = arg.get_possible_values();
    if !values.is_empty() && !arg.is_require_equals_set() {
        let values: Vec<&str> = values.iter().map(clap::builder::PossibleValue::get_name).collect();
        write!(text, " [possible values: {}]", values.join(", ")).unwrap();
    }
    text
}

/// Escapes `<` outside code spans, where Markdown would read it as an HTML tag.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(position, part)| match position % 2 {
        0 => part.replace('<', r"\<"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// Returns the commands and arguments below `program` that have no help text.
fn undocumented(program: &Command) -> Vec<String> {
    let mut missing = Vec::new();
    for (path, command) in all_commands(program) {
        if about(command).trim().is_empty() {
            missing.push(path.clone());
        }
        let has_help = |arg: &Arg| arg.get_help().is_some_and(|help| !help.to_string().is_empty());
        let args = command.get_arguments().filter(|arg| !has_help(arg));
        missing.extend(args.map(|arg| format!("{path}: {}", arg.get_id())));
    }
    missing
}

#[test]
fn every_command_and_argument_has_help() {
    assert_eq!(undocumented(&built_program()), [""; 0]);
}

#[test]
fn missing_help_is_detected() {
    let run = Command::new("run").arg(Arg::new("detach").long("detach"));
    let program = Command::new("stead").about("Orchestrator").subcommand(run);
    assert_eq!(undocumented(&program), ["stead run", "stead run: detach"]);
}

/// A doc comment on an enum variant replaces the one on its arguments, including the long help.
#[test]
fn long_help_is_not_shadowed() {
    let program = built_program();
    let run = program.find_subcommand("job").and_then(|job| job.find_subcommand("run")).unwrap();
    assert!(run.get_long_about().unwrap().to_string().contains("Exits with 0"));
}

#[test]
fn the_reference_page_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/cli.md");
    let expected = reference();
    if std::env::var_os("STEAD_UPDATE_DOCS").is_some() {
        std::fs::write(path, &expected).unwrap();
    }
    let actual = std::fs::read_to_string(path).unwrap();
    let line = actual.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count() + 1;
    assert!(
        actual == expected,
        "docs/reference/cli.md is out of date from line {line}; regenerate it with \
         `STEAD_UPDATE_DOCS=1 cargo test --lib cli::reference`"
    );
}
