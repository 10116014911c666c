//! Parses the queries of the Consul functions: `subject?options@datacenter~near|filters`.
//! Pure: no I/O, clock or randomness.

use stead_model::consul::{self, ServiceEntry};

use crate::external::{ExternalDependency, ExternalQuery};
use crate::function::service::is_word;

const FILTERS: [&str; 5] = ["any", "critical", "maintenance", "passing", "warning"];

/// A parsed query. Parts that are not given are empty.
#[derive(Debug, Default)]
pub(super) struct Query<'a> {
    /// Name of the service or node, or the key or prefix.
    pub subject: &'a str,
    tag: &'a str,
    datacenter: &'a str,
    partition: &'a str,
    namespace: &'a str,
    /// The node to list first.
    pub near: &'a str,
    /// Accepted health states, sorted.
    filters: Vec<&'a str>,
}

/// Removes the part after `mark` from `text`. Returns `None` unless that part is a word, which may
/// also contain `others`.
fn take_suffix<'a>(text: &mut &'a str, mark: char, others: &str) -> Option<&'a str> {
    let Some((before, suffix)) = text.split_once(mark) else { return Some("") };
    *text = before;
    is_word(suffix, others).then_some(suffix)
}

fn invalid(kind: &str, text: &str) -> String {
    format!("{kind}: invalid format: {text:?}")
}

impl<'a> Query<'a> {
    /// Parses `subject?options@datacenter` in `rest`, which is the start of the query `text`.
    fn scoped(kind: &str, text: &str, mut rest: &'a str) -> Result<Self, String> {
        let datacenter = take_suffix(&mut rest, '@', ".").ok_or_else(|| invalid(kind, text))?;
        let options = take_suffix(&mut rest, '?', "=&").ok_or_else(|| invalid(kind, text))?;
        let mut query = Self { subject: rest, datacenter, ..Self::default() };
        for option in options.split('&').filter(|option| !option.is_empty()) {
            match option.split_once('=').unwrap_or((option, "")) {
                ("ns", value @ ("" | "default")) => query.namespace = value,
                ("partition", value @ ("" | "default")) => query.partition = value,
                ("peer" | "sameness-group", "") => {}
                ("ns" | "partition" | "peer" | "sameness-group", _) => {
                    return Err(format!(
                        "{kind}: unsupported option in {text:?}: there are no peers, and only the \
                         namespace and partition `default`; hint: remove the option"
                    ));
                }
                _ => {
                    return Err(format!(
                        "{kind}: invalid option in {text:?}: expected `ns`, `partition`, `peer` \
                         or `sameness-group`"
                    ));
                }
            }
        }
        Ok(query)
    }

    /// Parses `tag.name?options@datacenter~near|filters`.
    pub(super) fn service(text: &'a str) -> Result<Self, String> {
        const KIND: &str = "health.service";
        let mut rest = text;
        let filters = take_suffix(&mut rest, '|', ",").ok_or_else(|| invalid(KIND, text))?;
        let near = take_suffix(&mut rest, '~', ".").ok_or_else(|| invalid(KIND, text))?;
        let query = Self::scoped(KIND, text, rest)?;
        let (tag, subject) = match query.subject.rsplit_once('.') {
            Some((tag, name)) if is_word(tag, "=:.") => (tag, name),
            _ => ("", query.subject),
        };
        if !is_word(subject, "") {
            return Err(invalid(KIND, text));
        }
        let filters = if filters.is_empty() { "passing" } else { filters };
        let mut filters: Vec<&str> = filters.split(',').filter(|one| !one.is_empty()).collect();
        if !filters.iter().all(|filter| FILTERS.contains(filter)) {
            let expected = FILTERS.join(", ");
            return Err(format!("{KIND}: invalid filter in {text:?}: expected one of {expected}"));
        }
        filters.sort_unstable();
        filters.dedup();
        Ok(Self { subject, tag, near, filters, ..query })
    }

    /// Parses `?options@datacenter`.
    pub(super) fn services(text: &'a str) -> Result<Self, String> {
        const KIND: &str = "catalog.services";
        let query = Self::scoped(KIND, text, text)?;
        if query.subject.is_empty() { Ok(query) } else { Err(invalid(KIND, text)) }
    }

