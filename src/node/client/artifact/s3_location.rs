//! Finds the endpoint, bucket and key in an S3 source, as go-getter does.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use reqwest::Url;

use super::source::SourceError;

const DEFAULT_REGION: &str = "us-east-1";

/// An object, or a prefix of several. It has no `Debug`, because it holds the keys.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Location {
    /// Requests put the bucket in the path, which every S3 service accepts.
    pub endpoint: Url,
    pub region: String,
    pub bucket: String,
    /// Empty for the whole bucket.
    pub key: String,
    pub version: Option<String>,
    /// Access key ID and secret key. `None` sends unsigned requests.
    pub keys: Option<(String, String)>,
    pub session_token: Option<String>,
}

/// The parts of a host name `[<bucket>.]s3[-.<region>].amazonaws.com`.
pub(super) struct AmazonHost {
    bucket: String,
    region: Option<String>,
}

impl AmazonHost {
    pub(super) fn parse(host: &str) -> Option<Self> {
        let labels: Vec<&str> = host.strip_suffix(".amazonaws.com")?.split('.').collect();
        let at = labels.iter().rposition(|label| *label == "s3" || label.starts_with("s3-"))?;
        let region = labels[at + 1..].last().copied().or_else(|| labels[at].strip_prefix("s3-"));
        Some(Self { bucket: labels[..at].join("."), region: region.map(str::to_owned) })
    }
}

impl Location {
    /// `options` holds the URL's query and the job's `options`.
    pub(super) fn parse(url: &Url, options: &BTreeMap<&str, &str>) -> Result<Self, SourceError> {
        let option =
            |name: &str| options.get(name).filter(|it| !it.is_empty()).map(|it| (*it).to_owned());
        let invalid = |name, reason: &str| SourceError::Option { name, reason: reason.to_owned() };
        if options.contains_key("aws_profile") {
            let reason = "the node's AWS profiles are not read; hint: set `aws_access_key_id` and \
                          `aws_access_key_secret`";
            return Err(invalid("aws_profile", reason));
        }
        let keys = match (option("aws_access_key_id"), option("aws_access_key_secret")) {
            (Some(_), None) => return Err(invalid("aws_access_key_secret", "it is missing")),
            (None, Some(_)) => return Err(invalid("aws_access_key_id", "it is missing")),
            (id, secret) => id.zip(secret),
        };
        let host = url.host_str().unwrap_or_default();
        let amazon = AmazonHost::parse(host);
        let region = amazon.as_ref().and_then(|amazon| amazon.region.clone());
        let region =
            region.or_else(|| option("region")).unwrap_or_else(|| DEFAULT_REGION.to_owned());
        if !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)) {
            return Err(invalid("region", "expected a name such as `eu-central-1`"));
        }
        let path = percent_decode_str(url.path().trim_start_matches('/')).decode_utf8_lossy();
        let (bucket, key) = match amazon.as_ref().filter(|amazon| !amazon.bucket.is_empty()) {
            Some(amazon) => (amazon.bucket.as_str(), &*path),
            None => path.split_once('/').ok_or_else(|| {
                SourceError::Url(
                    "invalid S3 URL: expected `s3::https://<host>/<bucket>/<key>`".into(),
                )
            })?,
        };
        let scheme = if url.scheme() == "http" { "http" } else { "https" };
        let endpoint = match (&amazon, url.port()) {
            (Some(_), _) => format!("{scheme}://s3.{region}.amazonaws.com"),
            (None, Some(port)) => format!("{scheme}://{host}:{port}"),
            (None, None) => format!("{scheme}://{host}"),
        };
        Ok(Self {
            endpoint: endpoint
                .parse::<Url>()
                .map_err(|error| SourceError::Url(error.to_string()))?,
            region,
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            version: option("version"),
            keys,
            session_token: option("aws_access_token"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::source::{Getter, Source};
    use super::*;

    fn locate(text: &str) -> Result<String, String> {
        match Source::parse(text, &BTreeMap::new()).map_err(|error| error.to_string())?.getter {
            Getter::S3(at) => Ok(format!("{} {} {} {}", at.endpoint, at.region, at.bucket, at.key)),
            Getter::Http | Getter::Git { .. } => Err("another getter".to_owned()),
        }
    }

    #[test]
    fn all_address_forms_are_understood() {
        let amazon = |region| format!("https://s3.{region}.amazonaws.com/ {region} my.b d/k");
        for (text, region) in [
            ("s3::https://s3.amazonaws.com/my.b/d/k", "us-east-1"),
            ("s3::https://s3-eu-west-1.amazonaws.com/my.b/d/k", "eu-west-1"),
            ("s3://my.b.s3-eu-west-1.amazonaws.com/d/k", "eu-west-1"),
            ("my.b.s3.amazonaws.com/d/k?region=eu-north-1", "eu-north-1"),
            ("my.b.s3.dualstack.eu-west-2.amazonaws.com/d/k", "eu-west-2"),
            ("s3.eu-west-2.amazonaws.com/my.b/d/k", "eu-west-2"),
            (
                "https://s3.amazonaws.com/my.b/d/k?aws_access_key_id=a&aws_access_key_secret=b",
                "us-east-1",
            ),
        ] {
            assert_eq!(locate(text), Ok(amazon(region)), "{text}");
        }
        let own = locate("s3::http://minio.lan:9000/b/a%20b/?region=home");
        assert_eq!(own.unwrap(), "http://minio.lan:9000/ home b a b/");
        assert_eq!(locate("s3://minio.lan/b/").unwrap(), "https://minio.lan/ us-east-1 b ");
    }

    #[test]
    fn incomplete_sources_are_rejected() {
        for (text, expected) in [
            ("https://b.s3.amazonaws.com/public", "another getter"),
            ("s3://bucket/key", "<host>/<bucket>/<key>"),
            ("s3::ftp://a/b/c", "unsupported getter"),
            ("s3://a/b/c?aws_access_key_id=x", "`aws_access_key_secret`: it is missing"),
            ("s3://a/b/c?aws_profile=x", "profiles are not read"),
            ("s3.amazonaws.com/b/c?region=x.example.org/", "`region`"),
        ] {
            let error = locate(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
