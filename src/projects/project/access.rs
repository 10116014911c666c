//! Reads and writes a project's record of access. The last version has the one in effect, and the
//! earlier ones are kept for an undo. Internal, with no stable API.

use serde_json::json;
use stead_compose::access::{Access, Login};
use stead_compose::catalog::{GIT_LOGINS_VALUE, LOGIN_VALUE};
use stead_compose::record::{Definition, Edit, Source};
use stead_compose::{Project, stored};
use stead_feature::fail;
use stead_http::node_api::NodeApiResult;
use stead_model::Job;
use stead_plan::version::Version;
use stead_server::gate::Gate;
use stead_sys::error::ErrorKind;
use stead_sys::tasks::cpu_bound;
use stead_sys::text::excerpt;

use crate::store::Blob;
use crate::{Entry, Record};

/// Returns the record of a definition that has only the rules of its files.
pub(crate) fn declared(name: &str, definition: &Definition) -> Access {
    let loaded = cpu_bound(|| stored::load(name, definition));
    loaded.map(|it| Access::of(&it.project, &definition.domains)).unwrap_or_default()
}

/// Returns the record with which an `old` definition gets `today`'s rules.
pub(crate) fn returning(
    today: &Access,
    name: &str,
    old: &Definition,
    then: Option<&Access>,
) -> Option<Access> {
    let loaded = cpu_bound(|| stored::load(name, old)).ok()?;
    Some(today.returning(&loaded.project, &old.domains, then))
}

/// Gives an `old` version `today`'s domains, ports and rules. With `narrows`, it keeps the restrictions
/// that `today` lacks, and its own routes unless `today` restricts one.
pub fn keep(today: &Version, old: &mut Version, narrows: bool) {
    let wanted = narrows.then(|| stead_plan::access::narrowed(&today.job, &old.job));
    let wanted = wanted.as_ref().unwrap_or(&today.job);
    let has_own_routes = narrows && !stead_plan::access::has_new_route_checks(&old.job, &today.job);
    stead_plan::access::keep_ports(wanted, &mut old.job);
    if !has_own_routes {
        stead_plan::access::keep_routes(wanted, &mut old.job);
    }
    let Some((now, definition)) = today.definition.as_ref().zip(old.definition.as_mut()) else {
        return;
    };
    let name = today.job.id.as_str();
    let then = narrows.then(|| old.access.clone().unwrap_or_else(|| declared(name, definition)));
    let domains = if has_own_routes { &definition.domains } else { &now.domains }.clone();
    stead_plan::access::keep_definition(&Definition { domains, ..now.clone() }, definition);
    let record = today.access.clone().unwrap_or_else(|| declared(name, now));
    old.access = returning(&record, name, definition, then.as_ref());
    if let Some((access, then)) = old.access.as_mut().zip(then).filter(|_| has_own_routes) {
        access.take_routes(&then);
    }
}

/// Returns a job with the routes that a version had, if those are the routes of its files.
pub fn job_of(record: &Record, number: u64) -> NodeApiResult<Option<Job>> {
    let entry = record.entry(number)?;
    let (definition, differs) = (record.definition(entry)?, record.access_of(entry)?.differs());
    Ok(cpu_bound(|| stored::draft(&record.key.id, &definition)).filter(|_| !differs))
}

#[doc(hidden)]
impl Record {
    /// Returns the record that was in effect with a version.
    pub(crate) fn access_of(&self, entry: &Entry) -> NodeApiResult<Access> {
        match &entry.access {
            Some(blob) => self.load(blob),
            None => Ok(declared(&self.key.id, &self.definition(entry)?)),
        }
    }

    /// Returns the record for going back, which outlasts a deletion and `down -volumes`.
    pub(crate) fn last_access(&self) -> NodeApiResult<Access> {
        Ok(self.entries().last().map(|it| self.access_of(it)).transpose()?.unwrap_or_default())
    }

    /// Returns the record for an edit.
    pub fn access(&self) -> NodeApiResult<Access> {
        let found = self.current().map(|it| self.access_of(it)).transpose()?;
        Ok(found.filter(|it| !it.is_forgotten).unwrap_or_default())
    }

    /// Returns the blob for [`Entry::access`].
    pub(crate) async fn write_access(&self, access: &Access) -> NodeApiResult<Option<Blob>> {
        if access.is_plain() && !access.is_forgotten {
            return Ok(None);
        }
        let earlier = self.head.entries.last().and_then(|it| it.access.as_ref());
        self.write(json!(access), earlier).await.map(Some)
    }
}

/// The ways in which an edit treats the record.
#[derive(Clone, Copy, Default)]
pub(crate) struct Treatment<'a> {
    /// Whether it is an undo that keeps today's access.
    pub(crate) keeps_today: bool,
    pub(crate) login: Option<&'a Login>,
}

/// Returns the record after an edit, and gives its rules to `project`, which `definition` defines.
pub(crate) fn settle(
    record: &Record,
    edit: &Edit,
    Treatment { keeps_today, login }: Treatment<'_>,
    definition: &mut Definition,
    project: &mut Project,
) -> NodeApiResult<Access> {
    let then = edit.revert_to.map(|number| record.access_of(record.entry(number)?)).transpose()?;
    let mut access = match &then {
        Some(then) if keeps_today => {
            record.last_access()?.returning(project, &definition.domains, Some(then))
        }
        Some(then) => then.follow(project, &definition.domains),
        None => {
            let mut today = record.access()?;
            if matches!(edit.source, Some(Source::Git { .. } | Source::Directory { .. })) {
                today.resubmit(project);
            } else if !edit.set_files.0.is_empty() {
                today.resubmit_stored(project);
            }
            if edit.domains.is_none() {
                today.follow_renames(project, definition);
            }
            today.follow(project, &definition.domains)
        }
    };
    if [LOGIN_VALUE, GIT_LOGINS_VALUE].iter().any(|it| edit.set_values.0.contains_key(*it)) {
        access.reset_logins();
    }
    if let Some(login) = login {
        // An older leader would drop the record, and with it the login.
        record.store.require(Gate::CHANGES)?;
        if !access.switch(project, login) {
            let name = excerpt(login.service.as_deref().unwrap_or_default());
            return Err(fail(ErrorKind::Invalid, format!("no such service: {name}")));
        }
    }
    access.apply(project);
    Ok(access)
}
