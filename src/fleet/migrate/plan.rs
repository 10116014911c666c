//! The changes that an import makes in stead: decided before anything is written, then applied.

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::{Value, json};
use stead_api_client::{Call, v1};
use stead_model::Index;
use stead_model::acl::AclRole;

use crate::api::{self, ApiError, Method, Reader, Result, Transport};
use crate::check::JobsReport;
use crate::ledger::Ledger;

/// Index of the objects that every new cluster has.
const BUILT_IN_INDEX: Index = 1;

/// The outcome for one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    /// It is new in stead.
    Create,
    /// It has changed at the source.
    Update,
    /// An earlier import granted this access, and the source no longer does.
    Revoke,
    /// It is the same on both sides.
    Unchanged,
    /// It differs, and stead's version stays.
    Keep,
    /// It cannot be read or written.
    Fail,
}

impl Action {
    /// The actions that change stead.
    pub const WRITES: [Self; 3] = [Self::Create, Self::Update, Self::Revoke];
}

/// A request to stead. The `Debug` output hides the body.
pub(crate) struct Write {
    pub(crate) target: String,
    pub(crate) body: Vec<u8>,
}

impl Write {
    pub(crate) fn of<T>(call: &Call<T>) -> Self {
        Self { target: call.target(), body: call.payload() }
    }
}

stead_sys::redacted_debug!(Write, target);

/// stead's version of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Current {
    /// Index of its last change.
    pub(crate) index: Index,
    /// Whether it matches the source.
    pub(crate) is_equal: bool,
}

impl Current {
    /// Describes an object that is always updated.
    pub(crate) fn incomplete() -> Self {
        Self { index: BUILT_IN_INDEX, is_equal: false }
    }

    /// Describes an object that has no index. If it differs, it counts as changed in stead.
    pub(crate) fn without_index(is_equal: bool) -> Self {
        Self { index: if is_equal { BUILT_IN_INDEX } else { Index::MAX }, is_equal }
    }

    /// Reads the `ModifyIndex` of `object`. Returns `None` for null.
    pub(crate) fn of(object: &Value, is_equal: bool) -> Option<Self> {
        let index = object["ModifyIndex"].as_u64().unwrap_or_default();
        (!object.is_null()).then_some(Self { index, is_equal })
    }
}

/// An object of the source, with the requests that store it.
#[derive(Debug, Default)]
pub(crate) struct Object {
    pub(crate) current: Option<Current>,
    pub(crate) writes: Vec<Write>,
    /// For a route without check-and-set: a target whose index must still be the current one when
    /// the object is written.
    pub(crate) guard: Option<String>,
    /// A target that must exist when the object is written.
    pub(crate) prerequisite: Option<String>,
    /// The reason why stead's version stays even with `-overwrite`.
    pub(crate) protection: Option<&'static str>,
}

impl Object {
    /// Describes an object that one request stores.
    pub(crate) fn new<T>(current: Option<Current>, write: &Call<T>) -> Self {
        Self { current, writes: vec![Write::of(write)], ..Self::default() }
    }
}

/// One object in the report.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Change {
    /// Type of the object, such as `variable`.
    pub kind: &'static str,
    /// Name of the object.
    pub name: String,
    /// The outcome.
    pub action: Action,
    /// Explains [`Action::Keep`] and [`Action::Fail`].
    pub reason: String,
    #[serde(skip)]
    object: Object,
}

/// Treatment of objects that differ and that the import did not write last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Conflicts {
    /// stead's version stays.
    #[default]
    Keep,
    /// The source's version replaces it.
    Overwrite,
}

/// The report of an import, and the writes that it stands for.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Plan {
    /// The objects, in the order in which they are written.
    pub changes: Vec<Change>,
    /// Things that are not copied, each with the next step.
    pub notes: Vec<String>,
    /// Readiness of the jobs.
    #[serde(flatten)]
    pub jobs: JobsReport,
    #[serde(skip)]
    ledger: Ledger,
    #[serde(skip)]
    conflicts: Conflicts,
    /// The reason why the objects that are added from now on replace and revoke nothing.
    #[serde(skip)]
    pub(crate) protection: Option<&'static str>,
}

impl Plan {
    pub(crate) async fn new(
        stead: Reader<'_>,
        source: &'static str,
        conflicts: Conflicts,
    ) -> Result<Self> {
        Ok(Self { ledger: Ledger::load(stead, source).await?, conflicts, ..Self::default() })
    }

    /// Adds an object, or the failure to read it. `None` stands for one that has been deleted since
    /// it was listed.
    pub(crate) fn add(&mut self, kind: &'static str, name: String, object: Result<Option<Object>>) {
        match object {
            Ok(Some(mut object)) => {
                object.protection = object.protection.or(self.protection);
                let (action, reason) =
                    decide(&object, self.ledger.get(kind, &name), self.conflicts);
                self.changes.push(Change { kind, name, action, reason: reason.to_owned(), object });
            }
            Ok(None) => {}
            Err(error) => self.fail(kind, name, error.to_string()),
        }
    }

