//! Query parameters shared by many routes: namespace, prefix, pagination, filter and blocking.
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use stead_api::duration;
use stead_model::acl::Permission;
use stead_state::State;

use super::control::{Reserved, Resource};
use super::error::HttpError;
use super::principal::Principal;

/// Default and maximum wait of a blocking query.
const MAX_WAIT: Duration = Duration::from_mins(5);

/// The query parameters of a request, and its caller.
#[derive(Debug, Clone, Default)]
pub(crate) struct Query {
    pairs: Vec<(String, String)>,
    principal: Principal,
}

impl Query {
    /// Parses a query string.
    pub(crate) fn parse(text: &str) -> Self {
        let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (unescape(key), unescape(value))
        });
        Self { pairs: pairs.collect(), ..Self::default() }
    }

    /// Attaches the caller.
    pub(crate) fn with_principal(self, principal: Principal) -> Self {
        Self { principal, ..self }
    }

    pub(crate) fn principal(&self) -> &Principal {
        &self.principal
    }

    /// Returns whether the caller has a permission.
    pub(crate) fn allows(&self, permission: Permission<'_>) -> bool {
        self.principal.acl.allows(permission)
    }

    /// Fails with a 403 unless the caller has a permission.
    pub(crate) fn require(&self, permission: Permission<'_>) -> Result<(), HttpError> {
        self.principal.acl.check(permission).map_err(|denied| HttpError::denied(&denied))
    }

    /// Fails with a 403 unless the caller may control a job or volume.
    pub(crate) fn require_control(
        &self,
        state: &State,
        namespace: &str,
        resource: &Resource,
    ) -> Result<(), HttpError> {
        let reserved = Reserved::new(&self.principal.acl, state, namespace);
        reserved.check(resource).map_err(HttpError::reserved)
    }

    /// Returns whether the caller may see rows in `namespace`.
    pub(crate) fn can_see(&self, namespace: &str) -> bool {
        self.allows(self.principal.row_filter.permission(namespace))
    }

    /// Returns all values of a repeatable parameter.
    pub(crate) fn all(&self, key: &str) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(move |(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// Returns the first value of a parameter.
    fn first(&self, key: &str) -> Option<&str> {
        self.all(key).next()
    }

    /// Returns a parameter, or an empty string if it is absent.
    pub(crate) fn text(&self, key: &str) -> &str {
        self.first(key).unwrap_or_default()
    }

    /// Returns a parameter if it is present and not empty.
    pub(crate) fn non_empty(&self, key: &str) -> Option<&str> {
        self.first(key).filter(|value| !value.is_empty())
    }

    /// Returns the requested namespace, or `default`.
    pub(crate) fn namespace(&self) -> &str {
        self.non_empty("namespace").unwrap_or("default")
    }

    /// Returns whether the request selects `namespace`. `*` selects all.
    pub(crate) fn selects_namespace(&self, namespace: &str) -> bool {
        self.namespace() == "*" || self.namespace() == namespace
    }

    /// Returns whether the request selects `namespace` and the caller may see its rows.
    pub(crate) fn includes_namespace(&self, namespace: &str) -> bool {
        self.selects_namespace(namespace) && self.can_see(namespace)
    }

    /// Parses a boolean parameter. A parameter without a value is true.
    pub(crate) fn flag(&self, key: &str, default: bool) -> Result<bool, HttpError> {
        let Some(value) = self.first(key) else { return Ok(default) };
        match value {
            "" => Ok(true),
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
            other => Err(HttpError::bad_request(format!(
                "Failed to parse value of \"{key}\" ({other}) as a bool: strconv.ParseBool: parsing \"{other}\": invalid syntax"
            ))),
        }
    }

    /// Parses an integer parameter.
    pub(crate) fn number(&self, key: &str) -> Result<Option<i64>, HttpError> {
        self.non_empty(key)
            .map(|text| {
                text.parse().map_err(|_| {
                    HttpError::bad_request(format!(
                        "Failed to parse value of \"{key}\" ({text}) as a integer: strconv.Atoi: parsing \"{text}\": invalid syntax"
                    ))
                })
            })
            .transpose()
    }

    /// Parses the `index` and `wait` parameters of a blocking query.
    pub(crate) fn wait(&self) -> Result<(u64, Duration), HttpError> {
        let index = match self.non_empty("index") {
            None => 0,
            Some(text) => text.parse().map_err(|_| HttpError::bad_request("Invalid index"))?,
        };
        let wait = match self.non_empty("wait") {
            None => MAX_WAIT,
            Some(text) => {
                let wait = duration::parse(text)
                    .map_err(|_| HttpError::bad_request("Invalid wait time"))?;
                if wait.0 > 0 { wait.to_std().min(MAX_WAIT) } else { MAX_WAIT }
            }
        };
        Ok((index, wait))
    }

    /// Validates the parameters common to all reads.
    pub(crate) fn validate(&self) -> Result<(), HttpError> {
        if self.flag("stale", false).is_err() {
            let text = "Expect `true` or `false` for `stale` query string parameter";
            return Err(HttpError::bad_request(text));
        }
        if self.number("per_page").is_err() {
            let text = "Expect a number for `per_page` query string parameter";
            return Err(HttpError::bad_request(text));
        }
        Ok(())
    }

    /// Returns whether to indent the JSON response.
    pub(crate) fn is_pretty(&self) -> bool {
        self.first("pretty").is_some_and(|value| value != "0")
    }
}

/// Decodes percent-encoding and `+`. Malformed escapes are kept unchanged.
pub(crate) fn unescape(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while at < bytes.len() {
        let hex = bytes.get(at + 1..at + 3).and_then(|hex| std::str::from_utf8(hex).ok());
        match (bytes[at], hex.and_then(|hex| u8::from_str_radix(hex, 16).ok())) {
            (b'%', Some(byte)) => {
                out.push(byte);
                at += 3;
            }
            (b'+', _) => {
                out.push(b' ');
                at += 1;
            }
            (byte, _) => {
                out.push(byte);
                at += 1;
            }
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_unescaped_and_the_first_counts() {
        let query = Query::parse("prefix=a%2Fb&x=1+2&prefix=c&stale");
        assert_eq!(query.text("prefix"), "a/b");
        assert_eq!(query.text("x"), "1 2");
        assert!(query.flag("stale", false).unwrap());
        assert_eq!(query.namespace(), "default");
    }

    #[test]
    fn wait_is_bounded() {
        assert_eq!(Query::parse("index=5&wait=10m").wait().unwrap(), (5, MAX_WAIT));
        assert_eq!(Query::parse("wait=20ms").wait().unwrap(), (0, Duration::from_millis(20)));
        assert!(Query::parse("index=-1").wait().is_err());
        assert!(Query::parse("wait=soon").wait().is_err());
    }
}
