//! The text of policies: presets, and the position of the API's errors in it.
//!
//! Pure: no I/O, clock or randomness.

use crate::html::{Problem, format};

/// A starting point for a new policy.
#[derive(Debug)]
pub(super) struct Preset {
    /// Also the suggested name of the policy.
    pub(super) name: &'static str,
    pub(super) title: &'static str,
    pub(super) description: &'static str,
    pub(super) rules: &'static str,
}

pub(super) const PRESETS: [Preset; 4] = [
    Preset {
        name: "read-only",
        title: "Read-only",
        description: "See jobs, logs and nodes",
        rules: r#"namespace "*" {
  policy       = "read"
  capabilities = ["read-logs"]
}

node {
  policy = "read"
}

node_pool "*" {
  policy = "read"
}

plugin {
  policy = "read"
}
"#,
    },
    Preset {
        name: "deploy",
        title: "Deploy",
        description: "Run and stop jobs, as from CI",
        rules: r#"namespace "default" {
  policy       = "read"
  capabilities = ["submit-job", "dispatch-job", "scale-job", "read-logs"]
}

# A job may mount a host volume only if a block allows it:
# host_volume "data" {
#   policy = "write"
# }
"#,
    },
    Preset {
        name: "developer",
        title: "Developer",
        description: "Manage one namespace",
        rules: r#"namespace "default" {
  # Includes logs, files and the terminal.
  policy = "write"

  variables {
    path "*" {
      capabilities = ["list", "read", "write", "destroy"]
    }
  }
}

node {
  policy = "read"
}
"#,
    },
    Preset {
        name: "monitoring",
        title: "Monitoring",
        description: "Read metrics and cluster health",
        rules: r#"namespace "*" {
  policy = "read"
}

node {
  policy = "read"
}

agent {
  policy = "read"
}

operator {
  policy = "read"
}
"#,
    },
];

/// Converts one validation error of the API to a problem in `source`.
pub(super) fn locate(reason: &str, source: &str) -> Problem {
    let Some(reason) = stead_model::reason::Symptom::InvalidRules.details(reason) else {
        return Problem { message: format::capitalize(reason), ..Problem::default() };
    };
    syntax_problem(reason, source).unwrap_or_else(|| Problem {
        line: line_of_rule(reason, source).unwrap_or(0),
        message: reason.to_owned(),
        ..Problem::default()
    })
}

/// Reads `rules:<line>,<column>-<end>: <message>`, which is followed by `<line> | <excerpt>`.
fn syntax_problem(reason: &str, source: &str) -> Option<Problem> {
    let mut lines = reason.lines();
    let (range, message) = lines.next()?.strip_prefix("rules:")?.split_once(": ")?;
    let mut numbers = range.split([',', '-']).map(str::parse::<usize>);
    let (reported, column) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
    let excerpt = lines.next().and_then(|line| line.split_once(" | ")).unwrap_or_default().1;
    // The parser spreads a one-line block over several lines, so the reported line can be too far.
    let before: Vec<&str> = source.lines().take(reported).collect();
    let index = before.iter().rposition(|line| line.contains(excerpt.trim()));
    let is_exact = index.is_some_and(|index| before[index] == excerpt);
    Some(Problem {
        line: index.map_or(before.len(), |index| index + 1),
        column: if is_exact { column } else { 0 },
        message: message.to_owned(),
        ..Problem::default()
    })
}

/// Finds the line for a message such as ``namespace "a": invalid policy `b`: expected …``: the one
/// with the first quoted word, from the start of the named block.
fn line_of_rule(reason: &str, source: &str) -> Option<usize> {
    let words = |text: &str| -> Vec<String> {
        let code = text.split('#').next().unwrap_or_default();
        let parts = code.split(|c: char| c.is_whitespace() || "\"{}[]=,:".contains(c));
        parts.filter(|word| !word.is_empty()).map(str::to_owned).collect()
    };
    let lines: Vec<Vec<String>> = source.lines().map(words).collect();
    if let Some(block) = reason.strip_prefix("duplicate ") {
        let block = words(&block.replacen(" block ", " ", 1));
        return lines.iter().rposition(|line| line.starts_with(&block)).map(|index| index + 1);
    }
    let mut block = words(reason.split(": ").next()?);
    block.truncate(2);
    let start = lines.iter().position(|line| line.starts_with(&block) && block != ["policy"]);
    let word = reason.split(": expected").next()?.split('`').nth(1);
    let has_word =
        |(_, line): &(usize, &Vec<String>)| line.iter().any(|it| Some(it.as_str()) == word);
    let found = lines.iter().enumerate().skip(start.unwrap_or(0)).find(has_word);
    found.map(|(index, _)| index).or(start).map(|index| index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "# maybe\nnode { policy = \"read\" }\nnamespace \"a\" {\n  policy = \"maybe\"\n}\n\
        namespace \"b\" {\n  policy = \"maybe\"\n}\nnamespace \"a\" {}\nnodes {\n  policy = read!\n}\n";

    fn position(reason: &str) -> (usize, usize) {
        let problem = locate(&format!("failed to parse rules: {reason}"), SOURCE);
        (problem.line, problem.column)
    }

    #[test]
    fn an_invalid_rule_is_found_in_its_block() {
        for (reason, line) in [
            ("namespace \"a\": invalid policy `maybe`: expected one of `read`", 4),
            ("namespace \"b\": invalid policy `maybe`: expected one of `read`", 7),
            ("namespace \"b\": missing a grant: expected `policy`", 6),
            ("policy: unknown key `nodes`: expected one of `node`", 10),
            ("duplicate namespace block \"a\"", 9),
            ("something else", 0),
        ] {
            assert_eq!(position(reason), (line, 0), "{reason}");
        }
    }

    #[test]
    fn a_syntax_error_is_moved_back_to_its_line() {
        assert_eq!(position("rules:13,16-17: Invalid; Bad\n  13 |   policy = read!\n"), (11, 16));
        assert_eq!(position("rules:3,1-7: Invalid\n  3 | policy = \"read\"\n"), (2, 0));
        assert_eq!(position("rules:99,1-1: Unclosed block"), (12, 0));
    }
}
