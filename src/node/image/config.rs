//! The subset of the OCI image config that describes the process to run.
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Deserializer};

use super::details::Details;
use super::digest::Digest;
use super::go_json::{self, Go};

/// Process defaults of an image. Missing and null fields are both read as empty, because builders
/// differ.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ImageConfig {
    /// `NAME=value`, in the image's order.
    pub env: Vec<String>,
    pub entrypoint: Vec<String>,
    pub cmd: Vec<String>,
    /// Empty means `/`.
    pub working_dir: String,
    /// `user[:group]`, names or numbers; empty means root.
    pub user: String,
    /// For example `80/tcp`.
    pub exposed_ports: BTreeSet<String>,
    pub volumes: BTreeSet<String>,
    pub labels: BTreeMap<String, String>,
    /// A signal name such as `SIGTERM`, or a number. Empty means the runtime's default.
    pub stop_signal: String,
    /// The architecture that the image declares, for example `amd64`.
    pub architecture: String,
    pub os: String,
}

/// An image config and the digests of its uncompressed layers, base layer first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) image: ImageConfig,
    pub(crate) details: Details,
    pub(crate) diff_ids: Vec<Digest>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Raw {
    architecture: String,
    os: String,
    config: Go<RawProcess>,
    rootfs: Go<RawRootfs>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RawRootfs {
    diff_ids: Vec<Digest>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RawProcess {
    env: Vec<Option<String>>,
    entrypoint: StringOrArray,
    cmd: StringOrArray,
    working_dir: String,
    user: String,
    exposed_ports: KeySet,
    volumes: KeySet,
    #[serde(deserialize_with = "go_json::string_map")]
    labels: BTreeMap<String, String>,
    stop_signal: String,
}

/// A command line. Older builders wrote a one-word command as a string instead of an array.
#[derive(Default)]
struct StringOrArray(Vec<String>);

impl<'de> Deserialize<'de> for StringOrArray {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Either {
            One(String),
            Many(Vec<Option<String>>),
        }
        Ok(match Either::deserialize(deserializer)? {
            Either::One(word) => Self(vec![word]),
            Either::Many(words) => Self(words.into_iter().map(Option::unwrap_or_default).collect()),
        })
    }
}

/// A set in Go's JSON encoding: an object whose values are ignored.
#[derive(Default)]
struct KeySet(BTreeSet<String>);

impl<'de> Deserialize<'de> for KeySet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let map = BTreeMap::<String, serde_json::Value>::deserialize(deserializer)?;
        Ok(Self(map.into_keys().collect()))
    }
}

impl Config {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        let raw: Raw = go_json::from_slice(bytes)?;
        let process = raw.config.0;
        Ok(Self {
            image: ImageConfig {
                env: process.env.into_iter().flatten().collect(),
                entrypoint: process.entrypoint.0,
                cmd: process.cmd.0,
                working_dir: process.working_dir,
                user: process.user,
                exposed_ports: process.exposed_ports.0,
                volumes: process.volumes.0,
                labels: process.labels,
                stop_signal: process.stop_signal,
                architecture: raw.architecture,
                os: raw.os,
            },
            details: Details::parse(bytes),
            diff_ids: raw.rootfs.0.diff_ids,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_configs_from_different_builders() {
        let id = Digest::of(b"layer");
        let text = format!(
            r#"{{"architecture":"amd64","os":"linux","created":"2024-01-01T00:00:00Z","history":[{{"x":1}}],
            "config":{{"Env":["PATH=/bin","A=1"],"Entrypoint":null,"Cmd":"sh","WorkingDir":"/srv","User":"1000:10",
            "ExposedPorts":{{"80/tcp":{{}}}},"Volumes":{{"/data":{{}}}},"Labels":null,"StopSignal":"SIGINT","OnBuild":null}},
            "rootfs":{{"type":"layers","diff_ids":["{id}"]}}}}"#
        );
        let config = Config::parse(text.as_bytes()).unwrap();
        assert_eq!(config.diff_ids, [id]);
        assert_eq!(config.image.env, ["PATH=/bin", "A=1"]);
        assert_eq!(config.image.cmd, ["sh"]);
        assert!(config.image.entrypoint.is_empty());
        assert_eq!(config.image.user, "1000:10");
        assert_eq!(config.image.exposed_ports, BTreeSet::from(["80/tcp".to_owned()]));
        assert_eq!(config.image.volumes, BTreeSet::from(["/data".to_owned()]));
        assert_eq!(config.image.stop_signal, "SIGINT");
    }

    #[test]
    fn keys_in_any_case_and_nulls_are_accepted() {
        let text = br#"{"OS":"linux","Config":{"cmd":["a",null],"ENV":[null,"A=1"],
            "labels":{"Key":null},"workingdir":"/srv"},"RootFS":null}"#;
        let image = Config::parse(text).unwrap().image;
        assert_eq!((image.os.as_str(), image.working_dir.as_str()), ("linux", "/srv"));
        assert_eq!(image.cmd, ["a", ""]);
        assert_eq!(image.env, ["A=1"]);
        assert_eq!(image.labels["Key"], "");
    }

    #[test]
    fn an_empty_configuration_is_an_image_without_layers() {
        let config = Config::parse(b"{}").unwrap();
        assert_eq!((config.image, config.diff_ids), (ImageConfig::default(), Vec::new()));
        assert!(Config::parse(b"3").is_err());
        assert!(Config::parse(br#"{"rootfs":{"diff_ids":["sha256:1"]}}"#).is_err());
    }
}
