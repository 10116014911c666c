//! `secret`, `secrets` and `pkiCert`. Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;
use std::sync::Arc;

use percent_encoding::percent_decode_str;
use serde_json::Value as Json;
use sha1::{Digest as _, Sha1};
use stead_model::vault::{Query, Response, Secret, SecretAuth};

use super::consul_vault::WRONG_TYPE;
use super::{Call, Function, Outcome, fixed, json, variadic};
use crate::data_source::DataResult;
use crate::external::{ExternalData, ExternalDependency, ExternalQuery};
use crate::go::Type::{self, Text};
use crate::go::{Key, Library as _, Map, Object, Record, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    variadic(&["secret"], &[], Text, |call| with_secret(call, "secret", secret)),
    variadic(&["pkiCert"], &[], Text, |call| with_secret(call, "pkiCert", certificate)),
    fixed(&["secrets"], &[Text], |call| match read(call, "secrets")?.as_deref() {
        Some(ExternalData::Vault(Response::List(names))) => {
            call.fuel.spend(names.iter().map(|name| 1 + name.len() / 16).sum())?;
            Ok(Value::texts(names))
        }
        Some(_) => Err(WRONG_TYPE.to_owned()),
        None => Ok(Type::TEXTS.zero()),
    }),
];

/// Returns the query that a call of `function` makes, if any.
pub(super) fn query(function: &str, arguments: &[&str]) -> Result<Option<Query>, String> {
    let Some((text, fields)) = arguments.split_first() else { return Ok(None) };
    if function == "secrets" && text.is_empty() {
        return Ok(None);
    }
    let path = text.trim().trim_matches('/');
    if path.is_empty() {
        return Err("the path is empty".to_owned());
    }
    let mut data = BTreeMap::new();
    for field in fields.iter().filter(|field| !field.is_empty()) {
        let (key, value) =
            field.split_once('=').ok_or("invalid argument after the path: expected `key=value`")?;
        data.insert(key.trim().to_owned(), value.trim().to_owned());
    }
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (bare, parameters) = path.split_once('?').unwrap_or((path, ""));
    Ok(Some(match function {
        "secrets" => Query::List { path: path.to_owned() },
        "pkiCert" => Query::Write { path: decode(bare), data },
        _ if fields.is_empty() => {
            let pairs = parameters.split('&').filter(|pair| !pair.is_empty());
            let pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
            let decoded = pairs.map(|(key, value)| (decode(key), decode(&value.replace('+', " "))));
            Query::Read { path: decode(bare), parameters: decoded.collect() }
        }
        _ => Query::Write { path: path.to_owned(), data },
    }))
}

/// Returns consul-template's name of a query. That of a write has a hash of the fields, which is
/// left out if they may be secret.
fn name(query: &Query, may_be_secret: bool) -> String {
    match query {
        Query::Write { path, data } if !may_be_secret => {
            let mut hash = Sha1::new();
            for (key, value) in data {
                hash.update(format!("{key}={value:?}"));
            }
            let hash = data_encoding::HEXLOWER.encode(&hash.finalize()[..4]);
            format!("vault.write({path} -> {hash})")
        }
        Query::Read { path, parameters } => match parameters.get("version") {
            Some(version) => format!("vault.read({path}.v{version})"),
            None => format!("vault.read({path})"),
        },
        Query::Write { .. } | Query::List { .. } => query.to_string(),
    }
}

/// Makes the query of a call. A missing secret makes the render wait.
fn read(call: &mut Call<'_, '_>, function: &str) -> Result<Option<Arc<ExternalData>>, String> {
    let Some(query) = query(function, &call.texts()?)? else { return Ok(None) };
    let is_write = matches!(query, Query::Write { .. });
    let name = if function == "pkiCert" {
        format!("vault.pki({}->{})", query.path(), call.functions.destination)
    } else {
        name(&query, is_write && call.functions.has_read_secrets())
    };
    let query = ExternalQuery::Vault(query);
    // A write has effects, and its arguments may come from data that has not arrived.
    if is_write
        && call.functions.reads.is_waiting()
        && matches!(call.functions.source.external(&query), DataResult::NotYet)
    {
        return Ok(None);
    }
    let dependency = ExternalDependency { query, name };
    let data = call.read_external(&dependency)?;
    let is_empty = matches!(data.as_deref(), Some(ExternalData::Vault(Response::Secret(None))));
    // A write that returns nothing has succeeded.
    if is_empty && (!is_write || function == "pkiCert") {
        call.wait_for(&dependency);
    }
    Ok(data)
}

