//! A line of the access log, which is one JSON object.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// One request, or one connection of a TCP route. Empty text fields are left out.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Entry {
    /// The end of the response, in RFC 3339 and UTC.
    pub time: String,
    /// Name of the route. Empty if none matched.
    pub route: String,
    /// The client's IP address.
    pub client: String,
    /// The name from basic auth or stead's login.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// `HTTP/1.1`, `HTTP/2.0` or `TCP`.
    pub protocol: String,
    /// Whether the connection uses TLS.
    pub tls: bool,
    /// The HTTP method.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub method: String,
    /// The requested host name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    /// The path, without the query.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// 499 if the client disconnected before the response, and 0 for TCP.
    pub status: u16,
    /// Bytes from the client, without the HTTP head.
    pub received_bytes: u64,
    /// Bytes to the client, without the HTTP head.
    pub sent_bytes: u64,
    /// Time until the end of the response, in microseconds.
    pub duration_us: u64,
    /// Address of the instance that was tried last.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub backend: String,
    /// The reason why the proxy answered the request itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// The `User-Agent` header.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user_agent: String,
}
