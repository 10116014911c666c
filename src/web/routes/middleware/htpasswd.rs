//! Reads the users of basic auth. The errors never quote an entry, which may be a password.
//!
//! Pure: no I/O, clock or randomness.

use crate::options::Options;

/// Each further step doubles the time that any client can make the proxy spend.
const MAX_BCRYPT_COST: u32 = 14;
const MAX_SHA_ROUNDS: u32 = 100_000;

const INVALID: &str = "expected `name:hash` with a bcrypt, MD5 or SHA hash; hint: run \
    `htpasswd -nB NAME`, and do not double the `$`";

/// Returns the names and hashes in the option `users`. Each item may be a whole htpasswd file.
pub(super) fn users(o: &mut Options) -> Result<Vec<(String, String)>, String> {
    let (text, items) = (o.text("users").unwrap_or_default(), o.list("users"));
    let entries = lines(&text).flat_map(|line| line.split(',')).chain(items.iter().map(|it| &**it));
    let numbered = |(line, number)| user(line).map_err(|why| format!("entry {number}: {why}"));
    let users: Vec<_> =
        entries.flat_map(lines).zip(1_u32..).map(numbered).collect::<Result<_, _>>()?;
    if users.is_empty() { Err("at least one value is required".to_owned()) } else { Ok(users) }
}

/// Returns the lines that are neither blank nor comments.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    let lines = text.split(['\r', '\n', '\u{feff}']).map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn user(line: &str) -> Result<(String, String), String> {
    // A third field is a comment.
    let mut fields = line.split(':').map(str::trim);
    let (name, hash) = fields.next().zip(fields.next()).ok_or(INVALID)?;
    let at_most = |what: &str, digits: &str, max: u32| match digits.parse::<u32>() {
        Ok(value) if value > max => Err(format!("the {what} {value} is above {max}")),
        parsed => Ok(parsed.is_ok()),
    };
    let is_sha = |kind: &str, rest: &str| matches!((kind, rest.len()), ("5", 43) | ("6", 86));
    let is_valid = match hash.split('$').collect::<Vec<_>>()[..] {
        ["", "2a" | "2b" | "2x" | "2y", cost, rest] => {
            at_most("bcrypt cost", cost, MAX_BCRYPT_COST)? && rest.len() == 53
        }
        ["", "apr1", salt, rest] => salt.len() <= 8 && rest.len() == 22,
        ["", kind, salt, rest] => is_sha(kind, rest) && !salt.contains('='),
        ["", kind, rounds, _, rest] if is_sha(kind, rest) => {
            let digits = rounds.strip_prefix("rounds=").unwrap_or_default();
            at_most("number of rounds", digits, MAX_SHA_ROUNDS)?
        }
        _ => hash.strip_prefix("{SHA}").is_some_and(|rest| rest.len() == 28),
    };
    let is_valid = is_valid && hash.is_ascii() && !name.contains(char::is_control);
    is_valid.then(|| (name.to_owned(), hash.to_owned())).ok_or_else(|| INVALID.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HASH: &str = "{SHA}6dcfXufJLW3J6S/9rRe4vUlBj5g=";

    #[test]
    fn a_pasted_file_gives_its_users() {
        let file = format!("\u{feff}# a, b\r\n a:{HASH} \r\n\n#c:{HASH}\nb b :{HASH}:Bob\n");
        for option in ["users", "users[0]"] {
            let mut options = Options::default();
            options.insert(option, &file);
            let expected = ["a", "b b"].map(|name| (name.to_owned(), HASH.to_owned()));
            assert_eq!(users(&mut options).unwrap(), expected);
            options.insert(option, &format!("{file}d:hunter2"));
            assert_eq!(users(&mut options).unwrap_err(), format!("entry 3: {INVALID}"));
        }
    }
}
