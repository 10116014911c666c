//! Sprig's list functions. They return new lists and never modify their arguments.
//! Pure: no I/O, clock or randomness.

use super::super::{Call, Function, Outcome, checked_join, fixed, variadic};
use super::{check_items, items, list, texts};
use crate::go::Type::{self, Any, Int, Text};
use crate::go::{List, MAP_STEPS, Value, same};

const ONE: &[Type] = &[Any];
const TWO: &[Type] = &[Any, Any];

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    variadic(&["list", "tuple"], &[], Any, |call| list(call.values.iter().cloned())),
    fixed(&["append", "push", "mustAppend", "mustPush"], TWO, |call| {
        list(items(call, 0, "push")?.iter().chain([call.value(1)]).cloned())
    }),
    fixed(&["prepend", "mustPrepend"], TWO, |call| {
        let old = items(call, 0, "prepend")?;
        list([call.value(1)].into_iter().chain(old).cloned())
    }),
    fixed(&["first", "mustFirst"], ONE, |call| {
        Ok(items(call, 0, "find first")?.first().cloned().unwrap_or(Value::Nil))
    }),
    fixed(&["last", "mustLast"], ONE, |call| {
        Ok(items(call, 0, "find last")?.last().cloned().unwrap_or(Value::Nil))
    }),
    fixed(&["rest", "mustRest"], ONE, |call| {
        list(items(call, 0, "find rest")?.iter().skip(1).cloned())
    }),
    fixed(&["initial", "mustInitial"], ONE, |call| {
        let all = items(call, 0, "find initial")?;
        list(all.iter().take(all.len().saturating_sub(1)).cloned())
    }),
    fixed(&["reverse", "mustReverse"], ONE, |call| {
        list(items(call, 0, "find reverse")?.iter().rev().cloned())
    }),
    fixed(&["compact", "mustCompact"], ONE, |call| {
        list(items(call, 0, "compact")?.iter().filter(|item| item.is_true()).cloned())
    }),
    fixed(&["uniq", "mustUniq"], ONE, |call| {
        let mut found = Vec::new();
        for item in items(call, 0, "find uniq")? {
            if !contains(call, &found, item)? {
                found.push(item.clone());
            }
        }
        list(found)
    }),
    variadic(&["without", "mustWithout"], ONE, Any, |call| {
        let mut found = Vec::new();
        for item in items(call, 0, "find without")? {
            if !contains(call, call.rest(1), item)? {
                found.push(item.clone());
            }
        }
        list(found)
    }),
    fixed(&["has", "mustHas"], TWO, |call| {
        let all = if call.value(1).is_nil() { &[] } else { items(call, 1, "find has")? };
        contains(call, all, call.value(0)).map(Value::Bool)
    }),
    variadic(&["slice", "mustSlice"], ONE, Any, |call| {
        let all = items(call, 0, "slice")?;
        if all.is_empty() {
            return Ok(Value::Nil);
        }
        let bound = |at: usize, usual: usize| match call.rest(1).get(at) {
            Some(value) => usize::try_from(super::convert::to_int(value)).unwrap_or(usize::MAX),
            None => usual,
        };
        let part = all.get(bound(0, 0)..bound(1, all.len()));
        list(part.ok_or("slice index out of bounds")?.iter().cloned())
    }),
    variadic(&["concat"], &[], Any, |call| {
        let mut all = Vec::new();
        for at in 0..call.values.len() {
            all.extend_from_slice(items(call, at, "concat")?);
            check_items(all.len())?;
        }
        list(all)
    }),
    fixed(&["chunk", "mustChunk"], &[Int, Any], |call| {
        let size = usize::try_from(call.int(0)).unwrap_or(0);
        if size == 0 {
            return Err("chunk size must be positive".to_owned());
        }
        let chunks: Result<Vec<Value>, String> =
            items(call, 1, "chunk")?.chunks(size).map(|part| list(part.iter().cloned())).collect();
        Ok(Value::List(List::new(&Type::LIST, chunks?)?))
    }),
    fixed(&["join"], &[Text, Any], |call| {
        checked_join(&texts(call.value(1), call.fuel)?, call.bytes(0))
    }),
    fixed(&["sortAlpha"], ONE, |call| {
        let mut all = texts(call.value(0), call.fuel)?;
        all.sort();
        Ok(Value::texts(all))
    }),
];

fn contains(call: &mut Call<'_, '_>, all: &[Value], one: &Value) -> Result<bool, String> {
    for item in all {
        if same(item, one, call.fuel)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a deep copy, whose maps can be modified independently.
pub(super) fn copy(call: &mut Call<'_, '_>, value: &Value) -> Outcome {
    call.fuel.spend(1)?;
    match value {
        Value::List(all) => {
            let copies: Result<Vec<Value>, String> =
                all.iter().map(|item| copy(call, item)).collect();
            Ok(Value::List(List::new(all.item(), copies?)?))
        }
        Value::Map(map) if map.methods().is_none() => {
            call.fuel.spend(MAP_STEPS + map.len())?;
            let copied = crate::go::Map::new(map.key(), map.item());
            for (key, item) in map.entries() {
                copied.set(key, copy(call, &item)?)?;
            }
            Ok(Value::Map(copied))
        }
        _ => Ok(value.clone()),
    }
}
