//! The logs that a request names.
//!
//! Pure: no I/O, clock or randomness.

use stead_api_client::{Call, v1};
use stead_sys::text::excerpt;

use super::position::Position;
use crate::error::{Result, UiError};
use crate::params::Params;

/// Maximum number of sources per request. `logs.js` has the same limit.
const MAX_SOURCES: usize = 32;

/// One output stream of one task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Source {
    pub(super) alloc: String,
    pub(super) task: String,
    /// `stdout` or `stderr`.
    pub(super) stream: &'static str,
    pub(super) position: Option<Position>,
}

impl Source {
    /// Parses the fields `source=<allocation>/<stream>/<position>/<task>`. The position may be empty.
    pub(super) fn all(query: &Params) -> Result<Vec<Self>> {
        let parse = |text: &str| {
            Self::parse(text).ok_or_else(|| {
                UiError::invalid(format!(
                    "Invalid source \"{}\": expected ALLOCATION/STREAM/POSITION/TASK.",
                    excerpt(text)
                ))
            })
        };
        let sources: Vec<_> = query.all("source").map(parse).collect::<Result<_>>()?;
        if !(1..=MAX_SOURCES).contains(&sources.len()) {
            return Err(UiError::invalid(format!("Select between 1 and {MAX_SOURCES} logs.")));
        }
        Ok(sources)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, '/');
        let [alloc, stream, position, task] = std::array::from_fn(|_| parts.next());
        Some(Self {
            alloc: alloc.filter(|alloc| !alloc.is_empty())?.to_owned(),
            task: task.filter(|task| !task.is_empty())?.to_owned(),
            stream: ["stdout", "stderr"].into_iter().find(|name| Some(*name) == stream)?,
            position: match position? {
                "" => None,
                position => Some(Position::parse(position)?),
            },
        })
    }

    /// Returns the API path that reads the whole log.
    pub(super) fn call(&self) -> Call<stead_view::StreamFrame> {
        v1::logs(&self.alloc).given(&[("task", &self.task), ("type", self.stream)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(query: &str) -> Result<Vec<Source>> {
        Source::all(&Params::parse(query.as_bytes()).unwrap())
    }

    #[test]
    fn sources_are_validated_and_limited() {
        let source = all("source=a%3Fb/stderr/2.7/x/y%26z").unwrap().remove(0);
        assert_eq!(source.position, Some(Position { file: 2, offset: 7 }));
        assert_eq!(source.call().target(), "/v1/client/fs/logs/a%3Fb?task=x%2Fy%26z&type=stderr");
        assert!(all(&"source=a/stdout//t&".repeat(MAX_SOURCES)).is_ok());
        let too_many = "source=a/stdout//t&".repeat(MAX_SOURCES + 1);
        for query in ["", "source=a/stdin//t", "source=a/stdout/-1.0/t", "source=a", &too_many] {
            assert!(all(query).is_err(), "{query}");
        }
    }
}
