//! Parses the environment files that templates produce, with one `NAME=value` per line.
//! Pure: no I/O, clock or randomness.

/// Returns the variables in file order. A later definition overrides an earlier one.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut variables = Vec::new();
    for (number, line) in text.lines().enumerate() {
        let found =
            variable(line).map_err(|cause| format!("error on line {}: {cause}", number + 1))?;
        variables.extend(found);
    }
    Ok(variables)
}

fn variable(line: &str) -> Result<Option<(String, String)>, String> {
    let line = line.trim();
    if line.is_empty() || line.starts_with('#') {
        return Ok(None);
    }
    let (name, value) = line.split_once('=').ok_or("missing =")?;
    let name = name.strip_prefix("export ").unwrap_or(name).trim();
    let first = name.chars().next().ok_or("empty key")?;
    if !first.is_ascii_alphabetic() && first != '_' {
        return Err(format!("key must start with [A-Za-z_] but found '{first}'"));
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '.');
    if let Some(invalid) = name.chars().find(|c| !is_allowed(*c)) {
        return Err(format!("key characters must be [A-Za-z0-9/_.] but found '{invalid}'"));
    }
    Ok(Some((name.to_owned(), unquote(value.trim())?)))
}

/// Parses a value of adjacent plain and quoted parts, up to a comment.
fn unquote(value: &str) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = value;
    while let Some(first) = rest.chars().next() {
        rest = &rest[first.len_utf8()..];
        match first {
            '\'' => {
                let end = rest.find('\'').ok_or("unmatched '")?;
                out.push_str(&rest[..end]);
                rest = &rest[end + 1..];
            }
            '"' => rest = double_quoted(rest, &mut out)?,
            '#' if out.is_empty() || out.ends_with([' ', '\t']) => {
                return Ok(out.trim_end().to_owned());
            }
            _ => out.push(first),
        }
    }
    Ok(out)
}

/// Unescapes `text` up to the closing double quote, and returns the remainder.
fn double_quoted<'a>(text: &'a str, out: &mut String) -> Result<&'a str, String> {
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '"' => return Ok(chars.as_str()),
            '\\' => match chars.next() {
                Some('n') => out.push('\n'),
                Some('r') => out.push('\r'),
                Some('t') => out.push('\t'),
                Some(escaped) => out.push(escaped),
                None => break,
            },
            _ => out.push(c),
        }
    }
    Err("unmatched \"".to_owned())
}
