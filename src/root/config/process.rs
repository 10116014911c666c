//! Resolves the settings of the agent process itself: log outputs, the HTTP listeners' options and
//! the drain on shutdown. Pure: no I/O, clock or randomness.

use std::path::PathBuf;
use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;
use stead_model::Nanos;

use super::error::Result;
use super::lenient::{self, Lenient};
use super::options::Options;
use super::settings::Settings;

const HEADERS: &str = "http_api_response_headers";
const DRAIN: &str = "client.drain_on_shutdown";

/// Headers that describe one message or connection, which a fixed value would corrupt.
const FRAMING_HEADERS: [&str; 6] = [
    "connection",
    "content-encoding",
    "content-length",
    "content-type",
    "transfer-encoding",
    "upgrade",
];

/// Syslog facilities, by number.
const FACILITIES: &str = "kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp \
    audit alert clock local0 local1 local2 local3 local4 local5 local6 local7";
const LOCAL0: usize = 16;

/// Settings of the agent process.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct ProcessConfig {
    pub log_file: Option<LogFileConfig>,
    /// Number of the syslog facility, if syslog is enabled.
    pub syslog: Option<usize>,
    pub response_headers: HeaderMap,
    pub requires_tls13: bool,
    /// Whether `/v1/agent/host` is served without ACLs.
    pub enable_debug: bool,
    pub drain: Option<ShutdownDrain>,
    /// Name of the user who may use the admin socket besides root.
    pub(crate) admin_user: Option<String>,
    pub(crate) lists_public_ports: bool,
}

/// Path and rotation of the log file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogFileConfig {
    pub path: PathBuf,
    /// Size at which the file is rotated; 0 for no limit.
    pub max_bytes: u64,
    pub max_age: Duration,
    /// Number of rotated files to retain; 0 for all.
    pub max_files: usize,
}

/// The drain before a shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShutdownDrain {
    /// Time limit. A negative value forces the drain, and 0 means no limit.
    pub deadline: Nanos,
    pub ignore_system_jobs: bool,
    /// Names of the signals that start it.
    pub signals: Vec<&'static str>,
}

impl ProcessConfig {
    pub(super) fn resolve(s: &mut Lenient<'_>, options: &Options) -> Self {
        Self {
            log_file: log_file(s),
            syslog: syslog(s),
            response_headers: response_headers(s),
            requires_tls13: requires_tls13(s),
            enable_debug: s.settings.flag("enable_debug").unwrap_or(options.dev),
            drain: drain(s),
            lists_public_ports: s.settings.get(super::ports::PUBLIC_PORTS).is_some(),
            admin_user: s.read("acl.admin_user", "a user name", lenient::text),
        }
    }
}

pub(super) fn log_level(s: &Settings, options: &Options) -> Result<String> {
    let default = if options.dev { "debug" } else { "info" };
    match s.text_or(options.log_level.as_ref(), "log_level", default).to_lowercase().as_str() {
        level @ ("trace" | "debug" | "info" | "warn" | "error" | "off") => Ok(level.to_owned()),
        "warning" => Ok("warn".to_owned()),
        "err" => Ok("error".to_owned()),
        _ => Err(s.invalid("log_level", "expected trace, debug, info, warn, error or off")),
    }
}

fn log_file(s: &mut Lenient<'_>) -> Option<LogFileConfig> {
    let path = s.read("log_file", "a path", lenient::text)?;
    let age = s.read("log_rotate_duration", "a duration such as 24h", lenient::duration);
    let bytes = s.read("log_rotate_bytes", "a number of bytes", lenient::number);
    let files = s.read("log_rotate_max_files", "a number of files", lenient::number);
    Some(LogFileConfig {
        // Log shippers are configured with Nomad's default name.
        path: if path.ends_with('/') { format!("{path}nomad.log") } else { path }.into(),
        max_bytes: bytes.unwrap_or_default(),
        max_age: age.filter(|age| age.0 > 0).map_or(Duration::from_hours(24), Nanos::to_std),
        max_files: files.unwrap_or_default(),
    })
}

