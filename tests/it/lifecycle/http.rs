//! A blocking HTTP client, which costs far less than a run of the CLI.

use std::io::{self, Read, Write};

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: String,
}

/// Sends `request`, which is a method and a path. HTTP/1.0 avoids chunked bodies.
pub(super) fn send(
    stream: impl Read + Write,
    request: &str,
    media_type: &str,
    body: &[u8],
) -> io::Result<Response> {
    send_with(stream, request, &format!("Host: localhost\r\nContent-Type: {media_type}"), body)
}

/// Like [`send`]. CRLF separates the lines of `headers`.
pub(super) fn send_with(
    mut stream: impl Read + Write,
    request: &str,
    headers: &str,
    body: &[u8],
) -> io::Result<Response> {
    let head = format!("{request} HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n", body.len());
    stream.write_all(&[head.as_bytes(), body].concat())?;
    let text = io::read_to_string(stream)?;
    let (head, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let status = head.split(' ').nth(1).and_then(|it| it.parse().ok());
    let status = status.ok_or(io::ErrorKind::InvalidData)?;
    Ok(Response { status, head: head.to_owned(), body: body.to_owned() })
}
