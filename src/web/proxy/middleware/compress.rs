//! The middleware `compress`, for gzip and zstd.
//!
//! The encoder is flushed whenever the instance pauses, so compression never holds data back.

use std::io::{self, Write};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_RANGES, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_RANGE};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use hyper::body::{Body as _, Frame};
use stead_routes::middleware::Compress;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::headers::add_vary;
use super::request::text;
use super::{Edit, Flow};
use crate::body::{Body, BoxError, Request, Response};

/// Encoders in the process, of less than 1 MB each. Further responses are not compressed.
static ENCODERS: Semaphore = Semaphore::const_new(64);
const GZIP_LEVEL: u32 = 4;
const ZSTD_LEVEL: i32 = 2;
const ZSTD_WINDOW_LOG: u32 = 17;
/// Starts of the media types that are streams of messages.
const STREAM_TYPES: [&str; 2] = ["text/event-stream", "application/grpc"];
/// Starts of the media types that are already compressed.
const COMPRESSED_TYPES: &str = "audio/ video/ font/woff image/avif image/gif image/heic image/jpeg \
    image/png image/webp application/gzip application/x-7z application/x-bzip2 application/x-gzip \
    application/x-xz application/zip application/zstd";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Gzip,
    Zstd,
}

impl Encoding {
    const ALL: [Self; 2] = [Self::Gzip, Self::Zstd];

    fn name(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }

    /// Returns the weight that `Accept-Encoding` gives this encoding.
    fn weight(self, accepted: &str) -> f32 {
        let find = |wanted: &str| {
            accepted.split(',').find_map(|item| {
                let (name, weight) = item.split_once(';').unwrap_or((item, "q=1"));
                let weight = weight.trim().trim_start_matches(['q', 'Q', '=']).parse();
                name.trim().eq_ignore_ascii_case(wanted).then_some(weight.unwrap_or(0.0))
            })
        };
        find(self.name()).or_else(|| find("*")).unwrap_or(0.0)
    }
}

/// Returns the encoding that the client prefers. Of equal ones, the first in `allowed` wins.
fn negotiate(accepted: &str, allowed: &[String]) -> Option<Encoding> {
    let candidates = Encoding::ALL.into_iter().filter_map(|encoding| {
        let listed = allowed.iter().position(|name| name == encoding.name());
        let rank = if allowed.is_empty() { 0 } else { listed? };
        Some((encoding, encoding.weight(accepted), rank)).filter(|(_, weight, _)| *weight > 0.0)
    });
    let best = candidates.min_by(|a, b| b.1.total_cmp(&a.1).then(a.2.cmp(&b.2)));
    best.map(|(encoding, ..)| encoding)
}

pub(super) fn run<'a>(request: &Request, config: &'a Compress) -> Flow<'a> {
    let encoding = negotiate(text(request.headers(), "accept-encoding"), &config.encodings);
    Flow::Then(Edit::Compress(config, encoding.filter(|_| request.method() != Method::HEAD)))
}

fn is_compressible(headers: &HeaderMap, config: &Compress) -> bool {
    let media_type = text(headers, "content-type").split(';').next().unwrap_or_default();
    let media_type = media_type.trim().to_ascii_lowercase();
    let is_wanted = if config.included_types.is_empty() {
        !config.excluded_types.contains(&media_type)
            && !COMPRESSED_TYPES.split(' ').any(|start| media_type.starts_with(start))
    } else {
        config.included_types.contains(&media_type)
    };
    is_wanted
        && !STREAM_TYPES.iter().any(|start| media_type.starts_with(start))
        && !headers.contains_key(CONTENT_ENCODING)
        && !headers.contains_key(CONTENT_RANGE)
        && !text(headers, "cache-control").contains("no-transform")
}

