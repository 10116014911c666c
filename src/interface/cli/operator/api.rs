//! The `operator api` command.

use std::fmt::Write as _;
use std::io::Read as _;

use bytes::Bytes;
use http::Method;
use nix::sys::stat::{SFlag, fstat};
use stead_sys::escape::ShellQuoted;

use crate::client::{Client, ClientConfig, ClientError};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;
use crate::request::failed;

/// Send a raw request to the HTTP API
///
/// Uses the same address, token and TLS settings as other commands, and prints the response body
/// unchanged.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Request path, such as /v1/jobs
    path: String,
    /// Request body: literal text, @FILE, or `-` for stdin [default: stdin, if it is a pipe or
    /// file]
    body: Option<String>,
    /// HTTP method [default: GET, or PUT if there is a body]
    #[arg(short = 'X', value_name = "METHOD")]
    method: Option<String>,
    /// Request header, as 'Name: value'; repeatable
    #[arg(short = 'H', value_name = "HEADER")]
    headers: Vec<String>,
    /// Filter expression that results must match
    #[arg(long)]
    filter: Option<String>,
    /// Print an equivalent curl command instead of sending the request
    #[arg(long)]
    dryrun: bool,
}

pub(crate) async fn run(args: Args, connection: &Connection) -> Outcome {
    let body = match args.body.as_deref() {
        // As in Nomad, piped input becomes the request body.
        None => {
            if is_piped() { Some(read_stdin()?) } else { None }.filter(|bytes| !bytes.is_empty())
        }
        Some("-") => Some(read_stdin()?),
        Some(text) => match text.strip_prefix('@') {
            Some(file) => Some(std::fs::read(file).map_err(|error| {
                Failure::with_context(&format!("failed to read {file}"), &error)
            })?),
            None => Some(text.as_bytes().to_vec()),
        },
    };
    let method = match (&args.method, &body) {
        (Some(method), _) => {
            Method::from_bytes(method.to_uppercase().as_bytes()).map_err(|error| {
                Failure::with_context(&format!("invalid HTTP method `{method}`"), &error)
            })?
        }
        (None, Some(_)) => Method::PUT,
        (None, None) => Method::GET,
    };
    let query: Vec<(&str, &str)> =
        args.filter.iter().map(|filter| ("filter", filter.as_str())).collect();
    let path = escape_uri(&args.path);
    let path = if path.starts_with('/') { path } else { format!("/v1/{path}") };
    let mut client = connection.client();
    if args.dryrun {
        if client.ssh_host().is_some() {
            return Err(Failure::new("curl cannot use an ssh:// address")
                .hint("run the command with -dryrun on that host"));
        }
        output::line(curl(&client, &method, &path, &args));
        return Ok(0);
    }
    for header in &args.headers {
        let (name, value) = header.split_once(':').ok_or_else(|| {
            Failure::new(format!("invalid header \"{header}\": expected 'Name: value'"))
        })?;
        client = client.with_header(name.trim(), value.trim().to_owned());
    }
    let response = client.send(method, &path, &query, body.map(Bytes::from)).await;
    let response = response.map_err(|error| match &error {
        // The status code is part of the result of a raw request.
        ClientError::Status { status, .. } => {
            let context = format!("Error performing request (HTTP {status})");
            failed(&context)(error)
        }
        _ => failed("Error performing request")(error),
    })?;
    output::raw(&response.body);
    Ok(0)
}

/// Returns an equivalent curl command line. The token is referenced by variable, never printed.
fn curl(client: &Client, method: &Method, path: &str, args: &Args) -> String {
    let quoted = |text: &str| ShellQuoted(text).to_string();
    let mut words = vec!["curl".to_owned(), "-X".to_owned(), method.to_string()];
    let ClientConfig { address, token, .. } = client.config();
    let base = match address.strip_prefix("unix://") {
        Some(socket) => {
            words.extend(["--unix-socket".to_owned(), quoted(socket)]);
            "http://localhost"
        }
        None => address.trim_end_matches('/'),
    };
    if !token.is_empty() {
        words.push("-H \"X-Nomad-Token: ${STEAD_TOKEN}\"".to_owned());
    }
    words.extend(args.headers.iter().map(|header| format!("-H {}", quoted(header))));
    if let Some(filter) = &args.filter {
        words.push(format!("--get --data-urlencode {}", quoted(&format!("filter={filter}"))));
    }
    words.extend(args.body.iter().map(|body| format!("--data-binary {}", quoted(body.as_str()))));
    words.push(quoted(&format!("{base}{path}")));
    words.join(" ")
}

fn read_stdin() -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let read = std::io::stdin().read_to_end(&mut bytes);
    read.map_err(|error| Failure::with_context("failed to read stdin", &error))?;
    Ok(bytes)
}

/// Whether stdin is a pipe or a regular file.
fn is_piped() -> bool {
    let kind = fstat(std::io::stdin()).map(|found| found.st_mode & SFlag::S_IFMT.bits());
    kind.is_ok_and(|kind| [SFlag::S_IFIFO, SFlag::S_IFREG].iter().any(|one| one.bits() == kind))
}

/// Percent-encodes the characters that a URI cannot contain (RFC 3986, section 2), so that filters
/// can be typed unescaped.
fn escape_uri(path: &str) -> String {
    let mut escape_uri = String::new();
    for byte in path.bytes() {
        match byte {
            b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' | ..=b' ' | 0x7f.. => {
                // Writing to a String cannot fail.
                write!(escape_uri, "%{byte:02X}").unwrap_or_default();
            }
            _ => escape_uri.push(char::from(byte)),
        }
    }
    escape_uri
}

#[cfg(test)]
mod tests {
    use super::escape_uri;

    #[test]
    fn unescaped_filters_are_percent_encoded() {
        let typed = r#"/v1/jobs?filter=Name == "büro"&x=%20"#;
        assert_eq!(escape_uri(typed), "/v1/jobs?filter=Name%20==%20%22b%C3%BCro%22&x=%20");
    }
}
