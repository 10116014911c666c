//! A blocking HTTP client, which costs far less than a run of the CLI.

use std::io::{self, Read, Write};

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) head: String,
    pub(super) body: String,
}

/// Sends `request`, which is a method and a path. HTTP/1.0 avoids chunked bodies.
pub(super) fn send(
    mut stream: impl Read + Write,
    request: &str,
    media_type: &str,
    body: &[u8],
) -> io::Result<Response> {
    let head = format!(
        "{request} HTTP/1.0\r\nHost: localhost\r\nContent-Type: {media_type}\r\n\
         Content-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat())?;
    let text = io::read_to_string(stream)?;
    let (head, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    Ok(Response { status, head: head.to_owned(), body: body.to_owned() })
}
