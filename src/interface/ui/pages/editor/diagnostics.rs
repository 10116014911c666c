//! Turns the API's error and warning texts into problems with a line.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeSet;

use stead_model::reason::Refusal;

use super::outline::{Item, is_name_char, outline};
use crate::html::{Problem, format};

const FILES_ADVICE: &str = "The agent cannot read your files. Paste the file's contents here, or \
                            submit the job with `stead job run`.";
/// Maximum number of problems for which a line is searched.
const MAX_LOCATED: usize = 50;
/// Names that occur in messages without referring to the item of that name.
const COMMON_WORDS: [&str; 7] = ["job", "group", "task", "name", "type", "value", "to"];

/// Splits the error of `/v1/jobs/parse`, in which each diagnostic is followed by its source line.
pub(super) fn from_parser(text: &str) -> Vec<Problem> {
    let mut problems: Vec<Problem> = Vec::new();
    for line in text.trim_start_matches("Failed to parse job: ").lines() {
        let is_excerpt = line.split_once(" |").is_some_and(|(margin, _)| {
            margin.starts_with("  ") && margin.trim().bytes().all(|byte| byte.is_ascii_digit())
        });
        if is_excerpt || line.trim().is_empty() {
            continue;
        }
        if let Some(last) = problems.last_mut().filter(|_| line.starts_with(' ')) {
            last.message.extend(["\n", line]);
            continue;
        }
        let mut problem = positioned(line).unwrap_or_else(|| unpositioned(line));
        problem.message = if Refusal::of(line) == Some(Refusal::FilesDisabled) {
            FILES_ADVICE.to_owned()
        } else {
            problem.message.replacen("; ", ". ", 1)
        };
        problems.push(problem);
    }
    problems
}

/// Reads `<file>:<line>,<column>-<end>: <message>`.
fn positioned(text: &str) -> Option<Problem> {
    let (file, rest) = text.split_once(':')?;
    let field = match file {
        "input.hcl" => "source",
        "input.hcl-variables" => "variables",
        _ => return None,
    };
    let (span, message) = rest.split_once(": ")?;
    let (line, column) = span.split_once('-')?.0.split_once(',')?;
    let (line, column) = (line.parse().ok()?, column.parse().ok()?);
    Some(Problem { field, line, column, message: message.to_owned() })
}

pub(super) fn unpositioned(message: &str) -> Problem {
    Problem { message: format::capitalize(message), ..Problem::default() }
}

/// Whether an error is a list of validation errors, which the API returns with status 500.
pub(super) fn is_list(text: &str) -> bool {
    text.lines().next().and_then(list_header).is_some()
}

/// Splits `<prefix>: 2 errors occurred:` into the prefix and the count.
fn list_header(line: &str) -> Option<(&str, usize)> {
    let endings = [" error occurred:", " errors occurred:", " warning:", " warnings:"];
    let rest = endings.iter().find_map(|ending| line.strip_suffix(ending))?;
    let (prefix, count) = rest.rsplit_once(": ").unwrap_or(("", rest));
    Some((prefix, count.parse().ok()?))
}

/// One entry of nested lists, with the prefixes of the lists that contain it.
#[derive(Debug)]
struct Entry<'a> {
    prefixes: Vec<&'a str>,
    text: String,
}

fn flatten(text: &str) -> Vec<Entry<'_>> {
    // The prefix of each open list, and the number of its entries that have not started.
    let mut lists: Vec<(&str, usize)> = Vec::new();
    let mut entries: Vec<Entry<'_>> = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let bullet = line.strip_prefix("* ");
        if let Some(last) = entries.last_mut().filter(|_| bullet.is_none()) {
            last.text.extend(["\n", line]);
            continue;
        }
        while lists.pop_if(|(_, remaining)| *remaining == 0).is_some() {}
        if let Some((_, remaining)) = lists.last_mut() {
            *remaining -= 1;
        }
        let line = bullet.unwrap_or(line);
        if let Some(list) = list_header(line) {
            lists.push(list);
        } else {
            let prefixes = lists.iter().map(|(prefix, _)| *prefix).filter(|it| !it.is_empty());
            entries.push(Entry { prefixes: prefixes.take(8).collect(), text: line.to_owned() });
        }
    }
    entries
}