    /// Adds the deletion of `target`, if an earlier import has written it.
    pub(crate) fn revoke(&mut self, kind: &'static str, name: String, target: String) {
        if self.protection.is_none() && self.ledger.get(kind, &name).is_some() {
            let writes = vec![Write { target, body: Vec::new() }];
            let (object, reason) = (Object { writes, ..Object::default() }, String::new());
            self.changes.push(Change { kind, name, action: Action::Revoke, reason, object });
        }
    }

    /// Returns whether the object will match its source.
    pub(crate) fn copies(&self, kind: &str, name: &str) -> bool {
        let found = self.changes.iter().rfind(|change| change.name == name && change.kind == kind);
        found.is_some_and(|change| !matches!(change.action, Action::Keep | Action::Fail))
    }

    pub(crate) fn fail(&mut self, kind: &'static str, name: String, reason: String) {
        let object = Object::default();
        self.changes.push(Change { kind, name, action: Action::Fail, reason, object });
    }

    /// Returns the result of listing `kind`, or reports its failure and returns nothing.
    pub(crate) fn listed<T: Default>(
        &mut self,
        kind: &'static str,
        result: Result<T>,
    ) -> Result<T> {
        Ok(api::reached(result)?.unwrap_or_else(|error| {
            self.fail(kind, "*".to_owned(), format!("failed to list them: {error}"));
            T::default()
        }))
    }

    /// Returns whether a list of the source could not be read in full.
    pub fn has_gaps(&self) -> bool {
        self.changes
            .iter()
            .any(|change| change.action == Action::Fail && change.name.ends_with('*'))
    }

    /// Returns the number of objects with one of `actions`.
    pub fn count(&self, actions: &[Action]) -> usize {
        self.changes.iter().filter(|change| actions.contains(&change.action)).count()
    }

    /// Writes the objects. One that stead rejects becomes [`Action::Fail`], and so do all that are
    /// left when the connection is lost.
    pub async fn apply(&mut self, stead: &dyn Transport) -> Result<()> {
        let mut lost = None;
        // Later kinds refer to earlier ones, so only objects of one kind are written concurrently.
        for batch in self.changes.chunk_by_mut(|a, b| a.kind == b.kind) {
            let results = match &lost {
                None => api::concurrently(batch.iter().map(|change| change.apply(stead))).await,
                Some(error) => Err(ApiError::clone(error)),
            };
            let results =
                results.unwrap_or_else(|error| vec![Err(lost.insert(error).clone()); batch.len()]);
            for (change, result) in batch.iter_mut().zip(results) {
                match result {
                    Ok(Some(index)) => self.ledger.record(change.kind, &change.name, index),
                    Err(error) if Action::WRITES.contains(&change.action) => {
                        (change.action, change.reason) = (Action::Fail, error.to_string());
                    }
                    Ok(None) | Err(_) => {}
                }
            }
        }
        match lost {
            Some(error) => Err(error),
            None => self.ledger.save(stead).await,
        }
    }
}

impl Change {
    /// Returns the index at which the object matches its source, if it does.
    async fn apply(&self, stead: &dyn Transport) -> Result<Option<Index>> {
        let Object { current, writes, guard, prerequisite, .. } = &self.object;
        let (current, reader) = (current.map_or(0, |current| current.index), Reader::new(stead));
        let method = match self.action {
            Action::Keep | Action::Fail => return Ok(None),
            Action::Unchanged => return Ok(Some(current)),
            Action::Create | Action::Update => Method::Put,
            Action::Revoke => Method::Delete,
        };
        if let Some(guard) = guard
            && reader.get_indexed(guard).await?.1 != current
        {
            return Err(api::changed_meanwhile());
        }
        if let Some(prerequisite) = prerequisite
            && reader.get_indexed(prerequisite).await?.0.is_null()
        {
            return Err(ApiError::Invalid("an object that it refers to is missing".to_owned()));
        }
        let mut index = 0;
        for write in writes {
            let reply = api::write(stead, method, &write.target, write.body.clone()).await?;
            index = index.max(reply.index);
        }
        Ok(Some(if method == Method::Delete { 0 } else { index }))
    }
}

/// Decides on an object. `recorded` is the index at which it last matched its source.
fn decide(
    object: &Object,
    recorded: Option<Index>,
    conflicts: Conflicts,
) -> (Action, &'static str) {
    let overwrites = conflicts == Conflicts::Overwrite;
    let Some(current) = object.current else {
        if recorded.is_some() && !overwrites {
            return (Action::Keep, "it was deleted in stead; hint: -overwrite creates it again");
        }
        return (Action::Create, "");
    };
    if current.is_equal {
        return (Action::Unchanged, "");
    }
    if let Some(reason) = object.protection {
        return (Action::Keep, reason);
    }
    if overwrites || current.index == BUILT_IN_INDEX {
        return (Action::Update, "");
    }
    match recorded {
        Some(index) if current.index <= index => (Action::Update, ""),
        Some(_) => (Action::Keep, "it was changed in stead; hint: -overwrite replaces it"),
        None => (Action::Keep, "stead has a different one; hint: -overwrite replaces it"),
    }
}

