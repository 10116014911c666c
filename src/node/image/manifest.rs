//! OCI and Docker (schema 2) manifests and indexes, and platform selection.
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Deserializer};

use super::digest::Digest;
use super::go_json::{self, Go};

pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(crate) const DOCKER_LIST: &str = "application/vnd.docker.distribution.manifest.list.v2+json";

/// Media types for the `Accept` header of a manifest request.
pub(crate) const ACCEPTED_MEDIA_TYPES: [&str; 4] =
    [OCI_MANIFEST, OCI_INDEX, DOCKER_MANIFEST, DOCKER_LIST];

/// Maximum number of layers in an image. No builder produces more.
const MAX_LAYERS: usize = 127;

/// An OCI descriptor: the digest of a blob and its declared size in bytes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    #[serde(default, deserialize_with = "size_or_zero")]
    pub(crate) size: u64,
    #[serde(default, deserialize_with = "go_platform")]
    pub(crate) platform: Option<Platform>,
    #[serde(default, deserialize_with = "go_json::string_map")]
    pub(crate) annotations: std::collections::BTreeMap<String, String>,
}

/// Target platform of an image, for example `linux/arm64/v8`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
pub struct Platform {
    #[serde(default)]
    pub os: String,
    #[serde(default)]
    pub architecture: String,
    #[serde(default)]
    pub variant: Option<String>,
}

/// Failure to parse a platform.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid platform `{0}`: expected `os/architecture` or `os/architecture/variant`")]
pub struct PlatformError(String);

impl std::str::FromStr for Platform {
    type Err = PlatformError;

    fn from_str(text: &str) -> Result<Self, PlatformError> {
        let mut parts = text.split('/').map(str::to_owned);
        let (Some(os), Some(architecture), variant, None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(PlatformError(text.to_owned()));
        };
        if os.is_empty()
            || architecture.is_empty()
            || variant.as_ref().is_some_and(String::is_empty)
        {
            return Err(PlatformError(text.to_owned()));
        }
        Ok(Self { os, architecture, variant })
    }
}

/// An image manifest or an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Manifest {
    Image { config: Descriptor, layers: Vec<Descriptor> },
    Index(Vec<Descriptor>),
}

/// Reason a manifest does not describe a runnable image.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("invalid manifest JSON: expected an image manifest or an index")]
    Json(#[source] serde_json::Error),
    #[error(
        "manifest uses Docker's schema 1, which has no content digests: push the image again \
         with a newer tool"
    )]
    Schema1,
    #[error("manifest has media type `{0}`, which is not a container image")]
    MediaType(String),
    #[error("manifest has {0} layers, more than {MAX_LAYERS}")]
    Layers(usize),
    #[error("manifest has no config: not a container image")]
    NoConfig,
    #[error("index has no image for {wanted}; available: {found}")]
    Platform { wanted: String, found: String },
    #[error("config lists {diff_ids} layers, but the manifest lists {layers}")]
    Count { diff_ids: usize, layers: usize },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Raw {
    schema_version: Option<u32>,
    media_type: Option<String>,
    config: Option<Go<Descriptor>>,
    layers: Option<Vec<Go<Descriptor>>>,
    manifests: Option<Vec<Go<Descriptor>>>,
}

fn go_platform<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Platform>, D::Error> {
    Go::deserialize(deserializer).map(|Go(platform)| Some(platform))
}

/// Some tools write -1 for an unknown size.
fn size_or_zero<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    i64::deserialize(deserializer).map(|size| size.try_into().unwrap_or(0))
}

fn descriptors(list: Option<Vec<Go<Descriptor>>>) -> Vec<Descriptor> {
    list.into_iter().flatten().map(|Go(descriptor)| descriptor).collect()
}

impl Manifest {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let raw: Raw = go_json::from_slice(bytes).map_err(ManifestError::Json)?;
        if raw.schema_version == Some(1) {
            return Err(ManifestError::Schema1);
        }
        // `mediaType` is optional in OCI. Without it, the fields present determine the type.
        let is_index = match raw.media_type.as_deref() {
            None | Some("") => raw.manifests.is_some(),
            Some(OCI_INDEX | DOCKER_LIST) => true,
            Some(OCI_MANIFEST | DOCKER_MANIFEST) => false,
            Some(other) => return Err(ManifestError::MediaType(other.chars().take(128).collect())),
        };
        if is_index {
            return Ok(Self::Index(descriptors(raw.manifests)));
        }
        let layers = descriptors(raw.layers);
        if layers.len() > MAX_LAYERS {
            return Err(ManifestError::Layers(layers.len()));
        }
        let Go(config) = raw.config.ok_or(ManifestError::NoConfig)?;
        match config.media_type.as_str() {
            "application/vnd.oci.image.config.v1+json"
            | "application/vnd.docker.container.image.v1+json"
            | "application/octet-stream"
            | "" => Ok(Self::Image { config, layers }),
            other => Err(ManifestError::MediaType(other.chars().take(128).collect())),
        }
    }
}

