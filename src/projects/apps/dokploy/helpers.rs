//! The `${…}` expressions of a template: its variables, and the helpers that generate values.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hmac::{Hmac, Mac as _};
use serde_json::{Map, Value};
use sha2::Sha256;
use stead_sys::text::excerpt;

use crate::generator::Generator;

/// Maximum size of all expansions of a template.
const MAX_EXPANDED_BYTES: usize = 2 << 20;
const MAX_DEPTH: usize = 32;
const MAX_LENGTH: usize = 4096;
pub(super) const MAX_HOSTS: usize = 32;
const JWT_LIFETIME_SECS: i64 = 10 * 365 * 24 * 3600;

pub(super) struct Expander<'a> {
    variables: &'a BTreeMap<String, String>,
    generator: &'a mut Generator,
    host: &'a str,
    resolved: BTreeMap<String, String>,
    /// The variables that are being resolved, innermost last.
    open: Vec<String>,
    /// The results of `${domain}`.
    pub(super) hosts: Vec<String>,
    spent_bytes: usize,
}

impl<'a> Expander<'a> {
    pub(super) fn new(
        variables: &'a BTreeMap<String, String>,
        project: &str,
        host: &'a str,
        generator: &'a mut Generator,
    ) -> Self {
        let mut resolved = BTreeMap::from([("APP_NAME".to_owned(), project.to_owned())]);
        resolved.retain(|name, _| !variables.contains_key(name));
        Self {
            variables,
            generator,
            host,
            resolved,
            open: Vec::new(),
            hosts: Vec::new(),
            spent_bytes: 0,
        }
    }

    /// Replaces the known expressions. Others stay, because scripts and Compose use the same syntax.
    pub(super) fn expand(&mut self, text: &str) -> Result<String, String> {
        let (mut out, mut rest) = (String::new(), text);
        while let Some((before, tail)) = rest.split_once("${")
            && let Some((name, after)) = tail.split_once('}')
        {
            out.push_str(before);
            let value = match self.variable(name)? {
                Some(value) => value,
                None => self.helper(name)?.unwrap_or_else(|| format!("${{{name}}}")),
            };
            self.spend(value.len())?;
            out.push_str(&value);
            rest = after;
        }
        Ok(out + rest)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.spent_bytes += bytes;
        if self.spent_bytes > MAX_EXPANDED_BYTES {
            return Err(format!("the template expands to more than {MAX_EXPANDED_BYTES} bytes"));
        }
        Ok(())
    }

    /// A variable hides a helper of the same name, except where that is a whole definition.
    fn variable(&mut self, name: &str) -> Result<Option<String>, String> {
        if let Some(value) = self.resolved.get(name) {
            return Ok(Some(value.clone()));
        }
        let variables = self.variables;
        let Some(text) = variables.get(name).filter(|_| self.open.iter().all(|it| it != name))
        else {
            return Ok(None);
        };
        if self.open.len() >= MAX_DEPTH {
            return Err(format!("the template's variables are nested more than {MAX_DEPTH} deep"));
        }
        self.open.push(name.to_owned());
        let sole = text.strip_prefix("${").and_then(|rest| rest.strip_suffix('}'));
        let generated = self.helper(sole.filter(|it| !it.contains('}')).unwrap_or_default())?;
        let value = generated.map_or_else(|| self.expand(text), Ok)?;
        self.open.pop();
        self.resolved.insert(name.to_owned(), value.clone());
        Ok(Some(value))
    }

