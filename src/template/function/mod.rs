//! ◆ What templates may call beside the language's own functions, one file per subject.
//!
//! The value that a function works on comes last, so that it can be piped into it. An error names what was looked up and
//! repeats no other value: values may be secrets.

mod collection;
mod consul_vault;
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
mod yaml;

use std::collections::BTreeMap;

use ::regex::Regex;
use sha2::{Digest as _, Sha256};
use stead_model::{Timestamp, glob};

use super::data_source::{Answer, Known};
use super::dependency::{Dependency, Reads, Standing};
use super::go::{Fuel, Library, Map, Signature, Type, Value};
use super::{Settings, SideFile};

/// Most items of a list that a function counts out.
const MAX_ITEMS: i64 = 1_000_000;

type Outcome = Result<Value, String>;
type Run = fn(&mut Call<'_, '_>) -> Outcome;

/// A function with all the names that it goes by.
struct Function {
    names: &'static [&'static str],
    signature: Signature,
    run: Run,
}

const fn fixed(names: &'static [&'static str], takes: &'static [Type], run: Run) -> Function {
    Function { names, signature: Signature { takes, rest: None }, run }
}

const fn open(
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
    consul_vault::FUNCTIONS,
];

fn find(name: &str) -> Option<&'static Function> {
    let (tables, name) = match name.strip_prefix("sprig_") {
        Some(name) => (sprig::TABLES, name),
        None => (TABLES, name),
    };
    tables.iter().copied().flatten().find(|function| function.names.contains(&name))
}

/// The functions for one rendering, with what they read and keep.
pub(crate) struct Functions<'k> {
    settings: &'k Settings,
    known: &'k dyn Known,
    pub reads: Reads,
    /// What it writes beside its own output.
    pub files: Vec<SideFile>,
    scratch: Map,
    /// How often something random was made.
    draws: u64,
    /// Expressions that were read.
    patterns: BTreeMap<String, Regex>,
    /// Whether the time was asked for.
    pub is_dated: bool,
}

impl<'k> Functions<'k> {
    pub(crate) fn new(settings: &'k Settings, known: &'k dyn Known) -> Self {
        let scratch = Map::new(&Type::Text, &Type::Any);
        Self {
            settings,
            known,
            reads: Reads::default(),
            files: Vec::new(),
            scratch,
            draws: 0,
            patterns: BTreeMap::new(),
            is_dated: false,
        }
    }

    /// The time of the rendering.
    fn now(&mut self) -> Timestamp {
        self.is_dated = true;
        self.settings.now
    }

    /// Whether the settings refuse a function.
    pub(crate) fn is_denied(&self, name: &str) -> bool {
        self.settings.denied.iter().any(|pattern| glob::fits(pattern, name))
    }

    /// Notes what was read, and gives it if it is known.
    fn read<T>(&mut self, dependency: Dependency, answer: Answer<T>) -> Result<Option<T>, String> {
        let (standing, given) = match answer {
            Answer::Known(value) => (Standing::Known, Ok(Some(value))),
            Answer::NotYet => (Standing::Awaited, Ok(None)),
            Answer::Failed(why) => (Standing::Failed, Err(format!("{dependency}: {why}"))),
        };
        self.reads.note(dependency, standing);
        given
    }

    /// Bytes that nobody can guess who does not know the seed.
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
        let function = find(name).ok_or("there is no such function")?;
        (function.run)(&mut Call { values, functions: self, fuel })
    }
}

/// A call on its way. Its arguments are as the function's signature says.
struct Call<'a, 'k> {
    values: &'a [Value],
    functions: &'a mut Functions<'k>,
    fuel: &'a mut Fuel,
}

impl<'a> Call<'a, '_> {
    fn value(&self, at: usize) -> &'a Value {
        self.values.get(at).unwrap_or(&Value::Nil)
    }

    /// The arguments from one on.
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
        std::str::from_utf8(self.bytes(at)).map_err(|_| "its argument is not UTF-8 text".to_owned())
    }

    fn whole(&self, at: usize) -> i64 {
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
            _ => Err("its argument is no map".to_owned()),
        }
    }
}

/// Text that a function made.
fn made(text: impl AsRef<[u8]>) -> Outcome {
    check_length(text.as_ref().len())?;
    Ok(Value::text(text))
}

fn check_length(length: usize) -> Result<(), String> {
    if length > super::go::MAX_TEXT { Err("the text is too long".to_owned()) } else { Ok(()) }
}

/// Pieces of a text, unless there are more than a list may have.
fn few<'a>(pieces: impl Iterator<Item = &'a str>) -> Result<Vec<&'a str>, String> {
    let most = usize::try_from(MAX_ITEMS).unwrap_or(usize::MAX);
    let found: Vec<&str> = pieces.take(most.saturating_add(1)).collect();
    if found.len() > most { Err(format!("it has more than {MAX_ITEMS} pieces")) } else { Ok(found) }
}

/// Texts with something between them.
fn joined(texts: &[impl AsRef<[u8]>], between: &[u8]) -> Outcome {
    let length: usize = texts.iter().map(|text| text.as_ref().len() + between.len()).sum();
    check_length(length)?;
    let mut out = Vec::with_capacity(length);
    for (at, text) in texts.iter().enumerate() {
        out.extend_from_slice(if at > 0 { between } else { &[] });
        out.extend_from_slice(text.as_ref());
    }
    made(out)
}
