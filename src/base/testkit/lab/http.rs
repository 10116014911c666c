//! A blocking client for GET requests to an agent. HTTP/1.0 avoids chunked bodies.

use std::io::{self, Read, Write};

use serde_json::Value;

/// A successful response.
#[derive(Debug)]
pub(super) struct Response {
    /// The Raft index for a blocking query, or 0 if the route has none.
    pub(super) index: u64,
    pub(super) body: Value,
}

/// Sends a request on a new connection. Any status but 200 is an error.
pub(super) fn get(mut stream: impl Read + Write, path: &str) -> io::Result<Response> {
    // Filters contain these characters.
    let path = path.replace(' ', "%20").replace('"', "%22");
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n").as_bytes())?;
    parse(&io::read_to_string(stream)?)
}

fn parse(text: &str) -> io::Result<Response> {
    let (head, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    if head.split(' ').nth(1) != Some("200") {
        let status = head.lines().next().unwrap_or_default();
        return Err(io::Error::other(format!("{status}: {body}")));
    }
    let index = head.lines().find_map(|line| line.strip_prefix("x-nomad-index: ")?.parse().ok());
    Ok(Response { index: index.unwrap_or(0), body: serde_json::from_str(body)? })
}

#[cfg(test)]
mod tests {
    use super::parse;

    #[test]
    fn only_a_complete_response_with_status_200_succeeds() {
        let response = parse("HTTP/1.0 200 OK\r\nx-nomad-index: 7\r\na: b\r\n\r\n[1]").unwrap();
        assert_eq!((response.index, response.body[0].as_u64()), (7, Some(1)));
        let error = parse("HTTP/1.0 403 Forbidden\r\n\r\nPermission denied").unwrap_err();
        assert_eq!(error.to_string(), "HTTP/1.0 403 Forbidden: Permission denied");
        for truncated in ["", "HTTP/1.0 200 OK\r\n", "HTTP/1.0 200 OK\r\n\r\n[1"] {
            assert!(parse(truncated).is_err(), "{truncated:?}");
        }
    }
}