    /// Parses `name?options@datacenter`, or an empty string for the task's node.
    pub(super) fn node(text: &'a str) -> Result<Self, String> {
        const KIND: &str = "catalog.node";
        let query = Self::scoped(KIND, text, text)?;
        let is_valid = text.is_empty() || is_word(query.subject, ".");
        if is_valid { Ok(query) } else { Err(invalid(KIND, text)) }
    }

    /// Parses `?options@datacenter~near`.
    pub(super) fn nodes(text: &'a str) -> Result<Self, String> {
        const KIND: &str = "catalog.nodes";
        let mut rest = text;
        let near = take_suffix(&mut rest, '~', ".").ok_or_else(|| invalid(KIND, text))?;
        let query = Self::scoped(KIND, text, rest)?;
        if query.subject.is_empty() { Ok(Self { near, ..query }) } else { Err(invalid(KIND, text)) }
    }

    /// Parses `path?options@datacenter`.
    pub(super) fn path(kind: &str, text: &'a str) -> Result<Self, String> {
        let query = Self::scoped(kind, text, text)?;
        match query.subject {
            "" => Err(invalid(kind, text)),
            "/" => Ok(query),
            path => Ok(Self { subject: path.strip_prefix('/').unwrap_or(path), ..query }),
        }
    }

    /// Returns the key or prefix as Consul stores it.
    pub(super) fn key(&self) -> String {
        self.subject.trim_start_matches('/').to_owned()
    }

    /// Returns whether an instance has the tag and one of the health states.
    pub(super) fn accepts(&self, entry: &ServiceEntry) -> bool {
        let status = entry.status().as_str();
        let mut tags = entry.service.tags.iter();
        self.filters.iter().any(|filter| *filter == "any" || *filter == status)
            && (self.tag.is_empty() || tags.any(|tag| tag.eq_ignore_ascii_case(self.tag)))
    }

    fn request(&self, query: consul::Query) -> ExternalQuery {
        let datacenter = (!self.datacenter.is_empty()).then(|| self.datacenter.to_owned());
        ExternalQuery::Consul(consul::Request { query, datacenter })
    }

    /// Returns the dependency on `query`, named as consul-template names those of this `kind`.
    pub(super) fn dependency(&self, kind: &str, query: consul::Query) -> ExternalDependency {
        let filters = self.filters.join(",");
        let parts = [
            ("", self.tag),
            (if self.tag.is_empty() { "" } else { "." }, self.subject),
            ("@", self.datacenter),
            ("@partition=", self.partition),
            ("@ns=", self.namespace),
            ("~", self.near),
            ("|", filters.as_str()),
        ];
        let given = parts.into_iter().filter(|(_, part)| !part.is_empty());
        let details: String = given.flat_map(|(mark, part)| [mark, part]).collect();
        let name = if details.is_empty() { kind.to_owned() } else { format!("{kind}({details})") };
        ExternalDependency { query: self.request(query), name }
    }
}

/// Returns the query that a call of `function` makes, or `None` if it makes none.
pub(in crate::function) fn of_call(
    function: &str,
    arguments: &[&str],
) -> Result<Option<ExternalQuery>, String> {
    let first = arguments.first().copied().unwrap_or_default();
    let text = arguments.join(if function == "service" { "|" } else { "" });
    Ok(Some(match function {
        "datacenters" => Query::default().request(consul::Query::Datacenters),
        "services" => Query::services(&text)?.request(consul::Query::Services),
        "nodes" => Query::nodes(&text)?.request(consul::Query::Nodes),
        "node" => {
            let query = Query::node(&text)?;
            query.request(consul::Query::Node(query.subject.to_owned()))
        }
        _ if first.is_empty() => return Ok(None),
        "service" => {
            let query = Query::service(&text)?;
            query.request(consul::Query::Service(query.subject.to_owned()))
        }
        "ls" | "safeLs" | "tree" | "safeTree" => {
            let query = Query::path("kv.list", first)?;
            query.request(consul::Query::Tree(query.key()))
        }
        _ => {
            let query = Query::path("kv.get", first)?;
            query.request(consul::Query::Key(query.key()))
        }
    }))
}