impl Platform {
    /// Returns the platform that this binary was built for.
    pub fn host() -> Self {
        let (architecture, variant) = match std::env::consts::ARCH {
            "x86_64" => ("amd64", None),
            "aarch64" => ("arm64", Some("v8")),
            "x86" => ("386", None),
            "arm" => ("arm", Some("v7")),
            "riscv64" => ("riscv64", None),
            other => (other, None),
        };
        Self {
            os: "linux".to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.map(str::to_owned),
        }
    }

    /// Returns the architecture under its Go name, and the number of the variant.
    fn normalized(&self) -> (&str, Option<u8>) {
        let level = self.variant.as_deref().and_then(|it| it.trim_start_matches('v').parse().ok());
        match self.architecture.as_str() {
            "x86_64" | "x86-64" => ("amd64", level),
            "i386" => ("386", level),
            "aarch64" => ("arm64", level),
            "armhf" => ("arm", Some(7)),
            "armel" => ("arm", Some(6)),
            other => (other, level),
        }
    }

    /// Returns whether an image for `architecture` runs without the fallback to 32 bits.
    pub(crate) fn is_native(&self, architecture: &str) -> bool {
        let other = Self { architecture: architecture.to_owned(), ..Self::default() };
        architecture.is_empty() || self.normalized().0 == other.normalized().0
    }

    /// Scores an image built for `other` on this platform. Higher is better; `None` means
    /// incompatible. As in Docker, a 64-bit platform falls back to its 32-bit counterpart.
    fn match_score(&self, other: &Self) -> Option<u16> {
        if !other.os.eq_ignore_ascii_case(&self.os) {
            return None;
        }
        let ((ours, our_level), (theirs, their_level)) = (self.normalized(), other.normalized());
        if ours != theirs {
            let is_32_bit = matches!((ours, theirs), ("arm64", "arm") | ("amd64", "386"));
            return is_32_bit.then(|| 10 + u16::from(their_level.unwrap_or(7)));
        }
        match (our_level.map(u16::from), their_level.map(u16::from)) {
            (_, None) => Some(1000),
            (Some(ours), Some(theirs)) if theirs <= ours => Some(1000 + theirs),
            // CPU support for higher x86-64 levels is not detected, so prefer the lowest level.
            (None, Some(theirs)) => Some(1000 - theirs),
            (Some(_), Some(_)) => None,
        }
    }

    /// Returns the index entry that best matches this platform. The first entry wins a tie.
    pub(crate) fn choose<'a>(
        &self,
        entries: &'a [Descriptor],
    ) -> Result<&'a Descriptor, ManifestError> {
        let mut best: Option<(u16, &Descriptor)> = None;
        for entry in entries {
            let match_score = match &entry.platform {
                Some(platform) => self.match_score(platform),
                // Single-platform layouts often omit the platform.
                None => Some(1),
            };
            if let Some(match_score) =
                match_score.filter(|match_score| best.is_none_or(|(other, _)| *match_score > other))
            {
                best = Some((match_score, entry));
            }
        }
        best.map(|(_, entry)| entry).ok_or_else(|| ManifestError::Platform {
            wanted: self.to_string(),
            found: format_platforms(entries),
        })
    }
}

/// Formats the platforms of an index for an error message. Omits attestations, which builders add
/// as `unknown/unknown`.
fn format_platforms(entries: &[Descriptor]) -> String {
    let mut found: Vec<String> = entries
        .iter()
        .filter_map(|entry| entry.platform.as_ref())
        .filter(|platform| platform.os != "unknown")
        .map(Platform::to_string)
        .take(16)
        .collect();
    found.sort();
    found.dedup();
    if found.is_empty() { "none".to_owned() } else { found.join(", ") }
}