    fn helper(&mut self, expression: &str) -> Result<Option<String>, String> {
        let (name, argument) = expression.split_once(':').unwrap_or((expression, ""));
        let number = argument.parse::<usize>().ok().filter(|number| *number > 0);
        let length = |default: usize| {
            let length = Some(number.unwrap_or(default)).filter(|it| *it <= MAX_LENGTH);
            length.ok_or_else(|| format!("the length of `{name}` is above {MAX_LENGTH}"))
        };
        Ok(Some(match (name, argument) {
            ("domain", "") => self.domain()?,
            ("password", _) => self.generator.password(length(16)?),
            ("base64", _) => STANDARD.encode(self.generator.bytes(length(32)?)),
            ("hash", _) => self.generator.hex(length(8)?),
            ("uuid", "") => self.generator.uuid(),
            ("randomPort", "") => self.generator.port().to_string(),
            ("username", "") => format!("user{}", self.generator.password(6)),
            // A made-up address at a real provider could receive password resets.
            ("email", "") if self.host.is_empty() => "admin@example.com".to_owned(),
            ("email", "") => format!("admin@{}", self.host),
            ("timestamp", "") | ("timestampms", _) => self.milliseconds(argument)?.to_string(),
            ("timestamps", _) => (self.milliseconds(argument)? / 1000).to_string(),
            ("jwt", _) if number.is_some() => self.generator.hex(2 * length(32)?),
            ("jwt", _) => self.jwt(argument)?,
            _ => return Ok(None),
        }))
    }

    /// Returns the user's domain first. Each further variable gets a name below it.
    fn domain(&mut self) -> Result<String, String> {
        match self.open.last().cloned() {
            None if !self.hosts.is_empty() => Ok(self.host.to_owned()),
            variable => self.new_host(&variable.unwrap_or_default()),
        }
    }

    pub(super) fn new_host(&mut self, purpose: &str) -> Result<String, String> {
        if self.hosts.len() >= MAX_HOSTS {
            return Err(format!("the template has more than {MAX_HOSTS} domains"));
        }
        let purpose = purpose.to_ascii_lowercase();
        let words = purpose.split(|c: char| !c.is_ascii_alphanumeric());
        let label =
            words.filter(|it| !matches!(*it, "" | "domain" | "host")).collect::<Vec<_>>().join("-");
        let mut host = format!("{label:.40}.{}", self.host);
        if self.hosts.is_empty() {
            self.host.clone_into(&mut host);
        } else if label.is_empty() || self.hosts.contains(&host) {
            host = format!("app{}.{}", self.hosts.len() + 1, self.host);
        }
        self.hosts.push(host.clone());
        Ok(host)
    }

    fn milliseconds(&self, date: &str) -> Result<i64, String> {
        if date.is_empty() {
            return Ok(self.generator.now * 1000);
        }
        let parse = |suffix: &str| format!("{date}{suffix}").parse::<jiff::Timestamp>().ok();
        let time = ["", "Z", "T00:00:00Z"].into_iter().find_map(parse);
        time.map(jiff::Timestamp::as_millisecond).ok_or_else(|| {
            format!("invalid date `{}`: expected one such as 2030-01-01T00:00:00Z", excerpt(date))
        })
    }

    /// `argument` is `[SECRET[:CLAIMS]]`, both names of variables.
    fn jwt(&mut self, argument: &str) -> Result<String, String> {
        let (secret, claims) = argument.split_once(':').unwrap_or((argument, ""));
        let secret = match self.variable(secret)? {
            Some(value) => value,
            None if secret.is_empty() => self.generator.hex(64),
            None => secret.to_owned(),
        };
        let text = self.variable(claims)?.unwrap_or_else(|| "{}".to_owned());
        self.spend(secret.len() + text.len())?;
        let mut payload: Map<String, Value> = stead_sys::json::from_str(&text)
            .map_err(|_| format!("the variable `{}` is not a JSON object", excerpt(claims)))?;
        let now = self.generator.now;
        for (name, value) in [
            ("iss", Value::from("dokploy")),
            ("iat", now.into()),
            ("exp", (now + JWT_LIFETIME_SECS).into()),
        ] {
            payload.entry(name).or_insert(value);
        }
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256","typ":"JWT"}"#);
        let message =
            format!("{header}.{}", URL_SAFE_NO_PAD.encode(Value::Object(payload).to_string()));
        let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).map_err(|it| it.to_string())?;
        let tag = mac.chain_update(&message).finalize().into_bytes();
        Ok(format!("{message}.{}", URL_SAFE_NO_PAD.encode(tag)))
    }
}
