//! Query strings and form bodies.
//!
//! Pure: no I/O, clock or randomness.

use std::str::FromStr;

use stead_sys::text::excerpt;

use crate::error::{Result, UiError};

/// Maximum number of fields in a query string or a form.
const MAX_FIELDS: usize = 4_096;

/// Decoded `application/x-www-form-urlencoded` fields, in their original order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    pub(crate) fn parse(encoded: &[u8]) -> Result<Self> {
        let fields: Vec<_> =
            form_urlencoded::parse(encoded).into_owned().take(MAX_FIELDS + 1).collect();
        if fields.len() > MAX_FIELDS {
            return Err(UiError::invalid(format!(
                "The request has more than {MAX_FIELDS} fields."
            )));
        }
        Ok(Self(fields))
    }

    /// Returns the first value of a field, or an empty string.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Returns every value of a repeated field.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Whether a checkbox is checked.
    pub(crate) fn flag(&self, name: &str) -> bool {
        !matches!(self.get(name), "" | "0" | "false")
    }

    /// Returns a field that must not be blank, without surrounding spaces.
    pub(crate) fn required(&self, name: &str) -> Result<&str> {
        Some(self.get(name).trim())
            .filter(|value| !value.is_empty())
            .ok_or_else(|| UiError::invalid(format!("The field \"{name}\" is required.")))
    }

    /// Returns a field that must be a whole number.
    pub(crate) fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        let value = self.required(name)?;
        value.parse().map_err(|_| {
            UiError::invalid(format!(
                "Invalid {name} \"{}\": expected a whole number.",
                excerpt(value)
            ))
        })
    }

    /// Removes a field, and returns its first value if it was present.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        let first = self.all(name).next().map(str::to_owned);
        self.0.retain(|(key, _)| key != name);
        first
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_decoded_and_checked() {
        let params = Params::parse(b"a=1&a=2&text=x+%26+y&blank=+&off=false").unwrap();
        assert_eq!(params.all("a").collect::<Vec<_>>(), ["1", "2"]);
        assert_eq!((params.get("text"), params.number::<u8>("a")), ("x & y", Ok(1)));
        assert!(params.flag("a") && !params.flag("off") && !params.flag("absent"));
        assert!(params.required("blank").is_err());
        let error = params.number::<u8>("text").unwrap_err();
        assert_eq!(error.message, "Invalid text \"x & y\": expected a whole number.");
    }

    #[test]
    fn the_number_of_fields_is_limited() {
        assert!(Params::parse("a=1&".repeat(MAX_FIELDS).as_bytes()).is_ok());
        assert!(Params::parse("a=1&".repeat(MAX_FIELDS + 1).as_bytes()).is_err());
    }
}