pub(super) fn apply(response: &mut Response, config: &Compress, encoding: Option<Encoding>) {
    let status = response.status();
    if status.is_informational() || !is_compressible(response.headers(), config) {
        return;
    }
    add_vary(response.headers_mut(), "Accept-Encoding");
    let length = text(response.headers(), "content-length").parse::<u64>().ok();
    let length = length.or_else(|| response.body().size_hint().exact());
    let is_small = length.is_some_and(|length| length < config.min_bytes.max(1));
    let is_whole = !matches!(
        status,
        StatusCode::NO_CONTENT | StatusCode::PARTIAL_CONTENT | StatusCode::NOT_MODIFIED
    );
    let Some(encoding) = encoding.filter(|_| is_whole && !is_small) else { return };
    let Ok(permit) = ENCODERS.try_acquire() else { return };
    let Ok(encoder) = Encoder::new(encoding) else { return };
    let headers = response.headers_mut();
    headers.remove(CONTENT_LENGTH);
    headers.remove(ACCEPT_RANGES);
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static(encoding.name()));
    let source = std::mem::take(response.body_mut());
    let encoder = Some((encoder, permit));
    *response.body_mut() =
        Body::boxed(Encoded { source, encoder, is_dirty: false, trailers: None });
}

enum Encoder {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    fn new(encoding: Encoding) -> io::Result<Self> {
        Ok(match encoding {
            Encoding::Gzip => {
                Self::Gzip(Box::new(GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL))))
            }
            Encoding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), ZSTD_LEVEL)?;
                encoder.window_log(ZSTD_WINDOW_LOG)?;
                Self::Zstd(encoder)
            }
        })
    }

    fn writer(&mut self) -> &mut dyn Write {
        match self {
            Self::Gzip(encoder) => encoder,
            Self::Zstd(encoder) => encoder,
        }
    }

    fn take_output(&mut self) -> Vec<u8> {
        std::mem::take(match self {
            Self::Gzip(encoder) => encoder.get_mut(),
            Self::Zstd(encoder) => encoder.get_mut(),
        })
    }

    fn finish(self) -> io::Result<Vec<u8>> {
        match self {
            Self::Gzip(encoder) => encoder.finish(),
            Self::Zstd(encoder) => encoder.finish(),
        }
    }
}

struct Encoded {
    source: Body,
    /// `None` after the end of the data.
    encoder: Option<(Encoder, SemaphorePermit<'static>)>,
    /// Whether the encoder has input that it has not flushed.
    is_dirty: bool,
    trailers: Option<Frame<Bytes>>,
}

impl hyper::body::Body for Encoded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        let data = |output: Vec<u8>| Poll::Ready(Some(Ok(Frame::data(output.into()))));
        while let Some((encoder, _)) = &mut this.encoder {
            match Pin::new(&mut this.source).poll_frame(cx)? {
                Poll::Pending if !this.is_dirty => return Poll::Pending,
                Poll::Pending => {
                    encoder.writer().flush()?;
                    this.is_dirty = false;
                }
                Poll::Ready(Some(frame)) if frame.is_data() => {
                    encoder.writer().write_all(&frame.into_data().unwrap_or_default())?;
                    this.is_dirty = true;
                }
                Poll::Ready(trailers) => {
                    this.trailers = trailers;
                    let rest = this.encoder.take().map(|(encoder, _)| encoder.finish());
                    return data(rest.transpose()?.unwrap_or_default());
                }
            }
            let output = encoder.take_output();
            if !output.is_empty() {
                return data(output);
            }
        }
        Poll::Ready(this.trailers.take().map(Ok))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_decide_before_the_configured_order() {
        let zstd_first = ["br".to_owned(), "zstd".to_owned(), "gzip".to_owned()];
        assert_eq!(negotiate("zstd, br, GZIP", &[]), Some(Encoding::Gzip));
        assert_eq!(negotiate("gzip, zstd", &zstd_first), Some(Encoding::Zstd));
        assert_eq!(negotiate("gzip; q=0.9, zstd;q=0.5", &zstd_first), Some(Encoding::Gzip));
        assert_eq!(negotiate("gzip;q=0, *", &[]), Some(Encoding::Zstd));
        for accepted in ["", "br", "identity", "*;q=0", "gzip;q=x"] {
            assert_eq!(negotiate(accepted, &[]), None, "{accepted}");
        }
        assert_eq!(negotiate("gzip", &zstd_first[..2]), None);
    }
}
