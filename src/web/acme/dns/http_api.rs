//! The DNS APIs of Cloudflare and Hetzner Cloud.

use std::time::Duration;

use reqwest::header::CONTENT_TYPE;
use reqwest::{Method, StatusCode};
use serde_json::{Value, json};
use stead_api::decode::from_value;
use stead_routes::acme_settings::Api;

use super::{Change, TTL, Txt, zone_candidates};
use crate::client;

const ACTION_POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_ACTION_POLLS: usize = 240;

stead_api_client::views! { "snake_case"
    struct Listing { result: Option<Vec<Record>>, rrsets: Option<Vec<Record>>, rrset: Record }
    /// A zone or record of Cloudflare, or a record set of Hetzner, whose `records` are sent back.
    struct Record {
        id: Option<String>, name: String, kind as "type": String, content: String, proxied: bool,
        ttl: Option<u32>, records: Vec<Value>,
    }
    struct Outcome { success: Option<bool> }
    struct Started { action: Action }
    struct Action { id: u64, status: String, error: Cause }
    struct Rejection { error: Cause, errors: Vec<Cause> }
    struct Cause { message: Option<String> }
}

/// Reads a successful response. The error omits the cause, which could quote the token.
fn view<T: serde::de::DeserializeOwned>(json: Value) -> Result<T, String> {
    from_value(json).map_err(|_| "the API returned unexpected JSON".to_owned())
}

pub(super) async fn cloudflare(
    http: &reqwest::Client,
    api: &Api,
    txt: &Txt<'_>,
    change: Change,
) -> Result<(), String> {
    let api = Client::new(http, api).await?;
    let records = api.cloudflare_records(&txt.zone.name).await?;
    let listed = api.list(&format!("{records}?type=TXT&name={}", txt.record)).await?;
    let existing =
        listed.into_iter().flatten().find(|it| it.content.trim_matches('"') == txt.value);
    match (change, existing.and_then(|it| it.id)) {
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
    let existing =
        api.find(&set).await?.map(view::<Listing>).transpose()?.map(|it| it.rrset.records);
    let is_present = existing.iter().flatten().any(|it| it["value"] == quoted(txt));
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
            let zones = self.list(&format!("zones?name={zone}")).await?;
            if let Some(id) = zones.and_then(|all| all.into_iter().next()?.id) {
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

    /// Returns the zones, records or record sets at `path`, or `None` if the response has no list.
    pub(super) async fn list(&self, path: &str) -> Result<Option<Vec<Record>>, String> {
        let Listing { result, rrsets, .. } = view(self.call(Method::GET, path, None).await?)?;
        Ok(result.or(rrsets))
    }

    /// Starts an action, and waits for its end.
    pub(super) async fn hetzner_action(&self, path: &str, body: Value) -> Result<(), String> {
        let mut response = self.call(Method::POST, path, Some(body)).await?;
        for _ in 0..MAX_ACTION_POLLS {
            let Action { id, status, error } = view::<Started>(response)?.action;
            match status.as_str() {
                "success" => return Ok(()),
                "running" => tokio::time::sleep(ACTION_POLL_INTERVAL).await,
                _ => return Err(format!("the change failed: {}", self.message(error.message))),
            }
            response = self.call(Method::GET, &format!("actions/{id}"), None).await?;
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
        Ok((response.status(), stead_sys::json::from_slice(response.body()).unwrap_or_default()))
    }

    fn success(&self, status: StatusCode, body: Value) -> Result<Value, String> {
        if status.is_success()
            && body.is_object()
            && view::<Outcome>(body.clone())?.success != Some(false)
        {
            return Ok(body);
        }
        let Rejection { error, errors } = from_value(body).unwrap_or_default();
        let message = error.message.or_else(|| errors.into_iter().next()?.message);
        Err(format!("the API responded with {status}: {}", self.message(message)))
    }

    /// Returns the error message in a response of either API, without the token.
    fn message(&self, message: Option<String>) -> String {
        message.unwrap_or_else(|| "no reason given".to_owned()).replace(&self.token, "<redacted>")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undecodable_listing_is_not_an_empty_one() {
        let count = |set| view::<Listing>(json!({"rrset": set})).map(|it| it.rrset.records.len());
        assert_eq!(count(json!({"id": "a/TXT", "ttl": null, "records": [{"value": "a"}]})), Ok(1));
        count(json!({"records": "a"})).unwrap_err();
    }
}
