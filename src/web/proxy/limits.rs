//! Timeouts and size limits of the proxy's connections and requests.

use std::time::Duration;

/// Size of a request's head, and of a response's head over HTTP/2.
pub(crate) const MAX_HEAD_BYTES: u32 = 64 << 10;
/// Header fields of a request. hyper applies the same number to HTTP/1.
pub(crate) const MAX_HEADERS: usize = 100;
/// Buffered body data per connection or stream, in each direction.
pub(crate) const MAX_BUFFER_BYTES: usize = 128 << 10;
/// Concurrent requests on an HTTP/2 or HTTP/3 connection.
pub(crate) const MAX_STREAMS: u32 = 128;
/// Flow control of an HTTP/2 or HTTP/3 client.
pub(crate) const STREAM_WINDOW_BYTES: u32 = 1 << 20;
pub(crate) const CONNECTION_WINDOW_BYTES: u32 = 2 << 20;
/// Connections from one public IPv4 address or IPv6 /64.
pub(crate) const MAX_CONNS_PER_CLIENT: u32 = 512;
/// Requests and tunnels in progress per instance.
pub(crate) const MAX_IN_FLIGHT: u64 = 16_384;
/// Closing a connection or an HTTP/2 stream with unread data resets it, which can destroy the last
/// response. So the proxy discards input for this long, or up to this size.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(2);
pub(crate) const MAX_LINGER_BYTES: u64 = 16 << 20;

/// The bounds that tests or the host reduce. No timeout limits the total time of a body.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// Time for the TLS handshake, and for the head of a request. The shortest of the timeouts.
    pub(crate) head: Duration,
    /// Time between requests.
    pub(crate) keep_alive: Duration,
    /// Time for which a client may neither send nor accept the rest of a body.
    pub(crate) client_idle: Duration,
    /// Time for which an instance may send nothing.
    pub(crate) instance_idle: Duration,
    /// Client connections in total.
    pub(crate) connections: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            head: Duration::from_secs(20),
            keep_alive: Duration::from_mins(2),
            client_idle: Duration::from_mins(1),
            instance_idle: Duration::from_hours(1),
            connections: 16_384,
        }
    }
}
