//! Builds child jobs: launches of periodic jobs and dispatches of parameterized jobs.
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use base64::Engine as _;
use stead_model::{Job, JobStatus, Timestamp};

/// Maximum payload size in bytes. Larger inputs belong in an artifact or a volume.
const MAX_PAYLOAD: usize = 16 * 1024;

/// Parameters of a dispatch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Dispatch {
    /// Payload that is written to a file in the tasks.
    pub payload: Vec<u8>,
    /// Metadata merged into the child job.
    pub meta: BTreeMap<String, String>,
    /// A repeated dispatch with the same token returns the existing child. Empty to disable.
    pub idempotency_token: String,
    /// Optional prefix within the child's ID.
    pub id_prefix: String,
    /// Priority of the child, or 0 to inherit the parent's.
    pub priority: i64,
}

fn child(parent: &Job, id: String, now: Timestamp) -> Job {
    Job {
        name: id.clone(),
        id,
        parent_id: parent.id.clone(),
        status: JobStatus::Pending,
        status_description: String::new(),
        stable: false,
        version: 0,
        version_tag: None,
        submit_time: now,
        ..parent.clone()
    }
}

/// Builds the child job for a periodic launch of `parent` at `at`.
pub(crate) fn launched(parent: &Job, at: Timestamp, now: Timestamp) -> Job {
    let id = format!("{}/periodic-{}", parent.id, at.0.div_euclid(1_000_000_000));
    Job { periodic: None, ..child(parent, id, now) }
}

/// Validates a dispatch and builds the child job. `unique` is the suffix of its ID.
pub(crate) fn dispatched(
    parent: &Job,
    request: &Dispatch,
    unique: &str,
    now: Timestamp,
) -> Result<Job, String> {
    check(parent, request)?;
    let second = now.0.div_euclid(1_000_000_000);
    let prefix = if request.id_prefix.is_empty() {
        String::new()
    } else {
        format!("{}-", request.id_prefix)
    };
    let id = format!("{}/dispatch-{prefix}{second}-{unique}", parent.id);
    let mut job = child(parent, id, now);
    job.dispatched = true;
    job.dispatch_idempotency_token.clone_from(&request.idempotency_token);
    job.meta.extend(request.meta.clone());
    job.payload = (!request.payload.is_empty())
        .then(|| base64::engine::general_purpose::STANDARD.encode(&request.payload));
    if request.priority != 0 {
        job.priority = request.priority;
    }
    Ok(job)
}

/// Validates a dispatch. The messages are Nomad's.
fn check(parent: &Job, request: &Dispatch) -> Result<(), String> {
    let Some(form) = parent.parameterized_job.as_ref().filter(|_| parent.is_parameterized()) else {
        return Err(format!("Specified job \"{}\" is not a parameterized job", parent.id));
    };
    if parent.is_stopped() {
        return Err(format!("Specified job \"{}\" is stopped", parent.id));
    }
    match (form.payload.as_str(), request.payload.len()) {
        ("required", 0) => {
            return Err("Payload is not provided but required by parameterized job".to_owned());
        }
        ("forbidden", 1..) => {
            return Err("Payload provided but forbidden by parameterized job".to_owned());
        }
        (_, size) if size > MAX_PAYLOAD => {
            return Err(format!("Payload exceeds maximum size; {size} > {MAX_PAYLOAD}"));
        }
        _ => {}
    }
    if !matches!(request.priority, 0..=100) {
        return Err("job priority must be between [1, 100]".to_owned());
    }
    let given = |key: &&String| request.meta.contains_key(*key);
    let known =
        |key: &&String| form.meta_required.contains(key) || form.meta_optional.contains(key);
    let unpermitted: Vec<&str> =
        request.meta.keys().filter(|key| !known(key)).map(String::as_str).collect();
    if !unpermitted.is_empty() {
        let keys = unpermitted.join(" ");
        return Err(format!("Dispatch request included unpermitted metadata keys: [{keys}]"));
    }
    let missing: Vec<&str> =
        form.meta_required.iter().filter(|key| !given(key)).map(String::as_str).collect();
    if !missing.is_empty() {
        let keys = missing.join(" ");
        return Err(format!("Dispatch did not provide required meta keys: [{keys}]"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use stead_model::policy::ParameterizedJobConfig;

    use super::*;

    fn form(payload: &str) -> Job {
        Job {
            id: "mail".to_owned(),
            meta: BTreeMap::from([("who".to_owned(), "nobody".to_owned())]),
            parameterized_job: Some(ParameterizedJobConfig {
                payload: payload.to_owned(),
                meta_required: vec!["who".to_owned()],
                meta_optional: vec!["why".to_owned()],
            }),
            ..Job::default()
        }
    }

    fn to(who: &str) -> Dispatch {
        let meta = BTreeMap::from([("who".to_owned(), who.to_owned())]);
        Dispatch { meta, payload: b"hi".to_vec(), ..Dispatch::default() }
    }

    #[test]
    fn child_gets_the_payload_and_metadata() {
        let now = Timestamp(1_795_377_008_000_000_000);
        let request = Dispatch { id_prefix: "now".to_owned(), ..to("me") };
        let job = dispatched(&form("optional"), &request, "d6606501", now).unwrap();
        assert_eq!(job.id, "mail/dispatch-now-1795377008-d6606501");
        assert_eq!((job.parent_id.as_str(), job.is_parent()), ("mail", false));
        assert_eq!(job.meta["who"], "me");
        assert_eq!(job.payload.as_deref(), Some("aGk="));
    }

    #[test]
    fn invalid_dispatch_error_names_the_problem() {
        let error_of = |form: &Job, request: &Dispatch| {
            dispatched(form, request, "x", Timestamp::NEVER).unwrap_err()
        };
        assert!(error_of(&form("forbidden"), &to("me")).starts_with("Payload provided"));
        let none = Dispatch::default();
        assert!(error_of(&form("required"), &none).starts_with("Payload is not provided"));
        assert!(error_of(&form("optional"), &none).ends_with("meta keys: [who]"));
        let mut unpermitted = to("me");
        unpermitted.meta.insert("nope".to_owned(), String::new());
        assert!(error_of(&form("optional"), &unpermitted).ends_with("metadata keys: [nope]"));
        let big = Dispatch { payload: vec![0; MAX_PAYLOAD + 1], ..to("me") };
        assert!(error_of(&form("optional"), &big).ends_with("16385 > 16384"));
    }
}
