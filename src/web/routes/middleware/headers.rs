//! Translates the options of Traefik's `headers` middleware into headers.
//!
//! Pure: no I/O, clock or randomness.

use http::HeaderValue;

use super::parse::{header_name, patterns};
use super::{Cors, Headers, Middleware};
use crate::options::{OptionError, Options, Result};

/// Switches, with the response header that each sets.
const SWITCHES: [(&str, &str, &str); 3] = [
    ("framedeny", "x-frame-options", "DENY"),
    ("contenttypenosniff", "x-content-type-options", "nosniff"),
    ("browserxssfilter", "x-xss-protection", "1; mode=block"),
];

/// Options whose value is that of a response header. They override the switches.
const VALUES: [(&str, &str); 8] = [
    ("customframeoptionsvalue", "x-frame-options"),
    ("custombrowserxssvalue", "x-xss-protection"),
    ("contentsecuritypolicy", "content-security-policy"),
    ("contentsecuritypolicyreportonly", "content-security-policy-report-only"),
    ("publickey", "public-key-pins"),
    ("referrerpolicy", "referrer-policy"),
    ("permissionspolicy", "permissions-policy"),
    ("featurepolicy", "feature-policy"),
];

/// Changing these would let a job desynchronize the proxy's connections.
const FRAMING: [&str; 2] = ["content-length", "transfer-encoding"];

pub(super) fn parse(o: &mut Options) -> Result<Vec<Middleware>> {
    // The proxy knows the real scheme and host.
    o.skip(&["hostsproxyheaders", "sslproxyheaders", "sslhost", "sslforcehost", "isdevelopment"]);
    let mut response = custom(o, "customresponseheaders")?;
    let mut set = |header: &str, value: String| {
        response.retain(|(name, _)| name != header);
        response.push((header.to_owned(), value));
    };
    for (option, header, value) in SWITCHES {
        if o.flag(option)? {
            set(header, value.to_owned());
        }
    }
    for (option, header) in VALUES {
        if let Some(text) = o.text(option).filter(|text| !text.is_empty()) {
            set(header, header_value(&text).map_err(|why| OptionError::new(option, why))?);
        }
    }
    let is_forced = o.flag("forcestsheader")?;
    let mut sts = sts(o)?;
    if let Some(value) = sts.take_if(|_| is_forced) {
        set("strict-transport-security", value);
    }
    let headers = Headers {
        request: custom(o, "customrequestheaders")?,
        response,
        sts,
        cors: cors(o)?,
        allowed_hosts: o.list("allowedhosts").iter().map(|it| it.to_ascii_lowercase()).collect(),
    };
    // Traefik 2's options.
    let (redirects, is_temporary) = (o.flag("sslredirect")?, o.flag("ssltemporaryredirect")?);
    let redirect = (redirects || is_temporary).then(|| Middleware::RedirectScheme {
        scheme: "https".to_owned(),
        port: None,
        permanent: !is_temporary,
    });
    Ok(redirect.into_iter().chain([Middleware::Headers(Box::new(headers))]).collect())
}

fn header_value(text: &str) -> std::result::Result<String, String> {
    let parsed = HeaderValue::from_str(text);
    parsed.map(|_| text.to_owned()).map_err(|_| "a header cannot hold a control character".into())
}

fn custom(o: &mut Options, option: &str) -> Result<Vec<(String, String)>> {
    let header = |(rest, value): (String, String)| -> std::result::Result<_, String> {
        let name = header_name(rest.trim_start_matches('.'))?;
        if FRAMING.contains(&name.as_str()) {
            return Err(format!("the header {name:?} cannot be changed"));
        }
        Ok((name, header_value(&value)?))
    };
    let headers = o.take(option).into_iter().filter(|(rest, value)| rest.len() + value.len() > 0);
    headers.map(|entry| header(entry).map_err(|why| OptionError::new(option, why))).collect()
}

fn sts(o: &mut Options) -> Result<Option<String>> {
    let subdomains = if o.flag("stsincludesubdomains")? { "; includeSubDomains" } else { "" };
    let preload = if o.flag("stspreload")? { "; preload" } else { "" };
    let seconds = o.number::<u64>("stsseconds")?;
    Ok(seconds.map(|seconds| format!("max-age={seconds}{subdomains}{preload}")))
}

fn cors(o: &mut Options) -> Result<Option<Cors>> {
    let mut origins = o.list_of("accesscontrolalloworiginlist", header_value)?;
    origins.extend(o.list_of("accesscontrolalloworigin", header_value)?);
    let cors = Cors {
        origins,
        origin_patterns: patterns(o, "accesscontrolalloworiginlistregex")?,
        methods: o.list_of("accesscontrolallowmethods", header_value)?,
        headers: o.list_of("accesscontrolallowheaders", header_value)?,
        expose_headers: o.list_of("accesscontrolexposeheaders", header_value)?,
        credentials: o.flag("accesscontrolallowcredentials")?,
        max_age: o.number("accesscontrolmaxage")?.unwrap_or(0),
        vary: o.flag("addvaryheader")?,
    };
    Ok((cors != Cors::default()).then_some(cors))
}
