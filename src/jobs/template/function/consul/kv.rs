//! `key`, `ls`, `tree` and their variants. Pure: no I/O, clock or randomness.

use stead_model::consul::{self, KvPair, Response};

use super::query::Query;
use crate::external::ExternalData;
use crate::function::consul_vault::WRONG_TYPE;
use crate::function::{Call, Function, Outcome, fixed};
use crate::go::Type::{self, Text};
use crate::go::{List, Record, Value};

pub(super) const PAIR_NAME: &str = "*dependency.KeyPair";
pub(super) const PAIR: Type = Type::Object(PAIR_NAME);

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["key"], &[Text], |call| {
        Ok(value(call, IfMissing::Wait)?.unwrap_or_else(|| Value::text("")))
    }),
    fixed(&["keyExists"], &[Text], |call| {
        Ok(Value::Bool(value(call, IfMissing::Continue)?.is_some()))
    }),
    fixed(&["keyOrDefault"], &[Text, Text], |call| {
        let found = value(call, IfMissing::Continue)?.filter(Value::is_true);
        Ok(found.unwrap_or_else(|| call.value(1).clone()))
    }),
    fixed(&["ls"], &[Text], |call| pairs(call, is_child, IfMissing::Continue)),
    fixed(&["safeLs"], &[Text], |call| pairs(call, is_child, IfMissing::Wait)),
    fixed(&["tree"], &[Text], |call| pairs(call, is_leaf, IfMissing::Continue)),
    fixed(&["safeTree"], &[Text], |call| pairs(call, is_leaf, IfMissing::Wait)),
];

/// Effect of a missing key or an empty list on the render.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfMissing {
    Wait,
    Continue,
}

fn is_child(key: &str) -> bool {
    !key.is_empty() && !key.contains('/')
}

fn is_leaf(key: &str) -> bool {
    !key.is_empty() && !key.ends_with('/')
}

fn value(call: &mut Call<'_, '_>, if_missing: IfMissing) -> Result<Option<Value>, String> {
    if call.bytes(0).is_empty() {
        return Ok(None);
    }
    let query = Query::path("kv.get", call.text(0)?)?;
    let kind = if if_missing == IfMissing::Wait { "kv.block" } else { "kv.get" };
    let dependency = query.dependency(kind, consul::Query::Key(query.key()));
    let data = call.read_external(&dependency)?;
    let pair = match data.as_deref() {
        Some(ExternalData::Consul(Response::Key(pair))) => pair.as_ref(),
        Some(_) => return Err(WRONG_TYPE.to_owned()),
        None => None,
    };
    if pair.is_none() && if_missing == IfMissing::Wait {
        call.wait_for(&dependency);
    }
    call.fuel.spend(pair.map_or(0, |pair| pair.value.len() / 64))?;
    Ok(pair.map(|pair| Value::text(&pair.value)))
}

/// Lists the keys that start with the argument, if `is_listed` accepts their remainder.
fn pairs(call: &mut Call<'_, '_>, is_listed: fn(&str) -> bool, if_missing: IfMissing) -> Outcome {
    if call.bytes(0).is_empty() {
        return Ok(Type::List(&PAIR).zero());
    }
    let query = Query::path("kv.list", call.text(0)?)?;
    let prefix = query.key();
    let dependency = query.dependency("kv.list", consul::Query::Tree(prefix.clone()));
    let data = call.read_external(&dependency)?;
    let all: &[KvPair] = match data.as_deref() {
        Some(ExternalData::Consul(Response::Tree(all))) => all,
        Some(_) => return Err(WRONG_TYPE.to_owned()),
        None => &[],
    };
    call.fuel.spend(all.len())?;
    let mut found = Vec::new();
    for pair in all {
        let key = pair.key.strip_prefix(&prefix).unwrap_or(&pair.key).trim_start_matches('/');
        if is_listed(key) {
            call.fuel.spend(16 + (2 * pair.key.len() + pair.value.len()) / 16)?;
            found.push(record(pair, key));
        }
    }
    if found.is_empty() && if_missing == IfMissing::Wait {
        call.wait_for(&dependency);
    }
    Ok(Value::List(List::new(&PAIR, found)?))
}

fn record(pair: &KvPair, key: &str) -> Value {
    let fields = vec![
        ("Path", Value::text(&pair.key)),
        ("Key", Value::text(key)),
        ("Value", Value::text(&pair.value)),
        ("CreateIndex", Value::Uint64(pair.create_index)),
        ("ModifyIndex", Value::Uint64(pair.modify_index)),
        ("LockIndex", Value::Uint64(pair.lock_index)),
        ("Flags", Value::Uint64(pair.flags)),
        ("Session", Value::text(&pair.session)),
    ];
    Record::new(PAIR_NAME, fields).into()
}