fn with_secret(
    call: &mut Call<'_, '_>,
    function: &str,
    convert: fn(&Secret) -> Outcome,
) -> Outcome {
    match read(call, function)?.as_deref() {
        Some(ExternalData::Vault(Response::Secret(Some(secret)))) => {
            call.fuel.spend(16 + entries_cost(&secret.data))?;
            convert(secret)
        }
        // The fields of an absent value are absent too, so one pass finds all missing secrets.
        Some(ExternalData::Vault(Response::Secret(None))) | None => Ok(Value::Absent),
        Some(_) => Err(WRONG_TYPE.to_owned()),
    }
}

/// Returns the fuel that a copy of `entries` costs.
fn entries_cost(entries: &serde_json::Map<String, Json>) -> usize {
    entries.iter().map(|(key, value)| 1 + key.len() / 16 + cost(value)).sum()
}

fn cost(json: &Json) -> usize {
    2 + match json {
        Json::String(text) => text.len() / 16,
        Json::Array(items) => items.iter().map(cost).sum(),
        Json::Object(entries) => entries_cost(entries),
        Json::Null | Json::Bool(_) | Json::Number(_) => 0,
    }
}

fn seconds(duration: u64) -> Value {
    Value::Int(i64::try_from(duration).unwrap_or(i64::MAX))
}

fn secret(secret: &Secret) -> Outcome {
    let fields = vec![
        ("RequestID", Value::text(&secret.request_id)),
        ("LeaseID", Value::text(&secret.lease_id)),
        ("LeaseDuration", seconds(secret.lease_duration)),
        ("Renewable", Value::Bool(secret.renewable)),
        ("Data", json::with_exact_numbers(Json::Object(secret.data.clone()))?),
        ("Warnings", Value::texts(&secret.warnings)),
        ("Auth", secret.auth.as_ref().map(auth).transpose()?.unwrap_or(Value::Nil)),
        ("WrapInfo", Value::Nil),
    ];
    Ok(Record::new("*dependency.Secret", fields).with_nullable(&["Data", "Warnings"]).into())
}

fn auth(auth: &SecretAuth) -> Outcome {
    let metadata = Map::new(&Text, &Text);
    for (key, value) in &auth.metadata {
        metadata.set(Key::text(key), Value::text(value))?;
    }
    let fields = vec![
        ("ClientToken", Value::text(&auth.client_token)),
        ("Accessor", Value::text(&auth.accessor)),
        ("Policies", Value::texts(&auth.policies)),
        ("Metadata", Value::Map(metadata)),
        ("LeaseDuration", seconds(auth.lease_duration)),
        ("Renewable", Value::Bool(auth.renewable)),
    ];
    Ok(Record::new("*dependency.SecretAuth", fields).with_nullable(&["Metadata"]).into())
}

/// Converts the response of Vault's `issue` endpoint. Each PEM block ends with a newline.
fn certificate(secret: &Secret) -> Outcome {
    let pem = |json: &Json| json.as_str().map(|text| format!("{}\n", text.trim()));
    let field = |name: &str| secret.data.get(name).and_then(pem);
    let (issuer, chain) = (field("issuing_ca"), secret.data.get("ca_chain"));
    let mut chain: Vec<String> =
        chain.and_then(Json::as_array).into_iter().flatten().filter_map(pem).collect();
    if let Some(issuer) = issuer.as_ref().filter(|issuer| !chain.contains(issuer)) {
        chain.insert(0, issuer.clone());
    }
    let leaf = field("certificate").ok_or("the response has no certificate")?;
    Ok(Value::object(Pems(vec![
        ("Cert", Value::text(leaf)),
        ("Key", Value::text(field("private_key").unwrap_or_default())),
        ("CA", Value::text(issuer.unwrap_or_default())),
        ("CAChain", Value::texts(chain)),
    ])))
}

/// The result of `pkiCert`. Its method `Data` returns the same fields.
#[derive(Debug)]
struct Pems(Vec<(&'static str, Value)>);

impl Object for Pems {
    fn type_name(&self) -> &'static str {
        "dependency.PemEncoded"
    }

    fn member(&self, name: &str, arguments: &[Value]) -> Option<Outcome> {
        match name {
            "Data" => Some(Ok(Value::object(Self(self.0.clone())))),
            _ => super::service::field(self, name, arguments),
        }
    }

    fn fields(&self) -> Vec<(&'static str, Value)> {
        self.0.clone()
    }
}
