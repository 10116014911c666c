//! Parses the standard output of host volume plugins.
//! Pure: no I/O, clock or randomness.

use serde_json::Value;
use stead_sys::text::{self, escape_controls, excerpt};

/// Maximum length of a plugin's error message in an event, in characters.
const MAX_ERROR_CHARS: usize = 500;
const MAX_PATH_BYTES: usize = 4096;

/// The response to `create`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// Absolute path of the volume.
    pub path: String,
    /// Its capacity, or 0.
    pub bytes: i64,
}

/// Returns the value of a key in a JSON object. As in Go, keys match in any case.
fn field(output: &[u8], key: &str) -> Result<Value, String> {
    let text = text::decode(output).map_err(|error| error.to_string())?;
    let Ok(Value::Object(object)) = stead_sys::json::from_str(&text) else {
        return Err(format!(
            "expected one JSON object, but got `{}`; hint: write other output to stderr",
            excerpt(text.trim())
        ));
    };
    let found = object.into_iter().find(|(name, _)| name.eq_ignore_ascii_case(key));
    Ok(found.map(|(_, value)| value).unwrap_or_default())
}

/// Parses the response to `fingerprint`.
pub fn version(output: &[u8]) -> Result<String, String> {
    let is_version = |text: &&str| {
        text.len() <= 64
            && text.trim_start_matches('v').starts_with(|c: char| c.is_ascii_digit())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.~".contains(c))
    };
    let version = field(output, "version")?;
    let version = version.as_str().filter(is_version).map(|text| text.trim_start_matches('v'));
    version.map(str::to_owned).ok_or_else(|| "expected a `version` such as \"1.0.0\"".to_owned())
}

/// Parses the response to `create`.
pub fn created(output: &[u8]) -> Result<Created, String> {
    let is_path = |path: &&str| {
        path.starts_with('/') && path.len() <= MAX_PATH_BYTES && !path.contains(char::is_control)
    };
    let path = field(output, "path")?;
    let path = path.as_str().filter(is_path).ok_or("expected an absolute `path`")?;
    let bytes = match field(output, "bytes")? {
        Value::Null => Some(0),
        bytes => bytes.as_i64().filter(|bytes| *bytes >= 0),
    };
    let bytes = bytes.ok_or("expected a whole number of `bytes`")?;
    Ok(Created { path: path.to_owned(), bytes })
}

/// Returns the cause of a failure: the `error` in the output, or else the end of stderr.
pub fn error(output: &[u8], stderr: &[u8]) -> String {
    let reported = field(output, "error").unwrap_or_default();
    let stderr = String::from_utf8_lossy(stderr);
    let text = reported.as_str().filter(|text| !text.is_empty()).unwrap_or(&stderr);
    let text = text.trim().replace('\n', "; ");
    let skipped = text.chars().count().saturating_sub(MAX_ERROR_CHARS);
    escape_controls(&text.chars().skip(skipped).collect::<String>(), &[]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_read_as_nomad_reads_them() {
        assert_eq!(version("\u{feff}{\"Version\": \"v1.2.0\"}\r\n".as_bytes()).unwrap(), "1.2.0");
        assert_eq!(created(br#"{"path": "/a"}"#), Ok(Created { path: "/a".into(), bytes: 0 }));
        assert_eq!(created(br#"{"path": "/a", "bytes": 7}"#).unwrap().bytes, 7);
    }

    #[test]
    fn invalid_responses_are_explained() {
        assert!(version(br#"{"version": "latest"}"#).unwrap_err().contains("`version`"));
        for (output, expected) in [
            ("mke2fs 1.47\n{}", "write other output to stderr"),
            (r#"{"path": "a"}"#, "absolute `path`"),
            (r#"{"path": "/a", "bytes": "1G"}"#, "`bytes`"),
        ] {
            assert!(created(output.as_bytes()).unwrap_err().contains(expected), "{output}");
        }
    }

    #[test]
    fn errors_are_short_and_plain_text() {
        assert_eq!(error(br#"{"error": "no\u001b"}"#, b"other"), "no\\u001b");
        assert_eq!(error(b"", b"one\ntwo\n"), "one; two");
        assert_eq!(error(b"", &[b'x'; 9000]).len(), MAX_ERROR_CHARS);
    }
}
