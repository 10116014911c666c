//! Removes secrets from API responses and log lines. Pure: no I/O, clock or randomness.
//!
//! A job can hold a secret almost anywhere, so only the fields that identify it are kept. Free
//! text, such as task events and logs, loses the credentials and queries of its URLs.

use regex::Regex;
use serde_json::Value;

const REDACTED: &str = "<redacted>";

const JOB_FIELDS: [&str; 12] = [
    "CreateIndex",
    "ID",
    "JobModifyIndex",
    "ModifyIndex",
    "Namespace",
    "NodePool",
    "ParentID",
    "Stable",
    "Status",
    "Stop",
    "Type",
    "Version",
];

/// The objects that an event keeps. Others, such as tokens and services, are left out.
const EVENT_OBJECTS: [&str; 5] = ["Allocation", "Deployment", "Evaluation", "Job", "Node"];

/// Fields whose contents are chosen by users, or are credentials.
const SECRET_FIELDS: [&str; 10] = [
    "Auth",
    "Context",
    "Env",
    "Items",
    "Meta",
    "MountFlags",
    "Parameters",
    "SecretID",
    "Secrets",
    "SignedIdentities",
];

#[derive(Debug)]
pub(super) struct Redactor {
    /// The token of this command.
    token: String,
    url_credentials: Regex,
    url_query: Regex,
}

impl Redactor {
    pub(super) fn new(token: String) -> Result<Self, regex::Error> {
        Ok(Self {
            token,
            url_credentials: Regex::new(r#"://[^\s"]*@"#)?,
            url_query: Regex::new(r#"(://[^\s"?]*\?)[^\s"]+"#)?,
        })
    }

    pub(super) fn text(&self, text: &str) -> String {
        let text = self.url_query.replace_all(text, "${1}<redacted>");
        let text = self.url_credentials.replace_all(&text, "://<redacted>@");
        if self.token.is_empty() { text.into_owned() } else { text.replace(&self.token, REDACTED) }
    }

    pub(super) fn json(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.text(text),
            Value::Array(list) => list.iter_mut().for_each(|item| self.json(item)),
            Value::Object(map) => {
                for (name, value) in map {
                    self.field(name, value);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    fn field(&self, name: &str, value: &mut Value) {
        if SECRET_FIELDS.contains(&name) || name.ends_with("Token") {
            return blank(value);
        }
        match (name, value.as_object_mut()) {
            ("Job", Some(job)) => job.retain(|name, _| JOB_FIELDS.contains(&name.as_str())),
            ("Payload", Some(all)) => all.retain(|name, _| EVENT_OBJECTS.contains(&name.as_str())),
            _ => {}
        }
        self.json(value);
    }
}

/// Replaces every value, and keeps the names.
fn blank(value: &mut Value) {
    match value {
        Value::Object(map) => map.values_mut().for_each(blank),
        Value::Null => {}
        Value::String(text) if text.is_empty() => {}
        _ => *value = REDACTED.into(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn secrets_are_removed_and_the_rest_is_kept() {
        let mut value = json!({"Events": [{"Payload": {
            "Job": {"ID": "web", "TaskGroups": ["SECRET"], "NewField": "SECRET"},
            "ACLToken": {"Name": "SECRET"},
            "Node": {"Name": "n", "Meta": {"k": "SECRET"}, "SecretID": "SECRET", "AToken": "SECRET"},
            "Allocation": {"Message": "get https://u:SEC/RET@h/a?sig=SECRET&b=@SECRET failed: own-token"},
        }}]});
        Redactor::new("own-token".to_owned()).unwrap().json(&mut value);
        assert!(!value.to_string().contains("SEC"), "{value}");
        let payload = &value["Events"][0]["Payload"];
        assert_eq!(
            (&payload["Job"], &payload["Node"]["Name"]),
            (&json!({"ID": "web"}), &json!("n"))
        );
        let message = "get https://<redacted>@h/a?<redacted> failed: <redacted>";
        assert_eq!(payload["Allocation"]["Message"], message);
    }
}
