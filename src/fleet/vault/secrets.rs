//! Mounts, and the queries of templates.

use serde_json::{Value, json};
use stead_model::vault::{Mount, Query, Response, Secret, SecretAuth, clean_path};

use crate::{Client, Error};

impl Client {
    /// Returns the mount of a clean path, or `None` if Vault does not reveal it to the token.
    async fn mount_of(&self, path: &str) -> Result<Option<Mount>, Error> {
        let body = match self.get(&format!("sys/internal/ui/mounts/{path}")).await {
            Err(error) if error.is_transient() => return Err(error),
            // The request itself reports a denial.
            result => result.ok().flatten().unwrap_or_default(),
        };
        let info = &body["data"];
        Ok(info["path"].as_str().map(|at| mount(at, info)).filter(|mount| mount.contains(path)))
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
            Query::Read { parameters, .. } => self.get_with(&api_path, parameters).await?,
            Query::Write { data, .. } => {
                let body = if mount.is_some() { json!({ "data": data }) } else { json!(data) };
                Some(self.put(&api_path, &body).await?.unwrap_or_default())
            }
        };
        Ok(Response::Secret(body.map(|body| Box::new(secret(&body)))))
    }
}

fn mount(path: &str, info: &Value) -> Mount {
    Mount {
        path: path.trim_matches('/').to_owned(),
        engine: text(&info["type"]),
        version: if info["options"]["version"] == "2" { 2 } else { 1 },
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(value: &Value) -> Vec<String> {
    value.as_array().into_iter().flatten().map(text).collect()
}

/// Converts the body of a response, in which any field can be null.
fn secret(body: &Value) -> Secret {
    let auth = Some(&body["auth"]).filter(|auth| auth.is_object()).map(|auth| {
        let metadata = auth["metadata"].as_object().into_iter().flatten();
        SecretAuth {
            client_token: text(&auth["client_token"]),
            accessor: text(&auth["accessor"]),
            policies: texts(&auth["policies"]),
            metadata: metadata.map(|(name, value)| (name.clone(), text(value))).collect(),
            lease_duration: auth["lease_duration"].as_u64().unwrap_or_default(),
            renewable: auth["renewable"] == true,
        }
    });
    Secret {
        request_id: text(&body["request_id"]),
        lease_id: text(&body["lease_id"]),
        lease_duration: body["lease_duration"].as_u64().unwrap_or_default(),
        renewable: body["renewable"] == true,
        data: body["data"].as_object().cloned().unwrap_or_default(),
        warnings: texts(&body["warnings"]),
        auth,
    }
}
