//! The middlewares that a route can apply. Chains are flattened before they reach a route, and
//! header names and values are validated.
//!
//! Pure: no I/O, clock or randomness.

pub mod client_cert;
mod headers;
mod htpasswd;
pub mod login;
pub mod parse;

use std::fmt;
use std::net::SocketAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

pub use self::login::Login;
use crate::rule::Pattern;

/// One step between a route and its service. Each behaves like Traefik's of the same name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Middleware {
    /// Answers 403 unless the client's address is in one of the ranges.
    IpAllowList(Vec<IpNet>),
    /// Redirects unless the request already has the scheme and port.
    RedirectScheme {
        /// `http` or `https`.
        scheme: String,
        /// The port of the new URL, or `None` for the scheme's default.
        port: Option<u16>,
        /// 301 or 308 instead of 302 or 307.
        permanent: bool,
    },
    /// Redirects if the complete URL matches and the replacement changes it.
    RedirectRegex {
        /// The pattern for the URL.
        regex: Pattern,
        /// The new text of each match, with `$1` or `${name}` for groups.
        replacement: String,
        /// 301 or 308 instead of 302 or 307.
        permanent: bool,
    },
    /// Changes request and response headers.
    Headers(Box<Headers>),
    /// Removes the first of the prefixes that the path has, and sets `X-Forwarded-Prefix`.
    StripPrefix(Vec<String>),
    /// Like `StripPrefix`, for the first pattern that matches at the start of the path.
    StripPrefixRegex(Vec<Pattern>),
    /// Prepends text to the path.
    AddPrefix(String),
    /// Replaces the path, and sets `X-Replaced-Path`.
    ReplacePath(String),
    /// Like `ReplacePath`, if the path matches.
    ReplacePathRegex {
        /// The pattern for the path.
        regex: Pattern,
        /// The new text of each match, with `$1` or `${name}` for groups.
        replacement: String,
    },
    /// Requires a user name and password.
    BasicAuth(BasicAuth),
    /// Lets another server decide on each request.
    ForwardAuth(Box<ForwardAuth>),
    /// Compresses responses.
    Compress(Compress),
    /// Answers 429 above a rate.
    RateLimit(RateLimit),
    /// Requires stead's own login.
    Login(Login),
    /// Passes the request to the agent's web UI, in place of a service.
    WebUi,
}

impl Middleware {
    /// Returns whether the step decides which clients are served.
    pub fn checks_client(&self) -> bool {
        matches!(
            self,
            Self::IpAllowList(_) | Self::BasicAuth(_) | Self::ForwardAuth(_) | Self::Login(_)
        )
    }

    /// Like [`Self::checks_client`], without an allow-list of all addresses.
    pub fn restricts(&self) -> bool {
        let is_all = |range: &IpNet| range.prefix_len() == 0 && range.addr().is_ipv4();
        self.checks_client() && !matches!(self, Self::IpAllowList(all) if all.iter().any(is_all))
    }
}

/// Settings of [`Middleware::Headers`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Headers {
    /// Request headers to set, by lower-case name. An empty value removes the header.
    pub request: Vec<(String, String)>,
    /// Response headers, likewise. Options such as `frameDeny` are already translated.
    pub response: Vec<(String, String)>,
    /// `Strict-Transport-Security` for responses to HTTPS requests.
    pub sts: Option<String>,
    /// Cross-origin resource sharing. If set, the proxy answers preflight requests itself.
    pub cors: Option<Cors>,
    /// If not empty, requests for other hosts are rejected.
    pub allowed_hosts: Vec<String>,
}

/// The `accessControl…` options of [`Headers`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cors {
    /// Allowed origins, or `*`.
    pub origins: Vec<String>,
    /// Patterns for further allowed origins.
    pub origin_patterns: Vec<Pattern>,
    /// `Access-Control-Allow-Methods`.
    pub methods: Vec<String>,
    /// `Access-Control-Allow-Headers`.
    pub headers: Vec<String>,
    /// `Access-Control-Expose-Headers`.
    pub expose_headers: Vec<String>,
    /// `Access-Control-Allow-Credentials`.
    pub credentials: bool,
    /// `Access-Control-Max-Age`, in seconds.
    pub max_age: u64,
    /// Whether `Origin` is added to `Vary`.
    pub vary: bool,
}

/// Settings of [`Middleware::BasicAuth`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BasicAuth {
    /// Names with their htpasswd hashes: bcrypt, `$apr1$`, `$5$`, `$6$` or `{SHA}`.
    pub users: Vec<(String, String)>,
    /// The realm of the challenge.
    pub realm: String,
    /// Whether `Authorization` is removed from the request.
    pub remove_header: bool,
    /// The request header that gets the user's name.
    pub header_field: Option<String>,
}

impl fmt::Debug for BasicAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BasicAuth").field("realm", &self.realm).finish_non_exhaustive()
    }
}

/// Settings of [`Middleware::ForwardAuth`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ForwardAuth {
    /// An `http` or `https` URL.
    pub address: String,
    /// If the URL names a service: its healthy instances, possibly none, which are dialled in place
    /// of the URL's host and port. With `None`, the proxy resolves the host.
    pub backends: Option<Vec<SocketAddr>>,
    /// Whether the certificate of an `https` server is accepted unverified.
    pub insecure_skip_verify: bool,
    /// Whether the request's `X-Forwarded-*` headers are passed on, if the entry point kept them.
    pub trust_forward_header: bool,
    /// If not empty, the only request headers that the server gets.
    pub request_headers: Vec<String>,
    /// Headers of a 2xx response that replace the request's.
    pub response_headers: Vec<String>,
    /// A pattern for the names of further such headers. It ignores case.
    pub response_headers_regex: Option<Pattern>,
    /// Cookies of a 2xx response that the client gets.
    pub response_cookies: Vec<String>,
}

/// Settings of [`Middleware::Compress`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Compress {
    /// Smaller responses are not compressed.
    pub min_bytes: u64,
    /// Media types that are not compressed, in lower case.
    pub excluded_types: Vec<String>,
    /// If not empty, the only media types that are compressed.
    pub included_types: Vec<String>,
    /// Allowed encodings (`gzip`, `br`, `zstd`) in order of preference, or empty for all.
    pub encodings: Vec<String>,
}

/// Settings of [`Middleware::RateLimit`]: a token bucket for each source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RateLimit {
    /// Requests per period. At least 1.
    pub average: u64,
    /// The period. At least 1.
    pub period_ms: u64,
    /// Size of the bucket. At least 1.
    pub burst: u64,
    /// The property that requests share a bucket by.
    pub source: RateSource,
}

/// The key of a rate limit's buckets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RateSource {
    /// The client's address.
    Client,
    /// The requested host.
    Host,
    /// The value of the header with this lower-case name.
    Header(String),
}