fn syslog(s: &mut Lenient<'_>) -> Option<usize> {
    if s.settings.flag("enable_syslog") != Some(true) {
        return None;
    }
    let facility = s.read("syslog_facility", "a facility such as LOCAL0 or DAEMON", |value| {
        let name = value.as_str()?.to_lowercase();
        FACILITIES.split(' ').position(|known| known == name)
    });
    Some(facility.unwrap_or(LOCAL0))
}

fn requires_tls13(s: &mut Lenient<'_>) -> bool {
    let path = "tls.tls_min_version";
    let version =
        s.read(path, "`tls12` or `tls13`, since older versions are never used", |value| {
            value.as_str().filter(|name| ["tls12", "tls13"].contains(name)).map(str::to_owned)
        });
    s.if_safe_defaults(path, version.filter(|name| name == "tls13")).is_some()
}

fn response_headers(s: &mut Lenient<'_>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in s.settings.strings_below(HEADERS) {
        let path = format!("{HEADERS}.{name}");
        match (HeaderName::try_from(name), HeaderValue::try_from(value)) {
            (Ok(name), _) if FRAMING_HEADERS.contains(&name.as_str()) => {
                s.warn(&path, "ignored: this header depends on the response");
            }
            (Ok(name), Ok(value)) => {
                if headers.try_insert(name, value).is_err() {
                    s.warn(&path, "ignored: there are too many headers");
                }
            }
            (Err(_), _) | (_, Err(_)) => s.warn(&path, "ignored: not a valid HTTP header"),
        }
    }
    s.if_safe_defaults(HEADERS, (!headers.is_empty()).then_some(headers)).unwrap_or_default()
}

fn drain(s: &mut Lenient<'_>) -> Option<ShutdownDrain> {
    let block = s.settings.map(DRAIN);
    if block.is_empty() && s.settings.get(DRAIN).is_none() {
        return None;
    }
    let known = ["deadline", "force", "ignore_system_jobs"];
    for key in block.keys().filter(|key| !known.contains(&key.as_str())) {
        s.warn(&format!("{DRAIN}.{key}"), "unknown setting");
    }
    let mut flag = |key: &str| s.read(&format!("{DRAIN}.{key}"), "true or false", lenient::flag);
    let (force, ignore_system_jobs) = (flag("force"), flag("ignore_system_jobs") == Some(true));
    let deadline = s.read(&format!("{DRAIN}.deadline"), "a duration such as 5m", lenient::duration);
    let deadline = if force == Some(true) { Some(Nanos(-1)) } else { deadline };
    let signals = [("leave_on_terminate", "SIGTERM"), ("leave_on_interrupt", "SIGINT")];
    let signals = signals.into_iter().filter(|(path, _)| s.settings.flag(path) == Some(true));
    let signals: Vec<_> = signals.map(|(_, signal)| signal).collect();
    if signals.is_empty() {
        s.warn(DRAIN, "has no effect without `leave_on_terminate` or `leave_on_interrupt`");
        return None;
    }
    let deadline = deadline.unwrap_or(Nanos(3_600_000_000_000));
    s.if_safe_defaults(DRAIN, Some(ShutdownDrain { deadline, ignore_system_jobs, signals }))
}

/// Resolves `server.job_tracked_versions`.
pub(super) fn tracked_versions(s: &mut Lenient<'_>) -> Option<usize> {
    let path = "server.job_tracked_versions";
    let count = |value: &Value| lenient::number(value).filter(|n| (1..=10_000).contains(n));
    match s.read(path, "a number from 1 to 10000", count)? {
        versions if versions < stead_state::version_limit::VersionLimit::DEFAULT => {
            s.if_safe_defaults(path, Some(versions))
        }
        versions => Some(versions),
    }
}