impl std::fmt::Display for Platform {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.os, self.architecture)?;
        match &self.variant {
            Some(variant) => write!(f, "/{variant}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(os: &str, architecture: &str, variant: Option<&str>) -> Descriptor {
        let text = format!("{os}{architecture}{variant:?}");
        Descriptor {
            media_type: OCI_MANIFEST.to_owned(),
            digest: Digest::of(text.as_bytes()),
            size: 1,
            platform: Some(Platform {
                os: os.to_owned(),
                architecture: architecture.to_owned(),
                variant: variant.map(str::to_owned),
            }),
            annotations: std::collections::BTreeMap::default(),
        }
    }

    fn platform(architecture: &str, variant: Option<&str>) -> Platform {
        Platform {
            os: "linux".to_owned(),
            architecture: architecture.to_owned(),
            variant: variant.map(str::to_owned),
        }
    }

    #[test]
    fn best_matching_platform_is_chosen() {
        let index = [
            entry("unknown", "unknown", None),
            entry("windows", "amd64", None),
            entry("linux", "amd64", Some("v3")),
            entry("linux", "amd64", None),
            entry("linux", "arm", Some("v5")),
            entry("linux", "arm", Some("v7")),
            entry("linux", "arm64", Some("v8")),
        ];
        for (host, chosen) in [
            (platform("amd64", None), 3),
            (platform("arm64", Some("v8")), 6),
            (platform("arm", Some("v7")), 5),
            (platform("arm", Some("v6")), 4),
        ] {
            assert_eq!(host.choose(&index).unwrap(), &index[chosen], "{host}");
        }
        let error = platform("s390x", None).choose(&index[..3]).unwrap_err().to_string();
        assert_eq!(
            error,
            "index has no image for linux/s390x; available: linux/amd64/v3, windows/amd64"
        );
    }

    #[test]
    fn a_64_bit_platform_falls_back_to_32_bits() {
        let index = [
            entry("linux", "arm", Some("v6")),
            entry("linux", "arm", Some("v7")),
            entry("linux", "386", None),
            entry("linux", "aarch64", None),
        ];
        let arm64 = platform("arm64", Some("v8"));
        assert_eq!(arm64.choose(&index).unwrap(), &index[3]);
        assert_eq!(arm64.choose(&index[..3]).unwrap(), &index[1]);
        assert_eq!(platform("amd64", None).choose(&index).unwrap(), &index[2]);
        assert!(platform("arm", Some("v7")).choose(&index[2..]).is_err());
    }

    #[test]
    fn platform_round_trips() {
        for text in ["linux/amd64", "linux/arm/v7"] {
            assert_eq!(text.parse::<Platform>().unwrap().to_string(), text);
        }
        for text in ["", "linux", "linux/", "/amd64", "linux/arm/", "a/b/c/d"] {
            assert!(text.parse::<Platform>().is_err(), "{text}");
        }
    }

    #[test]
    fn invalid_manifests_give_specific_errors() {
        let digest = Digest::of(b"x");
        let refused = |text: String| Manifest::parse(text.as_bytes()).unwrap_err().to_string();
        assert!(refused("<html>".into()).contains("invalid manifest JSON"));
        assert!(refused(r#"{"schemaVersion":1,"fsLayers":[]}"#.into()).contains("schema 1"));
        assert!(
            refused(r#"{"schemaVersion":2,"mediaType":"text/plain"}"#.into())
                .contains("`text/plain`")
        );
        assert!(refused(r#"{"schemaVersion":2}"#.into()).contains("no config"));
        assert!(refused(format!(
            r#"{{"config":{{"digest":"{digest}","mediaType":"application/vnd.cncf.helm.config.v1+json"}}}}"#
        ))
        .contains("helm"));
        let layer = format!(r#"{{"digest":"{digest}"}}"#);
        let layers = vec![layer.as_str(); 128].join(",");
        assert!(
            refused(format!(r#"{{"config":{layer},"layers":[{layers}]}}"#)).contains("128 layers")
        );
    }

    #[test]
    fn type_is_inferred_without_a_media_type() {
        let digest = Digest::of(b"x");
        let image =
            format!(r#"{{"schemaVersion":2,"config":{{"digest":"{digest}","annotations":null}}}}"#);
        assert!(matches!(Manifest::parse(image.as_bytes()), Ok(Manifest::Image { .. })));
        let index = format!(r#"{{"manifests":[{{"digest":"{digest}","size":3}}]}}"#);
        let Ok(Manifest::Index(entries)) = Manifest::parse(index.as_bytes()) else {
            panic!("{index}")
        };
        assert_eq!(entries[0].size, 3);
    }
}
