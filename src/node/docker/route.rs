//! Maps a method and a path to a route. Pure: no I/O, clock or randomness.

use http::Method;
use percent_encoding::percent_decode_str;

use crate::error::ApiError;

/// A supported request. The strings are names or IDs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Route {
    Ping,
    Version,
    Info,
    DiskUsage,
    Events,
    Containers,
    Container(String),
    Logs(String),
    Stats(String),
    Images,
    Image(String),
    Networks,
    Network(String),
    Volumes,
    Volume(String),
    Plugins,
}

/// Any version prefix is accepted, because the responses have the fields of old and new versions.
pub(crate) fn parse(method: &Method, path: &str) -> Result<Route, ApiError> {
    if method != Method::GET && method != Method::HEAD {
        return Err(ApiError::ReadOnly);
    }
    let path = percent_decode_str(path).decode_utf8_lossy();
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let parts = match parts.split_first() {
        Some((first, rest)) if is_version(first) => rest,
        Some(_) | None => &parts[..],
    };
    Ok(match *parts {
        ["_ping"] => Route::Ping,
        ["version"] => Route::Version,
        ["info"] => Route::Info,
        ["system", "df"] => Route::DiskUsage,
        ["events"] => Route::Events,
        ["containers", "json"] => Route::Containers,
        ["containers", name, "json"] => Route::Container(name.to_owned()),
        ["containers", name, "logs"] => Route::Logs(name.to_owned()),
        ["containers", name, "stats"] => Route::Stats(name.to_owned()),
        ["containers", _, "archive" | "export" | "changes" | "top" | "attach", ..]
        | ["images", .., "get" | "history"] => return Err(ApiError::Withheld),
        ["images", "json"] => Route::Images,
        ["images", ref name @ .., "json"] => Route::Image(name.join("/")),
        ["networks"] => Route::Networks,
        ["networks", name] => Route::Network(name.to_owned()),
        ["volumes"] => Route::Volumes,
        ["volumes", name] => Route::Volume(name.to_owned()),
        ["plugins"] => Route::Plugins,
        ["swarm" | "nodes" | "services" | "tasks" | "secrets" | "configs", ..] => {
            return Err(ApiError::NoSwarm);
        }
        _ => return Err(ApiError::NoRoute),
    })
}

fn is_version(part: &str) -> bool {
    let is_number = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    part.strip_prefix('v').is_some_and(|number| !number.is_empty() && is_number(number))
}
