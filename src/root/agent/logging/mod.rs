//! Agent log output: text or JSON on stderr, copied to the log file, to syslog and to
//! `/v1/agent/monitor` subscribers.

mod entry;
mod export;
mod file;
mod filter;
mod moved_targets;
mod outputs;

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{LazyLock, Mutex, PoisonError};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use stead_sys::{journal, text};
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::RecvError;
use tracing::{Level, Metadata};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::fmt::{FormatFields, MakeWriter};

use self::entry::Entry;
pub(crate) use self::export::export;
use self::filter::MonitorLevel;
use self::outputs::Outputs;
use stead_config::Config;

/// Lines buffered for a slow subscriber. Older lines are dropped.
const MONITOR_BUFFER_LINES: usize = 512;

/// Process-wide, because all agents that a test runs in one process share the log.
static LINES: LazyLock<broadcast::Sender<(Level, Bytes)>> =
    LazyLock::new(|| broadcast::channel(MONITOR_BUFFER_LINES).0);

static OUTPUTS: Mutex<Option<Outputs>> = Mutex::new(None);

/// Logs to stderr at the default level.
pub(crate) fn init_without_config() {
    tracing_subscriber::fmt().with_writer(Tee).fmt_fields(EscapedFields).with_ansi(false).init();
}

/// Initializes logging. `STEAD_LOG` overrides the level with a full filter, such as
/// `stead_client=debug`.
pub(crate) fn init(config: &Config) {
    let fixed = std::env::var("STEAD_LOG")
        .ok()
        .and_then(|text| EnvFilter::try_new(moved_targets::current(&text)).ok());
    let is_fixed = fixed.is_some();
    let initial = fixed.unwrap_or_else(|| filter::initial(&config.log_level));
    let builder = tracing_subscriber::fmt().with_writer(Tee);
    // After the terminal closes, reporting the write error to that terminal would panic.
    let builder = builder.log_internal_errors(false);
    let (installed, reload): (_, Box<dyn Fn(EnvFilter) + Send>) = if config.log_json {
        let builder = builder.json().with_env_filter(initial).with_filter_reloading();
        let handle = builder.reload_handle();
        (builder.try_init(), Box::new(move |filter| handle.reload(filter).unwrap_or_default()))
    } else {
        let builder =
            builder.fmt_fields(EscapedFields).with_ansi(io::IsTerminal::is_terminal(&io::stderr()));
        let builder = builder.with_env_filter(initial).with_filter_reloading();
        let handle = builder.reload_handle();
        (builder.try_init(), Box::new(move |filter| handle.reload(filter).unwrap_or_default()))
    };
    // A second agent in the same process (in tests) reuses the first agent's subscriber.
    if installed.is_ok() && !is_fixed {
        filter::enable(&config.log_level, reload);
    }
    for warning in open_outputs(config) {
        tracing::warn!("{warning}");
    }
}

/// Applies the level, and reopens the log file and syslog. Returns the warnings.
pub(crate) fn reload(config: &Config) -> Vec<String> {
    filter::set_level(&config.log_level);
    open_outputs(config)
}

fn open_outputs(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut outputs = OUTPUTS.lock().unwrap_or_else(PoisonError::into_inner);
    *outputs = Outputs::open(config, &mut warnings);
    warnings
}

fn file_path() -> Option<PathBuf> {
    OUTPUTS.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.file_path()
}

/// Streams new log lines of at least `min_level`, which may be below the agent's own level.
pub(crate) fn follow(min_level: Level) -> BoxStream<'static, Bytes> {
    let state = (LINES.subscribe(), MonitorLevel::new(min_level));
    let lines = futures::stream::unfold(state, |(mut lines, wanted)| async move {
        loop {
            match lines.recv().await {
                Ok((level, line)) if wanted.includes(level) => {
                    return Some((line, (lines, wanted)));
                }
                Ok(_) => {}
                Err(RecvError::Lagged(count)) => {
                    let note = format!("({count} log lines dropped: the reader is too slow)\n");
                    return Some((note.into(), (lines, wanted)));
                }
                Err(RecvError::Closed) => return None,
            }
        }
    });
    tracing::info!("log monitor attached");
    lines.boxed()
}

/// Formats an event's message and fields on one line without control characters, so that user text
/// can neither forge a log line nor control the reader's terminal.
#[derive(Debug)]
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'w>,
        fields: R,
    ) -> std::fmt::Result {
        let mut plain = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut plain), fields)?;
        writer.write_str(&text::escape_controls(&plain.replace('\n', "\\n"), &['\t']))
    }
}

#[derive(Debug)]
struct Tee;

/// Writer for one log line.
#[derive(Debug)]
struct Line {
    level: Level,
    is_for_monitors_only: bool,
}

impl MakeWriter<'_> for Tee {
    type Writer = Line;

    fn make_writer(&self) -> Line {
        Line { level: Level::ERROR, is_for_monitors_only: false }
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> Line {
        Line {
            level: *metadata.level(),
            is_for_monitors_only: filter::is_for_monitors_only(metadata),
        }
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        let text = stead_client::mask::in_log(&text);
        // JSON encoding leaves DEL and the C1 controls unescaped. Any ESC is one of our colors.
        let text = text::escape_controls(&text, &['\n', '\t', '\u{1b}']);
        if LINES.receiver_count() > 0 {
            let line = Entry::parse(self.level, &text).line();
            // The last subscriber may have just disconnected.
            let _no_subscribers = LINES.send((self.level, line.into())).is_err();
        }
        if self.is_for_monitors_only {
            return Ok(bytes.len());
        }
        if let Some(outputs) = OUTPUTS.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            outputs.write(self.level, &text);
        }
        journal::write(self.level, &text)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_text_cannot_forge_a_line_or_control_the_terminal() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt().with_ansi(false).fmt_fields(EscapedFields);
        let job = "a\u{1b}[2J\nINFO forged\r";
        tracing::subscriber::with_default(log.with_writer(file.reopen().unwrap()).finish(), || {
            tracing::warn!(%job, "failed to place {job}");
        });
        let logged = std::fs::read_to_string(file.path()).unwrap();
        assert!(!logged.trim_end().contains(char::is_control), "{logged:?}");
        assert!(logged.ends_with("job=a\\u001b[2J\\nINFO forged\\u000d\n"), "{logged:?}");
    }
}
