//! The DNS APIs of Cloudflare and Hetzner Cloud.

use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use stead_routes::acme_settings::Api;

use super::{Change, TTL, Txt, zone_candidates};
use crate::client;

const ACTION_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_ACTION_POLLS: usize = 240;

pub(super) async fn cloudflare(
    http: &reqwest::Client,
    api: &Api,
    txt: &Txt<'_>,
    change: Change,
) -> Result<(), String> {
    let api = Client::new(http, api).await?;
    let records = api.cloudflare_records(&txt.zone.name).await?;
    let listed =
        api.call(Method::GET, &format!("{records}?type=TXT&name={}", txt.record), None).await?;
    let existing = listed["result"].as_array().and_then(|records| {
        let content = |record: &&Value| {
            record["content"].as_str().map(|it| it.trim_matches('"')) == Some(txt.value)
        };
        records.iter().find(content)?["id"].as_str()
    });
    match (change, existing) {
        (Change::Add, None) => {
            let body =
                json!({"type": "TXT", "name": txt.record, "content": quoted(txt), "ttl": TTL});
            api.call(Method::POST, &records, Some(body)).await.map(drop)
        }
        (Change::Remove, Some(id)) => {
            api.call(Method::DELETE, &format!("{records}/{id}"), None).await.map(drop)
        }
        (Change::Add, Some(_)) | (Change::Remove, None) => Ok(()),
    }
}

pub(super) async fn hetzner(
    http: &reqwest::Client,
    api: &Api,
    txt: &Txt<'_>,
    change: Change,
) -> Result<(), String> {
    let api = Client::new(http, api).await?;
    let zone = api.hetzner_zone(&txt.zone.name).await?;
    let name = txt.record.strip_suffix(zone).and_then(|name| name.strip_suffix('.'));
    let mut body = json!({"records": [{"value": quoted(txt)}]});
    let set = format!("zones/{zone}/rrsets/{}/TXT", name.unwrap_or("@"));
    let existing = api.find(&set).await?;
    let records = existing.as_ref().and_then(|it| it["rrset"]["records"].as_array());
    let is_present = records.is_some_and(|all| all.iter().any(|it| it["value"] == quoted(txt)));
    // Hetzner rejects a value that the set has, and a CA can repeat the value of a failed order.
    if is_present == (change == Change::Add) {
        return Ok(());
    }
    // The TTL belongs to the whole record set, and the one at the apex has other users. Hetzner
    // rejects a TTL that differs from that of an existing set.
    if name.is_some() && existing.is_none() {
        body["ttl"] = TTL.into();
    }
    let verb = if change == Change::Add { "add_records" } else { "remove_records" };
    api.hetzner_action(&format!("{set}/actions/{verb}"), body).await
}

fn no_zone(label: &str) -> String {
    format!("the token has no access to a zone that contains {label}")
}

fn quoted(txt: &Txt<'_>) -> String {
    format!("\"{}\"", txt.value)
}

pub(super) struct Client<'a> {
    http: &'a reqwest::Client,
    endpoint: &'a str,
    token: String,
}

impl<'a> Client<'a> {
    pub(super) async fn new(http: &'a reqwest::Client, api: &'a Api) -> Result<Self, String> {
        let token = client::reveal(&api.token).await?;
        if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("invalid token: expected one word".to_owned());
        }
        Ok(Self { http, endpoint: &api.endpoint, token })
    }

    /// Returns the path of the records of the zone that contains `label`.
    pub(super) async fn cloudflare_records(&self, label: &str) -> Result<String, String> {
        for zone in zone_candidates(label) {
            let zones = self.call(Method::GET, &format!("zones?name={zone}"), None).await?;
            if let Some(id) = zones["result"][0]["id"].as_str() {
                return Ok(format!("zones/{id}/dns_records"));
            }
        }
        Err(no_zone(label))
    }

    /// Returns the name of the zone that contains `label`.
    pub(super) async fn hetzner_zone<'z>(&self, label: &'z str) -> Result<&'z str, String> {
        let candidates = zone_candidates(label);
        if candidates.len() == 1 {
            return Ok(label);
        }
        for zone in candidates {
            if self.find(&format!("zones/{zone}")).await?.is_some() {
                return Ok(zone);
            }
        }
        Err(no_zone(label))
    }

    /// Starts an action, and waits for its end.
    pub(super) async fn hetzner_action(&self, path: &str, body: Value) -> Result<(), String> {
        let mut action = self.call(Method::POST, path, Some(body)).await?["action"].take();
        for _ in 0..MAX_ACTION_POLLS {
            match action["status"].as_str() {
                Some("success") => return Ok(()),
                Some("running") => tokio::time::sleep(ACTION_POLL_INTERVAL).await,
                _ => return Err(format!("the change failed: {}", self.message(&action))),
            }
            let path = format!("actions/{}", action["id"].as_u64().unwrap_or_default());
            action = self.call(Method::GET, &path, None).await?["action"].take();
        }
        Err("the change did not complete in time".to_owned())
    }

    pub(super) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, String> {
        let (status, body) = self.send(method, path, body).await?;
        self.success(status, body)
    }

    /// Returns the object at `path`, or `None` if it does not exist.
    async fn find(&self, path: &str) -> Result<Option<Value>, String> {
        let (status, body) = self.send(Method::GET, path, None).await?;
        (status != StatusCode::NOT_FOUND).then(|| self.success(status, body)).transpose()
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Value>,
    ) -> Result<(StatusCode, Value), String> {
        let url = format!("{}/{path}", self.endpoint);
        let mut request = self.http.request(method, url).bearer_auth(&self.token);
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, "application/json").body(body.to_string());
        }
        let response = client::send(request).await?;
        Ok((response.status(), serde_json::from_slice(response.body()).unwrap_or_default()))
    }

    fn success(&self, status: StatusCode, body: Value) -> Result<Value, String> {
        if status.is_success() && body.is_object() && body["success"] != false {
            return Ok(body);
        }
        Err(format!("the API responded with {status}: {}", self.message(&body)))
    }

    /// Returns the error message in a response of either API, without the token.
    fn message(&self, body: &Value) -> String {
        let message = body["error"]["message"].as_str();
        let message = message.or_else(|| body["errors"][0]["message"].as_str());
        message.unwrap_or("no reason given").replace(&self.token, "<redacted>")
    }
}