/// Splits a list of validation errors or warnings, and finds the line of each in `source`.
pub(super) fn from_admission(text: &str, source: &str) -> Vec<Problem> {
    let items = outline(source);
    let problem = |(position, entry): (usize, Entry<'_>)| {
        let whole = format!("{}: {}", entry.prefixes.join(": "), entry.text);
        let in_prefix = |noun| entry.prefixes.iter().find_map(|prefix| subject(prefix, noun));
        let (group, task) = (in_prefix("Task group"), in_prefix("Task"));
        let group = group.or_else(|| in_prefix("Group"));
        let named = [
            group.or_else(|| quoted_after(&whole, "group \"")),
            task.or_else(|| quoted_after(&whole, "task \"")),
        ];
        let line = match position {
            MAX_LOCATED.. => None,
            _ if source.trim_start().starts_with('{') => line_in_json(source, named),
            _ => line_in_hcl(&items, named, &whole),
        };
        let context = match (group, task) {
            (_, Some(task)) => format!("Task “{task}”: "),
            (Some(group), None) => format!("Group “{group}”: "),
            (None, None) => String::new(),
        };
        let is_kept = |prefix: &&str| !prefix.starts_with("Task ") && !prefix.starts_with("Group ");
        let mut parts: Vec<&str> = entry.prefixes.iter().copied().filter(is_kept).collect();
        parts.push(&entry.text);
        let message = format::capitalize(&format!("{context}{}", parts.join(": ")));
        Problem { field: "source", line: line.unwrap_or(0), column: 0, message }
    };
    flatten(text).into_iter().enumerate().map(problem).collect()
}

/// Returns the name in `<noun> <name> validation failed` or `<noun> "<name>" has warnings`.
fn subject<'a>(prefix: &'a str, noun: &str) -> Option<&'a str> {
    let rest = prefix.strip_prefix(noun)?.strip_prefix(' ')?;
    let name =
        rest.strip_suffix(" validation failed").or_else(|| rest.strip_suffix(" has warnings"));
    name.filter(|name| !name.starts_with("group ")).map(|name| name.trim_matches('"'))
}

fn quoted_after<'a>(text: &'a str, marker: &str) -> Option<&'a str> {
    Some(text.split_once(marker)?.1.split_once('"')?.0)
}

/// Returns the line of the item that the message mentions, or else of its task or group.
fn line_in_hcl(
    items: &[Item<'_>],
    [group, task]: [Option<&str>; 2],
    message: &str,
) -> Option<usize> {
    let mut scope = items.iter().find(|item| item.name == "job")?;
    for (name, label) in [("group", group), ("task", task)] {
        let is_named = |item: &&Item<'_>| item.name == name && Some(item.label) == label;
        scope = within(items, scope).find(is_named).unwrap_or(scope);
    }
    // A name in backticks is the most precise.
    let mut quoted = message.split('`').skip(1).step_by(2).take(4);
    if let Some(item) =
        quoted.find_map(|name| only(within(items, scope).filter(|item| item.name == name)))
    {
        return Some(*item.lines.start());
    }
    // Messages have the names of the API, such as `KillTimeout` for `kill_timeout`.
    let message = message.to_lowercase().replace('_', "");
    let words: BTreeSet<&str> = message.split(|c| !is_name_char(c)).collect();
    let is_mentioned = |item: &&Item<'_>| {
        words.contains(item.name.replace('_', "").as_str()) && !COMMON_WORDS.contains(&item.name)
    };
    // Descend while exactly one child is mentioned.
    while let Some(child) = only(children(items, scope).filter(is_mentioned)) {
        scope = child;
    }
    // The message can name an attribute without its block, as in `config`.
    if scope.name == "task" {
        scope = only(within(items, scope).filter(is_mentioned)).unwrap_or(scope);
    }
    (scope.name != "job").then(|| *scope.lines.start())
}

