//! Reads the definition of a named middleware, with the names of Traefik's options. An unknown
//! option is an error, because it may be meant to restrict access.
//!
//! Pure: no I/O, clock or randomness.

use http::HeaderName;

use super::{
    BasicAuth, Compress, ForwardAuth, Middleware, RateLimit, RateSource, headers, htpasswd,
};
use crate::front::ip_ranges;
use crate::options::{OptionError, Options, Result};
use crate::rule::Pattern;

/// Maximum number of middlewares of a route, after chains are flattened.
pub const MAX_STEPS: usize = 32;
/// Maximum nesting of chains.
pub const MAX_CHAIN_DEPTH: usize = 8;
/// Maximum number of patterns in a list.
const MAX_PATTERNS: usize = 16;

const KINDS: &str = "addprefix, basicauth, chain, compress, forwardauth, headers, ipallowlist, \
    passtlsclientcert, ratelimit, redirectregex, redirectscheme, replacepath, replacepathregex, \
    stripprefix or stripprefixregex";

/// A named middleware.
#[derive(Debug, Clone, PartialEq)]
pub enum Definition {
    /// The steps that it stands for, possibly none.
    Steps(Vec<Middleware>),
    /// The names of other middlewares.
    Chain(Vec<String>),
}

/// Parses options whose paths start with the middleware's type, such as `stripprefix.prefixes`.
pub fn parse(mut all: Options) -> Result<Definition> {
    let first = all.paths().next().unwrap_or_default();
    let kind = first.split(['.', '[']).next().unwrap_or_default().replace('_', "");
    let mut options = Options::default();
    for (rest, value) in all.take(&kind) {
        if !rest.is_empty() {
            options.insert(rest.trim_start_matches('.'), &value);
        } else if !value.is_empty() && crate::options::flag(&value) != Some(true) {
            return Err(OptionError::new(&kind, "expected `true`, or options below this name"));
        }
    }
    if let Some(other) = all.paths().next() {
        let reason = format!("the middleware is already a {kind:?}; hint: combine two in a chain");
        return Err(OptionError::new(other, reason));
    }
    let definition = of_kind(&kind, &mut options).and_then(|it| options.finish().map(|()| it));
    definition.map_err(|error| {
        OptionError::new(format!("{kind}.{}", error.option).trim_end_matches('.'), error.reason)
    })
}

fn of_kind(kind: &str, o: &mut Options) -> Result<Definition> {
    let step = match kind {
        "chain" => return Ok(Definition::Chain(o.required_list("middlewares", text)?)),
        "headers" => return headers::parse(o).map(Definition::Steps),
        "ratelimit" => return Ok(Definition::Steps(rate_limit(o)?.into_iter().collect())),
        // The proxy always retries a failed connection, and never guesses a content type.
        "retry" | "contenttype" => {
            o.skip(&["attempts", "initialinterval", "autodetect"]);
            return Ok(Definition::Steps(Vec::new()));
        }
        "ipallowlist" | "ipwhitelist" => ip_allow_list(o)?,
        "redirectscheme" => redirect_scheme(o)?,
        "redirectregex" => Middleware::RedirectRegex {
            regex: pattern(o, "regex")?,
            replacement: o.required("replacement")?,
            permanent: o.flag("permanent")?,
        },
        "stripprefix" => {
            o.skip(&["forceslash"]);
            Middleware::StripPrefix(o.required_list("prefixes", text)?)
        }
        "stripprefixregex" => {
            let list = patterns(o, "regex")?;
            if list.is_empty() {
                return Err(OptionError::new("regex", "at least one value is required"));
            }
            Middleware::StripPrefixRegex(list)
        }
        "addprefix" => Middleware::AddPrefix(path(o, "prefix")?),
        "replacepath" => Middleware::ReplacePath(path(o, "path")?),
        "replacepathregex" => Middleware::ReplacePathRegex {
            regex: pattern(o, "regex")?,
            replacement: o.text("replacement").unwrap_or_default(),
        },
        "basicauth" => Middleware::BasicAuth(basic_auth(o)?),
        "forwardauth" => Middleware::ForwardAuth(Box::new(forward_auth(o)?)),
        "passtlsclientcert" => super::client_cert::parse(o)?.into(),
        "compress" => Middleware::Compress(compress(o)?),
        _ => return Err(OptionError::new("", format!("unsupported type; expected {KINDS}"))),
    };
    Ok(Definition::Steps(vec![step]))
}

