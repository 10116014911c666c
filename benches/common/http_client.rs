//! A minimal HTTP/1.1 client on one keep-alive connection, so that client overhead does not distort
//! the measurements.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;

use serde_json::Value;

/// A blocking HTTP connection.
pub(crate) struct HttpClient<S: Read + Write> {
    stream: BufReader<S>,
}

/// An HTTP response.
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The `X-Nomad-Index` header, or 0 if it is absent.
    pub(crate) index: u64,
    body: Vec<u8>,
}

impl Response {
    /// Parses the body as JSON. Panics with the server's message on an error status.
    pub(crate) fn json(&self) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        assert!(self.status < 300, "the server returned {}: {text}", self.status);
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

impl HttpClient<TcpStream> {
    /// Connects to `host:port`.
    pub(crate) fn tcp(address: &str) -> std::io::Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Self::over(stream))
    }
}

impl<S: Read + Write> HttpClient<S> {
    pub(crate) fn over(stream: S) -> Self {
        Self { stream: BufReader::with_capacity(64 << 10, stream) }
    }

    pub(crate) fn get(&mut self, path: &str) -> Response {
        self.send("GET", path, "")
    }

    pub(crate) fn send(&mut self, method: &str, path: &str, body: &str) -> Response {
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: bench\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.stream.get_mut().write_all(request.as_bytes()).unwrap();
        self.read_response()
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        assert!(!line.is_empty(), "the server closed the connection");
        line
    }

    fn read_response(&mut self) -> Response {
        let first = self.line();
        let status = first.split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap();
        let (mut index, mut length, mut is_chunked) = (0, 0, false);
        loop {
            let line = self.line();
            let Some((name, value)) = line.trim_end().split_once(':') else { break };
            let value = value.trim();
            match name.to_ascii_lowercase().as_str() {
                "x-nomad-index" => index = value.parse().unwrap(),
                "content-length" => length = value.parse().unwrap(),
                "transfer-encoding" => is_chunked = value == "chunked",
                _ => {}
            }
        }
        let mut body = Vec::new();
        if is_chunked {
            self.chunks(&mut body);
        } else {
            body.resize(length, 0);
            self.stream.read_exact(&mut body).unwrap();
        }
        Response { status, index, body }
    }

    fn chunks(&mut self, body: &mut Vec<u8>) {
        loop {
            let size = usize::from_str_radix(self.line().trim(), 16).unwrap();
            let start = body.len();
            body.resize(start + size, 0);
            self.stream.read_exact(&mut body[start..]).unwrap();
            self.line();
            if size == 0 {
                return;
            }
        }
    }
}
