//! The fields of an image config that Compose projects need, beside those of `ImageConfig`.
//! Pure: no I/O, clock or randomness.

use serde::Deserialize;

use super::go_json::{self, Go};

/// A `HEALTHCHECK`, in Docker's encoding. Times are in nanoseconds, and zero is unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Healthcheck {
    /// Starts with `CMD`, `CMD-SHELL` or `NONE`.
    pub test: Vec<String>,
    pub interval: i64,
    pub timeout: i64,
    pub start_period: i64,
    pub start_interval: i64,
    pub retries: i64,
}

/// The health check and the build time of an image.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Details {
    pub healthcheck: Healthcheck,
    /// The program and arguments of the health check. Empty if the image has none.
    pub health_command: Vec<String>,
    /// The build time that the image declares, in RFC 3339 format.
    pub created: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Raw {
    created: String,
    config: Go<RawProcess>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RawProcess {
    healthcheck: Go<Healthcheck>,
    shell: Vec<String>,
}

impl Details {
    /// Reads an image config. An image with invalid details still runs, without them.
    pub(crate) fn parse(config: &[u8]) -> Self {
        let Raw { created, config } = go_json::from_slice(config).unwrap_or_default();
        let RawProcess { healthcheck: Go(healthcheck), mut shell } = config.0;
        if shell.is_empty() {
            shell = vec!["/bin/sh".to_owned(), "-c".to_owned()];
        }
        let health_command = match healthcheck.test.split_first() {
            Some((kind, words)) if kind == "CMD" => words.to_vec(),
            Some((kind, words)) if kind == "CMD-SHELL" => [shell.as_slice(), words].concat(),
            _ => Vec::new(),
        };
        let created = created.parse::<jiff::Timestamp>().ok().map(|time| time.to_string());
        Self { healthcheck, health_command, created }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_health_command_follows_the_kind_of_the_test() {
        for (config, expected) in [
            (r#"{"Healthcheck":{"Test":["CMD","a","b"]}}"#, "a b"),
            (r#"{"healthcheck":{"test":["CMD-SHELL","a"],"Retries":null}}"#, "/bin/sh -c a"),
            (r#"{"Shell":["bash","-ec"],"Healthcheck":{"Test":["CMD-SHELL","a"]}}"#, "bash -ec a"),
            (r#"{"Healthcheck":{"Test":["NONE"]}}"#, ""),
            (r#"{"Healthcheck":7}"#, ""),
        ] {
            let details = Details::parse(format!(r#"{{"config":{config}}}"#).as_bytes());
            assert_eq!(details.health_command.join(" "), expected, "{config}");
        }
    }
}
