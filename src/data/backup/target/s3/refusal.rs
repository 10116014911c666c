//! Interprets the error responses of an S3 server.
//! Pure: no I/O, clock or randomness.

use jiff::fmt::rfc2822::DateTimeParser;
use reqwest::StatusCode;
use reqwest::header::HeaderMap;

use crate::target::error::FULL;
use crate::target::{Failure, TargetError};

/// The parts of an error response that are safe to show. Its message can repeat the signature.
#[derive(Debug)]
pub(super) struct Refusal {
    status: StatusCode,
    code: String,
    /// Backblaze B2 reports a full account only in the message.
    is_over_cap: bool,
    /// The bucket's region, if the server names it.
    pub region: Option<String>,
    /// Unix seconds. Set only if a wrong clock could have caused the response.
    pub server_time: Option<i64>,
}

impl Refusal {
    pub(super) fn parse(status: StatusCode, headers: &HeaderMap, body: &[u8]) -> Self {
        let body = String::from_utf8_lossy(body);
        let header = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let is_about_signature = matches!(status.as_u16(), 301 | 307 | 400 | 401 | 403);
        let region = header("x-amz-bucket-region").or_else(|| element(&body, "Region"));
        let time = header("date").and_then(|it| DateTimeParser::new().parse_timestamp(it).ok());
        Self {
            status,
            code: element(&body, "Code").filter(|it| is_word(it)).unwrap_or_default().to_owned(),
            is_over_cap: body.to_ascii_lowercase().contains("storage cap exceeded"),
            region: region.filter(|it| is_about_signature && is_word(it)).map(str::to_owned),
            server_time: time.filter(|_| is_about_signature).map(jiff::Timestamp::as_second),
        }
    }

    pub(super) fn explain(&self, is_upload: bool) -> TargetError {
        let (status, code) = (self.status.as_u16(), self.code.as_str());
        let response = format!("{status} {code}");
        let error = |failure, text: &str| {
            TargetError::new(failure, format!("{text} ({})", response.trim()))
        };
        let is_full = self.is_over_cap || code.contains("Quota") || code.contains("StorageFull");
        match (status, code) {
            _ if is_full || status == 507 => error(Failure::Full, FULL),
            (_, "NoSuchBucket") => error(Failure::NotFound, "the bucket does not exist"),
            // A reverse proxy sends this while the server is down. It must not pass for an empty
            // repository.
            (404, "") => error(Failure::Unreachable, "the response is not from an S3 server")
                .with_hint("check the endpoint, and that the S3 server is running"),
            (404, _) => error(Failure::NotFound, "the object does not exist"),
            (416, _) => TargetError::too_short(),
            (408 | 429 | 500 | 502..=504, _)
            | (_, "RequestTimeout" | "BadDigest" | "IncompleteBody" | "OperationAborted") => {
                error(Failure::Unreachable, "the server failed to process the request")
                    .with_hint("check the server's status and free space")
            }
            (_, "InvalidObjectState") => error(Failure::Other, "the object is archived")
                .with_hint("move the repository out of the archive storage class"),
            (_, "RequestTimeTooSkewed") => error(Failure::Denied, "the clocks differ")
                .with_hint("synchronize the clocks of this node and the server"),
            (_, "ExpiredToken") => error(Failure::Denied, "the session token has expired")
                .with_hint("run `stead backup init` with a permanent access key"),
            (403, "AccessDenied") if is_upload => {
                error(Failure::ReadOnly, "the access key may not write")
                    .with_hint("allow s3:PutObject on the bucket")
            }
            (401 | 403, _) | (_, "InvalidAccessKeyId" | "InvalidToken") => {
                error(Failure::Denied, "the server rejected the credentials").with_hint(
                    "check the access key, the secret key and their permissions on the bucket",
                )
            }
            (300..=399, _)
            | (_, "AuthorizationQueryParametersError" | "AuthorizationHeaderMalformed") => {
                error(Failure::Invalid, "the endpoint or the region is wrong")
                    .with_hint("use the endpoint of the bucket's region, or set AWS_REGION")
            }
            _ => error(Failure::Other, "the server rejected the request")
                .with_hint("check that the URL is the server's S3 endpoint, and `http` or `https`"),
        }
    }
}

/// Returns whether `text` can be a region or an error code.
pub(super) fn is_word(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
}

fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    Some(xml.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_classified_without_their_message() {
        for (status, code, message, failure) in [
            (507, "XMinioStorageFull", "", Failure::Full),
            (403, "QuotaExceeded", "", Failure::Full),
            (403, "AccessDenied", "Cannot upload files, storage cap exceeded", Failure::Full),
            (403, "AccessDenied", "", Failure::ReadOnly),
            (403, "SignatureDoesNotMatch", "", Failure::Denied),
            (503, "SlowDown", "", Failure::Unreachable),
            (400, "BadDigest", "", Failure::Unreachable),
            (404, "NoSuchKey", "", Failure::NotFound),
            (404, "", "", Failure::Unreachable),
            (301, "secret?", "", Failure::Invalid),
        ] {
            let body = format!("<Code>{code}</Code><Message>{message} secret</Message>");
            let status = StatusCode::from_u16(status).unwrap();
            let error = Refusal::parse(status, &HeaderMap::new(), body.as_bytes()).explain(true);
            assert_eq!(error.failure, failure, "{code}");
            assert!(!error.message.contains("secret"));
        }
    }
}
