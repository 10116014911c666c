//! Sprig's default-value and reflection functions. Pure: no I/O, clock or randomness.

use super::super::{Function, checked_text, fixed, variadic};
use crate::go::Type::{self, Any, Bool, Text};
use crate::go::{Value, same};

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    variadic(&["default"], &[Any], Any, |call| {
        let given = call.rest(1).first().filter(|value| value.is_true());
        Ok(given.unwrap_or_else(|| call.value(0)).clone())
    }),
    fixed(&["empty"], &[Any], |call| Ok(Value::Bool(!call.value(0).is_true()))),
    variadic(&["coalesce"], &[], Any, |call| {
        Ok(call.values.iter().find(|value| value.is_true()).cloned().unwrap_or(Value::Nil))
    }),
    variadic(&["all"], &[], Any, |call| Ok(Value::Bool(call.values.iter().all(Value::is_true)))),
    variadic(&["any"], &[], Any, |call| Ok(Value::Bool(call.values.iter().any(Value::is_true)))),
    fixed(&["ternary"], &[Any, Any, Bool], |call| {
        Ok(call.value(usize::from(!call.value(2).is_true())).clone())
    }),
    fixed(&["typeOf"], &[Any], |call| checked_text(type_of(call.value(0)))),
    fixed(&["typeIs"], &[Text, Any], |call| {
        Ok(Value::Bool(call.text(0)? == type_of(call.value(1))))
    }),
    fixed(&["typeIsLike"], &[Text, Any], |call| {
        let (wanted, found) = (call.text(0)?, type_of(call.value(1)));
        Ok(Value::Bool(found == wanted || found.strip_prefix('*') == Some(wanted)))
    }),
    fixed(&["kindOf"], &[Any], |call| checked_text(kind_of(call.value(0)))),
    fixed(&["kindIs"], &[Text, Any], |call| {
        Ok(Value::Bool(call.text(0)? == kind_of(call.value(1))))
    }),
    fixed(&["deepEqual"], &[Any, Any], |call| {
        same(call.value(0), call.value(1), call.fuel).map(Value::Bool)
    }),
    fixed(&["fail"], &[Text], |call| Err(call.text(0)?.to_owned())),
];

fn type_of(value: &Value) -> String {
    if value.is_nil() { "<nil>".to_owned() } else { value.type_of().to_string() }
}

fn kind_of(value: &Value) -> String {
    match value.type_of() {
        Any => "invalid".to_owned(),
        Type::List(_) => "slice".to_owned(),
        Type::Map(..) => "map".to_owned(),
        Type::Object(name) => if name.starts_with('*') { "ptr" } else { "struct" }.to_owned(),
        other => other.to_string(),
    }
}
