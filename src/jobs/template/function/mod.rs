//! The template functions beyond Go's built-ins, one file per topic.
//!
//! The operand is the last argument, so that it can be piped in. Error messages may name a lookup
//! key but never include other values, which may be secret. The evaluator redacts computed keys.
//!
//! Pure: no I/O, clock or randomness.

pub(crate) mod availability;
mod collection;
mod consul;
pub(crate) mod consul_vault;
mod convert;
mod encoding;
mod env_file;
pub(crate) mod json;
mod math;
mod regex;
mod scratch;
mod service;
pub(crate) mod sockaddr;
mod spew;
mod sprig;
mod text;
mod time;
mod toml;
mod variable;
mod vault;
mod yaml;

use std::collections::{BTreeMap, BTreeSet};

use sha2::{Digest as _, Sha256};
use stead_model::regexp::Pattern;
use stead_model::{Timestamp, glob};

use super::data_source::{DataResult, DataSource};
use super::dependency::{Dependencies, Dependency, DependencyStatus};
use super::external::ExternalDependency;
use super::go::{Fuel, Library, Map, Signature, Type, Value};
use super::{Settings, SideFile};

/// Maximum length of a generated list.
const MAX_ITEMS: i64 = 1_000_000;

type Outcome = Result<Value, String>;
type Run = fn(&mut Call<'_, '_>) -> Outcome;

/// A template function with its aliases.
struct Function {
    names: &'static [&'static str],
    signature: Signature,
    run: Run,
}

const fn fixed(names: &'static [&'static str], takes: &'static [Type], run: Run) -> Function {
    Function { names, signature: Signature { takes, rest: None }, run }
}

const fn variadic(
    names: &'static [&'static str],
    takes: &'static [Type],
    rest: Type,
    run: Run,
) -> Function {
    Function { names, signature: Signature { takes, rest: Some(rest) }, run }
}

const TABLES: &[&[Function]] = &[
    env_file::FUNCTIONS,
    service::FUNCTIONS,
    sockaddr::FUNCTIONS,
    variable::FUNCTIONS,
    text::FUNCTIONS,
    regex::FUNCTIONS,
    convert::FUNCTIONS,
    encoding::FUNCTIONS,
    math::FUNCTIONS,
    collection::FUNCTIONS,
    time::FUNCTIONS,
    scratch::FUNCTIONS,
    spew::FUNCTIONS,
    consul::catalog::FUNCTIONS,
    consul::kv::FUNCTIONS,
    consul::group::FUNCTIONS,
    vault::FUNCTIONS,
    consul_vault::FUNCTIONS,
];

fn find(name: &str) -> Option<&'static Function> {
    let (tables, name) = match name.strip_prefix("sprig_") {
        Some(name) => (sprig::TABLES, name),
        None => (TABLES, name),
    };
    tables.iter().copied().flatten().find(|function| function.names.contains(&name))
}

/// Returns the name and signature of every function, without aliases.
pub fn signatures() -> Vec<(String, Signature)> {
    let mut all: Vec<_> = crate::go::builtin_signatures().collect();
    for (prefix, tables) in [("", TABLES), ("sprig_", sprig::TABLES)] {
        let functions = tables.iter().copied().flatten();
        all.extend(functions.map(|it| (format!("{prefix}{}", it.names[0]), it.signature)));
    }
    all
}

/// The function library for one render, with its dependencies and scratch state.
pub(crate) struct Functions<'k> {
    settings: &'k Settings,
    source: &'k dyn DataSource,
    /// Name of the template.
    pub destination: &'k str,
    pub reads: Dependencies,
    /// Queries of `service` that matched no instance.
    pub empty_services: BTreeSet<ExternalDependency>,
    /// Whether a Consul key or a Vault secret was read.
    has_external_secrets: bool,
    /// Files written by `writeToFile`.
    pub files: Vec<SideFile>,
    scratch: Map,
    /// Number of random blocks generated so far.
    draws: u64,
    /// Cache of compiled regular expressions.
    patterns: BTreeMap<String, Pattern>,
    /// Whether the current time was read.
    pub is_dated: bool,
}

impl<'k> Functions<'k> {
    pub(crate) fn new(settings: &'k Settings, source: &'k dyn DataSource) -> Self {
        let scratch = Map::new(&Type::Text, &Type::Any);
        Self {
            settings,
            source,
            destination: "",
            reads: Dependencies::default(),
            empty_services: BTreeSet::new(),
            has_external_secrets: false,
            files: Vec::new(),
            scratch,
            draws: 0,
            patterns: BTreeMap::new(),
            is_dated: false,
        }
    }

    /// Returns the render time and marks the output as time-dependent.
    fn now(&mut self) -> Timestamp {
        self.is_dated = true;
        self.settings.now
    }

