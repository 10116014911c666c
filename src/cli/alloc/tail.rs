//! Prints the end of a log or file, optionally following it as it grows.

use crate::cli::client::{Client, ClientError};
use crate::cli::frames::Frames;

/// Start position, counted back from the end.
#[derive(Debug, Clone, Copy)]
pub(super) enum TailOffset {
    Lines(usize),
    Bytes(u64),
}

impl TailOffset {
    /// Converts the `-n` and `-c` flags. `-c` takes precedence, and the default is 10 lines.
    pub(super) fn from_flags(lines: Option<usize>, bytes: Option<u64>) -> Self {
        bytes.map_or_else(|| Self::Lines(lines.unwrap_or(10)), Self::Bytes)
    }
}

/// A request for the end of a log or file.
#[derive(Debug, Clone, Copy)]
pub(super) struct Tail {
    pub(super) begin: TailOffset,
    /// Whether to keep streaming as the file grows.
    pub(super) follow: bool,
}

impl Tail {
    /// Passes the tail of the framed stream at `path` to `print`.
    pub(super) async fn show(
        self,
        client: &Client,
        path: &str,
        query: &[(&str, &str)],
        print: fn(&[u8]),
    ) -> Result<(), ClientError> {
        // Like Nomad, assume at most 120 bytes per line when seeking back.
        let (lines, offset) = match self.begin {
            TailOffset::Lines(lines) => (Some(lines), lines as u64 * 120),
            TailOffset::Bytes(bytes) => (None, bytes),
        };
        let offset = offset.to_string();
        let near_end = [query, &[("origin", "end"), ("offset", &offset)]].concat();
        let Some(lines) = lines else {
            return self.stream(client, path, &near_end, print).await;
        };
        let mut existing = Vec::new();
        let once = Self { follow: false, ..self };
        let read =
            once.stream(client, path, &near_end, |chunk| existing.extend_from_slice(chunk)).await;
        if !self.follow {
            read?;
            print(last_lines(&existing, lines));
            return Ok(());
        }
        if existing.is_empty() {
            // The file was empty, so follow from the start to include anything written since.
            let start = [query, &[("origin", "start"), ("offset", "0")]].concat();
            return self.stream(client, path, &start, print).await;
        }
        // Stream the same range again and follow it. Buffer until it has arrived, to drop a partial
        // first line.
        let mut pending = Some(Vec::new());
        let print = |chunk: &[u8]| match &mut pending {
            None => print(chunk),
            Some(text) => {
                text.extend_from_slice(chunk);
                if text.len() >= existing.len() {
                    print(last_lines(text, lines));
                    pending = None;
                }
            }
        };
        self.stream(client, path, &near_end, print).await
    }

    async fn stream(
        self,
        client: &Client,
        path: &str,
        query: &[(&str, &str)],
        mut print: impl FnMut(&[u8]),
    ) -> Result<(), ClientError> {
        let follow = if self.follow { "true" } else { "false" };
        let query = [query, &[("follow", follow)]].concat();
        let mut chunks = client.stream(path, &query).await?;
        let mut frames = Frames::default();
        while let Some(chunk) = chunks.next().await? {
            frames.push(&chunk).iter().for_each(|data| print(data));
        }
        Ok(())
    }
}

fn last_lines(text: &[u8], lines: usize) -> &[u8] {
    let body = text.strip_suffix(b"\n").unwrap_or(text);
    let breaks =
        body.iter().enumerate().rev().filter(|(_, byte)| **byte == b'\n').map(|(at, _)| at);
    let start = breaks.take(lines).nth(lines.saturating_sub(1)).map_or(0, |at| at + 1);
    if lines == 0 { &[] } else { &text[start..] }
}

#[cfg(test)]
mod tests {
    use super::last_lines;

    #[test]
    fn the_last_lines_are_counted_from_the_end() {
        assert_eq!(last_lines(b"a\nb\nc\n", 2), b"b\nc\n");
        assert_eq!(last_lines(b"a\nb\nc", 1), b"c");
        assert_eq!(last_lines(b"a\n", 5), b"a\n");
        assert_eq!(last_lines(b"", 5), b"");
        assert_eq!(last_lines(b"a\nb", 0), b"");
    }
}