/// Compares the `fields` of `source` with the object at `route`, to which they are also written.
pub(crate) async fn copy_fields(
    stead: Reader<'_>,
    route: Call,
    source: &Value,
    fields: &[&str],
) -> Result<Option<Object>> {
    let select = |object: &Value| -> Value {
        fields.iter().map(|field| (*field, object[*field].clone())).collect()
    };
    let (current, body) = (stead.get(route.clone()).await?, select(source));
    let current = Current::of(&current, is_same(&select(&current), &body));
    Ok(Some(Object { guard: Some(route.target()), ..Object::new(current, &route.body(&body)) }))
}

/// Compares an ACL role with stead's role of that name.
pub(crate) async fn copy_role(
    stead: Reader<'_>,
    name: &str,
    description: &str,
    policies: BTreeSet<String>,
) -> Result<Option<Object>> {
    let current: Option<AclRole> = stead.get(v1::role_by_name(name).read_as()).await?;
    let links: Vec<Value> = policies.iter().map(|policy| json!({ "Name": policy })).collect();
    let id = current.as_ref().map_or("", |role| &role.id);
    let body = json!({ "ID": id, "Name": name, "Description": description, "Policies": links });
    let write = if id.is_empty() { v1::create_role() } else { v1::put_role(id) }.body(&body);
    let is_equal = |it: &AclRole| it.description == description && linked_policies(it) == policies;
    let current = current.map(|it| Current { index: it.modify_index, is_equal: is_equal(&it) });
    Ok(Some(Object { guard: Some(v1::role_by_name(name).path), ..Object::new(current, &write) }))
}

/// Returns the names of an ACL role's policies.
pub(crate) fn linked_policies(role: &AclRole) -> BTreeSet<String> {
    role.policies.iter().map(|link| link.name.clone()).collect()
}

/// Returns whether two objects are equal, if null, empty and absent fields count as the same.
pub(crate) fn is_same(a: &Value, b: &Value) -> bool {
    let is_empty = |value: &Value| match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(_) | Value::Bool(_) | Value::Number(_) => false,
    };
    if !a.is_object() && !b.is_object() {
        return a == b || (is_empty(a) && is_empty(b));
    }
    if [a, b].iter().any(|value| !value.is_object() && !value.is_null()) {
        return false;
    }
    let mut keys = [a, b].into_iter().filter_map(Value::as_object).flat_map(serde_json::Map::keys);
    keys.all(|key| is_same(&a[key], &b[key]))
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;
    use proptest::prelude::*;

    use super::*;
    use crate::api::tests::{Fake, reply};

    fn object(target: &str) -> Object {
        Object {
            writes: vec![Write { target: target.into(), body: Vec::new() }],
            ..Object::default()
        }
    }

    proptest! {
        #[test]
        fn a_change_in_stead_is_replaced_only_on_request(
            index in 2..9u64,
            recorded in proptest::option::of(0..9u64),
            is_running: bool,
        ) {
            let current = Some(Current { index, is_equal: false });
            let object = Object { current, protection: is_running.then_some("runs"), ..object("") };
            let updates = |conflicts| decide(&object, recorded, conflicts).0 == Action::Update;
            prop_assert_eq!(updates(Conflicts::Keep), !is_running && Some(index) <= recorded);
            prop_assert_eq!(updates(Conflicts::Overwrite), !is_running);
        }
    }

    #[test]
    fn a_rejection_affects_one_object_and_a_lost_connection_the_rest() {
        let stead = Fake::new(|target| match target {
            "/rejected" => reply(400, "too\nlarge"),
            "/lost" => reply(0, ""),
            _ => reply(200, r#"{"ModifyIndex": 5}"#),
        });
        let mut plan = Plan::default();
        let raced = Object { guard: Some("/created".to_owned()), ..object("/raced") };
        plan.add("a", "raced".to_owned(), Ok(Some(raced)));
        for (kind, target) in [("a", "/rejected"), ("a", "/ok"), ("b", "/lost"), ("c", "/later")] {
            plan.add(kind, target.to_owned(), Ok(Some(object(target))));
        }
        assert_eq!(block_on(plan.apply(&stead)), Err(ApiError::Unreachable("down".to_owned())));
        let reasons: Vec<_> = plan.changes.iter().map(|change| change.reason.as_str()).collect();
        assert!(reasons[0].contains("changed in stead during the import"));
        assert_eq!(reasons[1..], ["HTTP 400: too large", "", "down", "down"]);
        assert_eq!(*stead.writes.borrow(), ["/rejected", "/ok", "/lost"]);
    }
}
