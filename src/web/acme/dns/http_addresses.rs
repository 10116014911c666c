//! Address records in the APIs of Cloudflare and Hetzner Cloud.

use std::net::IpAddr;

use reqwest::Method;
use serde_json::{Value, json};
use stead_routes::acme_settings::Api;

use super::TTL;
use super::addresses::{IS_ALIAS, Replacement};
use super::http_api::{Client, Record};

/// The address records of `name` at a provider.
pub(super) struct Records<'a> {
    pub http: reqwest::Client,
    pub api: &'a Api,
    pub zone: &'a str,
    pub name: &'a str,
}

fn address(record: &Value) -> Option<IpAddr> {
    record["value"].as_str()?.parse().ok()
}

/// Returns the address records or record sets of `name`, from the list at `path`.
async fn list(api: &Client<'_>, path: &str, name: &str) -> Result<Vec<Record>, String> {
    let all = api.list(&format!("{path}?name={name}")).await?;
    let mut all = all.ok_or("the API returned no list of records")?;
    all.retain(|it| it.name == name);
    if all.iter().any(|it| it.kind == "CNAME") {
        return Err(IS_ALIAS.to_owned());
    }
    all.retain(|it| it.kind == "A" || it.kind == "AAAA");
    Ok(all)
}

pub(super) async fn read_cloudflare(at: Records<'_>) -> Result<Vec<IpAddr>, String> {
    let (api, zone, name) = (Client::new(&at.http, at.api).await?, at.zone, at.name);
    let records = list(&api, &api.cloudflare_records(zone).await?, name).await?;
    Ok(records.iter().filter_map(|record| record.content.parse().ok()).collect())
}

/// Edits a record in place, which keeps its comment and whether Cloudflare proxies it.
pub(super) async fn write_cloudflare(at: Records<'_>, change: &Replacement) -> Result<(), String> {
    let (api, zone, name) = (Client::new(&at.http, at.api).await?, at.zone, at.name);
    let path = api.cloudflare_records(zone).await?;
    let records = list(&api, &path, name).await?;
    let path_of = |value: &IpAddr| {
        let record = records.iter().find(|it| it.content.parse() == Ok(*value))?;
        Some(format!("{path}/{}", record.id.as_ref()?))
    };
    let mut old: Vec<String> = change.old.iter().filter_map(path_of).collect();
    if let Some(new) = change.new {
        let is_proxied = records.iter().any(|it| it.proxied);
        let mut body = json!({"type": change.kind(), "name": name, "content": new});
        if !is_proxied && !change.is_shared {
            body["ttl"] = TTL.into();
        }
        if let Some(record) = path_of(&new).or_else(|| old.pop()) {
            api.call(Method::PATCH, &record, Some(body)).await?;
        } else {
            body["proxied"] = is_proxied.into();
            api.call(Method::POST, &path, Some(body)).await?;
        }
    }
    for record in old {
        api.call(Method::DELETE, &record, None).await?;
    }
    Ok(())
}

fn relative<'a>(name: &'a str, zone: &str) -> &'a str {
    name.strip_suffix(zone).and_then(|name| name.strip_suffix('.')).unwrap_or("@")
}

pub(super) async fn read_hetzner(at: Records<'_>) -> Result<Vec<IpAddr>, String> {
    let (api, zone, name) = (Client::new(&at.http, at.api).await?, at.zone, at.name);
    let zone = api.hetzner_zone(zone).await?;
    let sets = list(&api, &format!("zones/{zone}/rrsets"), relative(name, zone)).await?;
    Ok(sets.iter().flat_map(|set| &set.records).filter_map(address).collect())
}

/// Hetzner rejects a value that a set has, and a TTL that differs from that of the set.
pub(super) async fn write_hetzner(at: Records<'_>, change: &Replacement) -> Result<(), String> {
    let (api, zone, name) = (Client::new(&at.http, at.api).await?, at.zone, at.name);
    let zone = api.hetzner_zone(zone).await?;
    let (path, name) = (format!("zones/{zone}/rrsets"), relative(name, zone));
    let sets = list(&api, &path, name).await?;
    let set = sets.into_iter().find(|set| set.kind == change.kind()).unwrap_or_default();
    let record_of =
        |value: &IpAddr| set.records.iter().find(|it| address(it) == Some(*value)).cloned();
    let mut actions = Vec::new();
    if let Some(new) = change.new.filter(|new| record_of(new).is_none()) {
        actions.push(("add_records", json!({"records": [{"value": new}]})));
    }
    let old: Vec<Value> = change.old.iter().filter_map(record_of).collect();
    if !old.is_empty() {
        actions.push(("remove_records", json!({"records": old})));
    }
    if set.kind.is_empty() {
        for (_, body) in &mut actions {
            body["ttl"] = TTL.into();
        }
    } else if change.new.is_some()
        && !change.is_shared
        && (set.ttl != Some(TTL) || actions.is_empty())
    {
        actions.push(("change_ttl", json!({"ttl": TTL})));
    }
    for (verb, body) in actions {
        api.hetzner_action(&format!("{path}/{name}/{}/actions/{verb}", change.kind()), body)
            .await?;
    }
    Ok(())
}
