//! Prints the end of a log or file, optionally following it as it grows.

use stead_api_client::Call;
use stead_view::StreamFrame;

use crate::client::{Client, ClientError};
use crate::frames::Frames;

/// Line length that the first request assumes.
const FIRST_BYTES_PER_LINE: u64 = 256;

/// Start position, counted back from the end.
#[derive(Debug, Clone, Copy)]
pub(crate) enum TailOffset {
    Lines(usize),
    Bytes(u64),
}

impl TailOffset {
    /// Converts the `-n` and `-c` flags. `-c` takes precedence, and the default is 10 lines.
    pub(crate) fn from_flags(lines: Option<usize>, bytes: Option<u64>) -> Self {
        bytes.map_or_else(|| Self::Lines(lines.unwrap_or(10)), Self::Bytes)
    }
}

/// A request for the end of a log or file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Tail {
    pub(crate) begin: TailOffset,
    /// Whether to keep streaming as the file grows.
    pub(crate) follow: bool,
}

impl Tail {
    /// Passes the tail of the framed stream of `call` to `print`.
    pub(crate) async fn show(
        self,
        client: &Client,
        call: &Call<StreamFrame>,
        mut print: impl FnMut(&[u8]),
    ) -> Result<(), ClientError> {
        let lines = match self.begin {
            TailOffset::Lines(lines) => lines,
            TailOffset::Bytes(bytes) => {
                return self.stream(client, call, ("end", bytes), print).await;
            }
        };
        let (existing, window) = match read_end(client, call, lines).await {
            Ok(end) => end,
            // The file may appear later.
            Err(_) if self.follow => (Vec::new(), 0),
            Err(error) => return Err(error),
        };
        if !self.follow {
            print(last_lines(&existing, lines));
            return Ok(());
        }
        if existing.is_empty() {
            // The file was empty, so follow from the start to include anything written since.
            return self.stream(client, call, ("start", 0), print).await;
        }
        // Stream the same window again and follow it. Buffer until it has arrived, to drop the
        // surplus lines.
        let (length, mut pending) = (existing.len(), Some(Vec::new()));
        drop(existing);
        let on_chunk = |chunk: &[u8]| match &mut pending {
            None => print(chunk),
            Some(text) => {
                text.extend_from_slice(chunk);
                if let Some((old, new)) = text.split_at_checked(length) {
                    print(last_lines(old, lines));
                    print(new);
                    pending = None;
                }
            }
        };
        let streamed = self.stream(client, call, ("end", window), on_chunk).await;
        // Rotation has removed a part of the window.
        if let Some(text) = pending {
            print(last_lines(&text, lines));
        }
        streamed
    }

    /// Streams from `start`, which holds the API's origin and offset.
    async fn stream(
        self,
        client: &Client,
        call: &Call<StreamFrame>,
        start: (&str, u64),
        mut print: impl FnMut(&[u8]),
    ) -> Result<(), ClientError> {
        let follow = if self.follow { "true" } else { "false" };
        let offset = start.1.min(i64::MAX.cast_unsigned()).to_string();
        // Without `exact`, an offset of 0 from the end selects the whole newest log file.
        let position = [("origin", start.0), ("offset", offset.as_str()), ("exact", "true")];
        let mut chunks = client.open(call.clone().query(&position).with("follow", follow)).await?;
        let mut frames = Frames::default();
        while let Some(chunk) = chunks.next().await? {
            frames.push(&chunk).iter().for_each(|data| print(data));
        }
        Ok(())
    }
}

/// Reads enough from the end to hold the last `lines` lines in full. Returns the data and the size
/// of the window. The API counts in bytes, so the window grows until it is large enough.
async fn read_end(
    client: &Client,
    call: &Call<StreamFrame>,
    lines: usize,
) -> Result<(Vec<u8>, u64), ClientError> {
    let once = Tail { begin: TailOffset::Lines(lines), follow: false };
    let mut window = (lines as u64).saturating_add(1).saturating_mul(FIRST_BYTES_PER_LINE);
    loop {
        let mut text = Vec::new();
        once.stream(client, call, ("end", window), |chunk| text.extend_from_slice(chunk)).await?;
        let is_whole_file = (text.len() as u64) < window;
        if is_whole_file || last_lines(&text, lines).len() < text.len() {
            return Ok((text, window));
        }
        window = window.saturating_mul(4);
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
