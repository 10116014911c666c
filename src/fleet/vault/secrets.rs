//! Mounts, and the queries of templates.

use serde_json::{Value, json};
use stead_model::vault::{Mount, Query, Response, Secret, clean_path};

use crate::client::view;
use crate::{Client, Error};

stead_api_client::views! { "snake_case"
    struct MountResponse { data: MountInfo }
    struct MountInfo { path: Option<String>, engine as "type": String, options: MountOptions }
    struct MountOptions { version: String }
}

impl Client {
    /// Returns the mount of a clean path, or `None` if Vault does not reveal it to the token.
    async fn mount_of(&self, path: &str) -> Result<Option<Mount>, Error> {
        let body = match self.get(&format!("sys/internal/ui/mounts/{path}"), &[].into()).await {
            Err(error) if error.is_transient() => return Err(error),
            // The request itself reports a denial.
            result => result.ok().flatten().unwrap_or_default(),
        };
        let MountInfo { path: at, engine, options } = view::<MountResponse>(body)?.data;
        let version = if options.version == "2" { 2 } else { 1 };
        let mount = at.map(|at| Mount { path: at.trim_matches('/').to_owned(), engine, version });
        Ok(mount.filter(|mount| mount.contains(path)))
    }

    /// Runs a query. As in consul-template, the path of a KV v2 mount may lack `data/` or
    /// `metadata/`. A write without a response yields an empty secret.
    pub async fn query(&self, query: &Query) -> Result<Response, Error> {
        let path = clean_path(query.path()).map_err(Error::Input)?;
        let mount = self.mount_of(&path).await?.filter(|mount| mount.is_kv() && mount.version == 2);
        let api_path = mount.as_ref().map(|mount| mount.api_path(query, &path));
        let api_path = api_path.unwrap_or(path);
        let body = match query {
            Query::List { .. } => return self.list(&api_path).await.map(Response::List),
            Query::Read { parameters, .. } => self.get(&api_path, parameters).await?,
            Query::Write { data, .. } => {
                let body = if mount.is_some() { json!({ "data": data }) } else { json!(data) };
                Some(self.put(&api_path, &body).await?.unwrap_or_default())
            }
        };
        Ok(Response::Secret(body.map(secret).transpose()?))
    }
}

/// Reads a secret. A malformed field other than `data` reads as zero.
fn secret(mut body: Value) -> Result<Box<Secret>, Error> {
    let is_valid = |part| view::<Secret>(part).is_ok();
    if let Some(Value::Object(auth)) = body.get_mut("auth") {
        auth.retain(|key, it| is_valid(json!({ "auth": { key: it } })));
    }
    if let Value::Object(fields) = &mut body {
        fields.retain(|key, it| key == "data" || is_valid(json!({ key: it })));
    }
    view(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_malformed_data_rejects_a_secret() {
        let auth = json!({"client_token": "t", "metadata": {"n": 1}});
        let read = secret(json!({"data": {"a": 1}, "lease_duration": -1, "auth": auth})).unwrap();
        assert_eq!((read.data.len(), read.lease_duration), (1, 0));
        assert_eq!(read.auth.unwrap().client_token, "t");
        secret(json!({"data": "a"})).unwrap_err();
    }
}