#[expect(clippy::unnecessary_wraps, reason = "the signature of a list's conversion")]
fn text(item: &str) -> std::result::Result<String, String> {
    Ok(item.to_owned())
}

pub(super) fn header_name(name: &str) -> std::result::Result<String, String> {
    let parsed = HeaderName::from_bytes(name.as_bytes());
    parsed.map(|name| name.as_str().to_owned()).map_err(|_| format!("invalid header name {name:?}"))
}

fn optional_header(o: &mut Options, name: &str) -> Result<Option<String>> {
    let header = o.text(name).filter(|text| !text.is_empty());
    header.map(|text| header_name(&text).map_err(|why| OptionError::new(name, why))).transpose()
}

fn pattern(o: &mut Options, name: &str) -> Result<Pattern> {
    Pattern::new(o.required(name)?.trim()).map_err(|why| OptionError::new(name, why))
}

pub(super) fn patterns(o: &mut Options, name: &str) -> Result<Vec<Pattern>> {
    let sources = o.list(name);
    if sources.len() > MAX_PATTERNS {
        return Err(OptionError::new(name, format!("more than {MAX_PATTERNS} patterns")));
    }
    sources.iter().map(|it| Pattern::new(it).map_err(|why| OptionError::new(name, why))).collect()
}

fn path(o: &mut Options, name: &str) -> Result<String> {
    let path = o.required(name)?;
    let path = if path.starts_with('/') { path } else { format!("/{path}") };
    if path.contains(['?', '#']) || path.parse::<http::uri::PathAndQuery>().is_err() {
        return Err(OptionError::new(name, format!("invalid path {path:?}")));
    }
    Ok(path)
}

fn ip_allow_list(o: &mut Options) -> Result<Middleware> {
    o.skip(&["rejectstatuscode"]);
    let depth = o.number::<u32>("ipstrategy.depth")?.unwrap_or(0);
    if depth > 0 || o.skip(&["ipstrategy.excludedips"]) {
        let reason = "not supported; hint: remove it, and list the proxies in front of this one in \
                      the agent's `ingress.trusted_proxies`";
        return Err(OptionError::new("ipstrategy", reason));
    }
    Ok(Middleware::IpAllowList(o.required_list("sourcerange", ip_ranges)?.concat()))
}

fn redirect_scheme(o: &mut Options) -> Result<Middleware> {
    let scheme = o.required("scheme")?.to_ascii_lowercase();
    let default_port = match scheme.as_str() {
        "http" => 80,
        "https" => 443,
        _ => return Err(OptionError::new("scheme", "expected `http` or `https`")),
    };
    let port = o.number::<u16>("port")?.filter(|port| *port != default_port);
    Ok(Middleware::RedirectScheme { scheme, port, permanent: o.flag("permanent")? })
}

fn basic_auth(o: &mut Options) -> Result<BasicAuth> {
    if o.skip(&["usersfile"]) {
        return Err(OptionError::new("usersfile", "not supported; hint: list them in `users`"));
    }
    let realm = o.text("realm").unwrap_or_else(|| "stead".to_owned());
    if realm.contains(|c: char| c.is_control() || matches!(c, '"' | '\\')) {
        return Err(OptionError::new("realm", "quotes and control characters are not allowed"));
    }
    Ok(BasicAuth {
        users: htpasswd::users(o).map_err(|why| OptionError::new("users", why))?,
        realm,
        remove_header: o.flag("removeheader")?,
        header_field: optional_header(o, "headerfield")?,
    })
}

/// Returns the canonical form of an HTTP or HTTPS URL that has only a host and a port.
pub fn origin(text: &str) -> Option<String> {
    let url = url::Url::parse(text).ok().filter(|it| matches!(it.scheme(), "http" | "https"))?;
    let origin = url.origin().ascii_serialization();
    (url.as_str() == format!("{origin}/")).then_some(origin)
}