fn within<'a>(
    items: &'a [Item<'a>],
    outer: &Item<'_>,
) -> impl Iterator<Item = &'a Item<'a>> + use<'a> {
    let (first, last) = (*outer.lines.start(), *outer.lines.end());
    let after = &items[items.partition_point(|item| *item.lines.start() <= first)..];
    after.iter().take_while(move |item| *item.lines.start() <= last)
}

fn children<'a>(
    items: &'a [Item<'a>],
    outer: &Item<'_>,
) -> impl Iterator<Item = &'a Item<'a>> + use<'a> {
    let depth = outer.depth + 1;
    within(items, outer).filter(move |item| item.depth == depth)
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// Returns the line with the name of the task or the group.
fn line_in_json(source: &str, [group, task]: [Option<&str>; 2]) -> Option<usize> {
    let (mut lines, mut found) = (source.lines().zip(1..), None);
    for (list, name) in [("\"TaskGroups\"", group), ("\"Tasks\"", task)] {
        let Some(name) = name.map(|name| format!("\"Name\": \"{name}\"")) else { continue };
        lines.find(|(line, _)| line.contains(list));
        found = lines.find(|(line, _)| line.contains(&name)).map(|(_, number)| number).or(found);
    }
    found
}

#[cfg(test)]
mod tests {
    use stead_sys::error::multierror;

    use super::*;

    const SOURCE: &str = "job \"a\" {\n  priority = 500\n  group \"one\" {\n    task \"t\" {}\n  }\n  \
        group \"two\" {\n    count = -1\n    task \"t\" {\n      config {\n        imge = 1\n      }\n    \
        }\n  }\n}\n";

    fn summary(problems: Vec<Problem>) -> Vec<String> {
        problems
            .into_iter()
            .map(|problem| format!("{} {}", problem.line, problem.message))
            .collect()
    }

    #[test]
    fn parser_errors_keep_their_file_line_and_column() {
        let text = "Failed to parse job: input.hcl:3,13-17: Bad type; A number is required\n  3 | \
                    count = \"many\"\n    |         ^^^^^^\ninput.hcl-variables:1,5-2,1: Bad; x\nUnset; y";
        let problems = from_parser(text);
        let places: Vec<_> = problems.iter().map(|it| (it.field, it.line, it.column)).collect();
        assert_eq!(places, [("source", 3, 13), ("variables", 1, 5), ("", 0, 0)]);
        assert_eq!(problems[0].message, "Bad type. A number is required");
    }

    #[test]
    fn nested_validation_errors_are_flattened_and_located() {
        let task = format!("Task t validation failed: {}", multierror(&["Missing driver".into()]));
        let group = multierror(&[task, "Task group count can't be negative".into()]);
        let group = format!("Task group two validation failed: {group}");
        let text = multierror(&[group, "job priority is too high".into(), "other".into()]);
        assert!(is_list(&text));
        let expected = [
            "8 Task “t”: Missing driver",
            "7 Group “two”: Task group count can't be negative",
            "2 Job priority is too high",
            "0 Other",
        ];
        assert_eq!(summary(from_admission(&text, SOURCE)), expected);
    }

    #[test]
    fn warnings_are_located_in_hcl_and_json() {
        let text = "1 warning:\n\n* task \"t\" in group \"two\": unknown option `imge`";
        assert_eq!(from_admission(text, SOURCE)[0].line, 10);
        let json = "{\n\"Name\": \"two\",\n\"TaskGroups\": [{\n\"Name\": \"two\",\n\"Tasks\": [{\n\
                    \"Name\": \"t\"}]}]}";
        assert_eq!(from_admission(text, json)[0].line, 6);
    }
}
