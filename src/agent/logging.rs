//! ◇ Where the agent's own log goes: stderr, as text or JSON, and to those who follow it through the API.

use std::io::{self, Write};
use std::sync::LazyLock;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::broadcast::{self};
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::MakeWriter;

use super::config::Config;

/// Lines that wait for one who reads slowly; what is older is lost to him.
const WAITING: usize = 512;

/// The lines of this process: it has one log, however many agents a test runs in it.
static LINES: LazyLock<broadcast::Sender<(Level, Bytes)>> =
    LazyLock::new(|| broadcast::channel(WAITING).0);

/// Begins logging. `STEAD_LOG` says more than a level when it is set (`stead::client=debug`).
pub(crate) fn begin(config: &Config) {
    // Of a server that is away it would say so several times a second.
    let level = format!("stead={},openraft=error,warn", config.log_level);
    let filter = std::env::var("STEAD_LOG").ok().and_then(|text| EnvFilter::try_new(text).ok());
    let filter = filter
        .unwrap_or_else(|| EnvFilter::try_new(level).unwrap_or_else(|_| EnvFilter::new("info")));
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(Tee);
    // Of a terminal that was closed it would tell that terminal, and panic.
    let builder = builder.log_internal_errors(false);
    // A second agent in one process (tests) finds logging begun; its messages go to the first's.
    if config.log_json {
        builder.json().try_init().unwrap_or_default();
    } else {
        builder
            .with_ansi(io::IsTerminal::is_terminal(&io::stderr()))
            .try_init()
            .unwrap_or_default();
    }
}

/// What is logged from now on, down to `least`, as far as the agent logs it at all.
pub(crate) fn follow(least: Level) -> BoxStream<'static, Bytes> {
    let lines = futures::stream::unfold(LINES.subscribe(), move |mut lines| async move {
        loop {
            match lines.recv().await {
                Ok((level, line)) if level <= least => return Some((line, lines)),
                Ok(_) => {}
                Err(RecvError::Lagged(count)) => {
                    let note = format!("({count} lines came faster than they were read)\n");
                    return Some((note.into(), lines));
                }
                Err(RecvError::Closed) => return None,
            }
        }
    });
    tracing::info!("the log is followed");
    lines.boxed()
}

#[derive(Debug)]
struct Tee;

/// One line on its way.
#[derive(Debug)]
struct Line(Level);

impl MakeWriter<'_> for Tee {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line(Level::ERROR)
    }

    fn make_writer_for(&self, about: &Metadata<'_>) -> Line {
        Line(*about.level())
    }
}

impl Write for Line {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if LINES.receiver_count() > 0 {
            // The last one may just have gone.
            let _gone = LINES.send((self.0, Bytes::copy_from_slice(line))).is_err();
        }
        io::stderr().write_all(line)?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
