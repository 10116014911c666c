//! Recognizes credentials in text that does not mark them, such as an environment or a command line.
//!
//! The conversion of a project stores such text encrypted, and a node masks it in messages.
//!
//! Pure: no I/O, clock or randomness.

/// Text that makes a name that of a credential, wherever it occurs.
const STEMS: [&str; 5] = ["passw", "passphrase", "secret", "token", "credential"];
/// The same for the end of a word of the name, as in `requirepass`.
const ENDINGS: [&str; 9] =
    ["pass", "pwd", "pw", "key", "auth", "salt", "psk", "bearer", "authorization"];
/// Ends of names that only relate to a credential, such as `AUTH_HOST`.
const RELATED: [&str; 8] = ["url", "uri", "host", "domain", "issuer", "method", "mode", "type"];
/// Options after which common clients take a password.
const PASSWORD_FLAGS: [&str; 4] = ["-a", "-p", "-P", "-w"];
const SWITCHES: [&str; 8] = ["true", "false", "yes", "no", "on", "off", "none", "null"];
/// Lengths below which a value is no secret: under the name of a credential, and under any other.
const MIN_NAMED_BYTES: usize = 4;
const MIN_UNNAMED_BYTES: usize = 6;
const MIN_GENERATED_BYTES: usize = 12;

/// Whether a variable or an option is named like a credential.
pub fn is_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    if RELATED.iter().any(|end| name.ends_with(end)) {
        return false;
    }
    let mut words = name.split(|c: char| !c.is_ascii_alphabetic());
    STEMS.iter().any(|stem| name.contains(stem))
        || words.any(|word| word == "pin" || ENDINGS.iter().any(|end| word.ends_with(end)))
}

/// Whether the value of a variable can be secret. A switch, a path, an address and a short value
/// cannot.
pub fn may_be_secret(name: &str, value: &str) -> bool {
    let has_only = |text: &str, marks: &str| {
        text.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c)) && !is_generated(text)
    };
    if SWITCHES.iter().any(|it| it.eq_ignore_ascii_case(value))
        || (value.starts_with('/') && has_only(value, "/._-:"))
    {
        return false;
    }
    if is_name(name) {
        return value.len() >= MIN_NAMED_BYTES;
    }
    let is_address = match value.split_once("://") {
        Some((scheme, host)) => has_only(scheme, "") && has_only(host.trim_end_matches('/'), ".-:"),
        None => {
            value.contains('.') && value.chars().all(|c| c.is_ascii_digit() || ".:/,".contains(c))
        }
    };
    value.len() >= MIN_UNNAMED_BYTES && !is_address
}

/// Whether `text` has a long run of letters and digits, as a generated key does.
pub fn is_generated(text: &str) -> bool {
    text.split(|c: char| !c.is_ascii_alphanumeric()).any(|run| {
        run.len() >= MIN_GENERATED_BYTES
            && run.contains(|c: char| c.is_ascii_digit())
            && run.contains(|c: char| c.is_ascii_alphabetic())
    })
}

/// Returns the passwords in a command line, a URL or a configuration file. A reference such as
/// `$NAME` is not one.
pub fn passwords(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    for rest in text.split("://").skip(1) {
        let user = rest.split_whitespace().next().and_then(|url| url.rsplit_once('@'));
        found.extend(user.and_then(|(user, _)| Some(user.split_once(':')?.1)));
    }
    let words = text.split(|c: char| c.is_whitespace() || "=\"',;&?".contains(c));
    let mut previous = "";
    for word in words.filter(|word| !matches!(*word, "" | ":" | "Bearer" | "Basic")) {
        let is_port = word.parse::<u16>().is_ok() || word.contains(':');
        if let Some(joined) = word.strip_prefix("-p").filter(|it| it.len() >= MIN_UNNAMED_BYTES)
            && joined != "assword"
        {
            found.push(joined);
        } else if matches!(previous, "-u" | "--user") {
            found.extend(word.split_once(':').map(|(_, password)| password));
        } else if (is_name(previous) && !previous.contains(['$', '/']))
            || (PASSWORD_FLAGS.contains(&previous) && !is_port)
        {
            found.push(word);
        }
        previous = word;
    }
    let is_syntax = |word: &str| word.starts_with(['$', '-', '<', '>']);
    found.retain(|word| !is_syntax(word) && may_be_secret("password", word));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_found_by_their_context() {
        for text in [
            "redis-server --requirepass hunter2 --port 6379",
            "redis-cli -a hunter2 ping",
            "mysqladmin ping -uroot -phunter2",
            "postgres://app:hunter2@db/app",
            "curl -u admin:hunter2 localhost",
            "curl -H 'Authorization: Bearer hunter2' localhost",
            "https://example.com/ping?a=1&api_key=hunter2",
            "username=anna,password=hunter2,vers=3",
            r#"{"clientSecret": "hunter2"}"#,
        ] {
            assert_eq!(passwords(text), ["hunter2"], "{text}");
        }
        for text in [
            "httpd -f -p 8080",
            "mkdir -p /data/www",
            "app --password $PASSWORD serve --key /run/secrets/key --auth false",
            "postgres://app:${PASSWORD}@db/app",
        ] {
            assert!(passwords(text).is_empty(), "{text}");
        }
    }

    #[test]
    fn only_evident_settings_are_not_secret() {
        for value in ["", "1000", "False", "/data/db", "http://db:5432/", "172.17.0.1:53"] {
            assert!(!may_be_secret("A", value), "{value}");
        }
        for value in ["tulips", "123456", "https://example.com/hook", "/k3J9x0Qm2LpZ7w"] {
            assert!(may_be_secret("A", value), "{value}");
        }
        assert!(may_be_secret("DB_PASS", "1000") && !may_be_secret("KEY_FILE", "/run/key"));
    }
}