fn forward_auth(o: &mut Options) -> Result<ForwardAuth> {
    o.skip(&["maxresponsebodysize", "maxbodysize", "headerfield", "preservelocationheader"]);
    for name in ["forwardbody", "preserverequestmethod"] {
        if o.flag(name)? {
            return Err(OptionError::new(
                name,
                "not supported: the server gets a GET without a body",
            ));
        }
    }
    let is_usable = |url: &url::Url| {
        matches!(url.scheme(), "http" | "https")
            && url.username().is_empty()
            && url.password().is_none()
    };
    let address = url::Url::parse(&o.required("address")?).ok().filter(is_usable);
    let address = address.ok_or_else(|| {
        OptionError::new("address", "expected an http or https URL without credentials")
    })?;
    let name = "authresponseheadersregex";
    let regex = o.text(name).map(|source| Pattern::new(&format!("(?i){source}"))).transpose();
    Ok(ForwardAuth {
        address: address.into(),
        backends: None,
        insecure_skip_verify: o.flag("tls.insecureskipverify")?,
        trust_forward_header: o.flag("trustforwardheader")?,
        request_headers: o.list_of("authrequestheaders", header_name)?,
        response_headers: o.list_of("authresponseheaders", header_name)?,
        response_headers_regex: regex.map_err(|why| OptionError::new(name, why))?,
        response_cookies: o.list("addauthcookiestoresponse"),
    })
}

fn compress(o: &mut Options) -> Result<Compress> {
    o.skip(&["defaultencoding"]);
    let media_type = |item: &str| {
        let bare = item.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        bare.contains('/').then_some(bare).ok_or_else(|| format!("invalid media type {item:?}"))
    };
    let encoding = |item: &str| match item {
        "gzip" | "br" | "zstd" => Ok(item.to_owned()),
        _ => Err(format!("invalid encoding {item:?}: expected gzip, br or zstd")),
    };
    Ok(Compress {
        min_bytes: o.number("minresponsebodybytes")?.filter(|bytes| *bytes > 0).unwrap_or(1024),
        excluded_types: o.list_of("excludedcontenttypes", media_type)?,
        included_types: o.list_of("includedcontenttypes", media_type)?,
        encodings: o.list_of("encodings", encoding)?,
    })
}

/// As in Traefik, an average of 0 means no limit.
fn rate_limit(o: &mut Options) -> Result<Option<Middleware>> {
    // The client's address already follows the trusted proxies.
    o.skip(&["sourcecriterion.ipstrategy"]);
    let by_host = o.flag("sourcecriterion.requesthost")?;
    let source = match optional_header(o, "sourcecriterion.requestheadername")? {
        Some(name) => RateSource::Header(name),
        None if by_host => RateSource::Host,
        None => RateSource::Client,
    };
    let period_ms = o.text("period").map_or(Some(1000), |text| milliseconds(&text));
    let period_ms = period_ms.filter(|ms| *ms > 0);
    let limit = RateLimit {
        average: o.number::<u32>("average")?.unwrap_or(0).into(),
        period_ms: period_ms
            .ok_or_else(|| OptionError::new("period", "expected a duration such as 1s or 1m"))?,
        burst: o.number::<u32>("burst")?.unwrap_or(1).max(1).into(),
        source,
    };
    Ok((limit.average > 0).then_some(Middleware::RateLimit(limit)))
}

/// Parses a number of seconds, or a duration such as `1m30s`.
fn milliseconds(text: &str) -> Option<u64> {
    let (mut rest, mut total) = (text, 0_u32);
    while !rest.is_empty() {
        let (digits, tail) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
        let (unit, tail) = tail.split_at(tail.bytes().take_while(u8::is_ascii_alphabetic).count());
        let factor = match unit {
            "ms" => 1,
            "s" | "" => 1000,
            "m" => 60_000,
            "h" => 3_600_000,
            _ => return None,
        };
        total = total.checked_add(digits.parse::<u32>().ok()?.checked_mul(factor)?)?;
        rest = tail;
    }
    Some(total.into())
}