    /// Whether the function is disabled.
    pub(crate) fn is_denied(&self, name: &str) -> bool {
        self.settings.denied.iter().any(|pattern| glob::matches(pattern, name))
    }

    /// Records a dependency and returns its value if it is available.
    fn read<T>(
        &mut self,
        dependency: Dependency,
        result: DataResult<T>,
    ) -> Result<Option<T>, String> {
        let (status, output) = match result {
            DataResult::Known(value) => (DependencyStatus::Known, Ok(Some(value))),
            DataResult::NotYet => (DependencyStatus::Awaited, Ok(None)),
            DataResult::Failed(cause) => {
                (DependencyStatus::Failed, Err(format!("{dependency}: {cause}")))
            }
        };
        self.reads.record(dependency, status);
        output
    }

    /// Returns the next pseudorandom block, which is unpredictable without the seed.
    fn random(&mut self) -> [u8; 32] {
        self.draws += 1;
        let mut hash = Sha256::new_with_prefix(self.settings.seed);
        hash.update(self.draws.to_le_bytes());
        hash.finalize().into()
    }
}

impl Library for Functions<'_> {
    fn signature(&self, name: &str) -> Option<Signature> {
        find(name).map(|function| function.signature)
    }

    fn call(&mut self, name: &str, values: &[Value], fuel: &mut Fuel) -> Outcome {
        if self.is_denied(name) {
            return Err("function is disabled".to_owned());
        }
        let function = find(name).ok_or("function is not defined")?;
        (function.run)(&mut Call { values, functions: self, fuel })
    }

    fn has_read_secrets(&self) -> bool {
        self.has_external_secrets
            || self.reads.iter().any(|(dependency, status)| {
                status == DependencyStatus::Known
                    && matches!(dependency, Dependency::Variable(_) | Dependency::File(_))
            })
    }
}

/// A function call in progress. The arguments have been checked against the signature.
struct Call<'a, 'k> {
    values: &'a [Value],
    functions: &'a mut Functions<'k>,
    fuel: &'a mut Fuel,
}

impl<'a> Call<'a, '_> {
    fn value(&self, at: usize) -> &'a Value {
        self.values.get(at).unwrap_or(&Value::Nil)
    }

    /// Returns the arguments from index `from` on.
    fn rest(&self, from: usize) -> &'a [Value] {
        self.values.get(from..).unwrap_or_default()
    }

    fn bytes(&self, at: usize) -> &'a [u8] {
        match self.value(at) {
            Value::Text(text) => text,
            _ => &[],
        }
    }

    fn text(&self, at: usize) -> Result<&'a str, String> {
        std::str::from_utf8(self.bytes(at)).map_err(|_| "argument is not valid UTF-8".to_owned())
    }

    fn int(&self, at: usize) -> i64 {
        self.value(at).whole().unwrap_or(0)
    }

    fn items(&self, at: usize) -> &'a [Value] {
        match self.value(at) {
            Value::List(list) => list,
            _ => &[],
        }
    }

    fn map(&self, at: usize) -> Result<&'a Map, String> {
        match self.value(at) {
            Value::Map(map) => Ok(map),
            _ => Err("argument is not a map".to_owned()),
        }
    }
}

/// Wraps a function's string result, enforcing the length limit.
fn checked_text(text: impl AsRef<[u8]>) -> Outcome {
    check_length(text.as_ref().len())?;
    Ok(Value::text(text))
}

fn check_length(length: usize) -> Result<(), String> {
    if length > super::go::MAX_TEXT {
        Err("string is too long: the limit is 16 MiB".to_owned())
    } else {
        Ok(())
    }
}

/// Collects `pieces`, failing if there are more than `MAX_ITEMS`.
fn collect_bounded<'a>(pieces: impl Iterator<Item = &'a str>) -> Result<Vec<&'a str>, String> {
    let limit = usize::try_from(MAX_ITEMS).unwrap_or(usize::MAX);
    let found: Vec<&str> = pieces.take(limit.saturating_add(1)).collect();
    if found.len() > limit {
        Err(format!("result has more than {MAX_ITEMS} elements"))
    } else {
        Ok(found)
    }
}

/// Joins `texts` with a separator, enforcing the length limit.
fn checked_join(texts: &[impl AsRef<[u8]>], separator: &[u8]) -> Outcome {
    let length: usize = texts.iter().map(|text| text.as_ref().len() + separator.len()).sum();
    check_length(length)?;
    let mut out = Vec::with_capacity(length);
    for (at, text) in texts.iter().enumerate() {
        out.extend_from_slice(if at > 0 { separator } else { &[] });
        out.extend_from_slice(text.as_ref());
    }
    checked_text(out)
}
