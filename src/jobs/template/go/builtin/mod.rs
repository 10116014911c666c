//! Go's built-in template functions. Pure: no I/O, clock or randomness.

mod compare;
mod escape;
mod index;

use super::exec::{Signature, printed};
use super::fuel::Fuel;
use super::print::{print, printf, println};
use super::value::{Type, Value};

type Builtin = fn(&[Value], &mut Fuel) -> Result<Value, String>;

const fn takes(takes: &'static [Type]) -> Signature {
    Signature { takes, rest: None }
}

const fn many(takes: &'static [Type]) -> Signature {
    Signature { takes, rest: Some(Type::Any) }
}

const ONE: &[Type] = &[Type::Any];
const TWO: &[Type] = &[Type::Any, Type::Any];

/// The built-ins with their signatures. The evaluator itself implements `and`, `or` and
/// `executeTemplate`.
const BUILTINS: &[(&str, Signature, Option<Builtin>)] = &[
    ("and", many(ONE), None),
    ("call", many(ONE), Some(|_, _| Err("first argument is not a function".to_owned()))),
    ("eq", many(ONE), Some(compare::eq)),
    ("executeTemplate", many(&[Type::Text]), None),
    ("ge", takes(TWO), Some(compare::ge)),
    ("gt", takes(TWO), Some(compare::gt)),
    ("html", many(&[]), Some(escape::html)),
    ("index", many(ONE), Some(index::index)),
    ("js", many(&[]), Some(escape::js)),
    ("le", takes(TWO), Some(compare::le)),
    ("len", takes(ONE), Some(index::len)),
    ("lt", takes(TWO), Some(compare::lt)),
    ("ne", takes(TWO), Some(compare::ne)),
    ("not", takes(ONE), Some(|values, _| Ok(Value::Bool(!values.iter().any(Value::is_true))))),
    ("or", many(ONE), None),
    ("print", many(&[]), Some(|values, _| print(values).map(Value::text))),
    ("printf", many(&[Type::Text]), Some(|values, fuel| printf(values, fuel).map(Value::text))),
    ("println", many(&[]), Some(|values, _| println(values).map(Value::text))),
    ("slice", many(ONE), Some(index::slice)),
    ("urlquery", many(&[]), Some(escape::url_query)),
];

fn find(name: &str) -> Option<&'static (&'static str, Signature, Option<Builtin>)> {
    BUILTINS.iter().find(|(known, ..)| *known == name)
}

/// Returns the signature of a built-in.
pub(super) fn signature(name: &str) -> Option<Signature> {
    find(name).map(|(_, signature, _)| *signature)
}

/// Returns the name and signature of every built-in.
pub(crate) fn signatures() -> impl Iterator<Item = (String, Signature)> {
    BUILTINS.iter().map(|(name, signature, _)| ((*name).to_owned(), *signature))
}

/// Calls a built-in.
pub(super) fn call(name: &str, values: &[Value], fuel: &mut Fuel) -> Result<Value, String> {
    match find(name) {
        Some((_, _, Some(builtin))) => builtin(values, fuel),
        _ => Err("not a function".to_owned()),
    }
}

/// Concatenates the arguments as input for the escaping functions.
fn joined(values: &[Value]) -> Result<Vec<u8>, String> {
    if let [Value::Text(text)] = values {
        return Ok(text.to_vec());
    }
    let shown = |value: &Value| {
        if value.is_nil() { printed(value).map(Value::text) } else { Ok(value.clone()) }
    };
    print(&values.iter().map(shown).collect::<Result<Vec<Value>, String>>()?)
}
