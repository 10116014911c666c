//! Traces the inputs of a load, so that a record can store them and repeat it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;

use super::context::{Context, Variables};
use super::node::NODE_BYTES;
use super::{Files, LoadOptions, Loaded};
use crate::project::{Source, Variable};
use crate::{Diagnostic, Location, Text};

/// The files and values on which a project depends.
#[derive(Default)]
pub(crate) struct Inputs {
    /// In merge order.
    pub compose_files: Vec<PathBuf>,
    /// The text files that were read.
    pub files: BTreeMap<PathBuf, String>,
    /// The values of `.env`, and those of the process that were used.
    pub values: BTreeMap<String, String>,
    /// The names that were used without a value or a default.
    pub unset: std::collections::BTreeSet<String>,
}

/// The relation of a record's values to `.env`.
#[derive(Default)]
pub(crate) struct StoredValues {
    /// Path of `.env`, which need not exist.
    pub file: PathBuf,
    /// Changes to that file where it is an `env_file`. `None` deletes a value.
    pub edits: BTreeMap<String, Option<String>>,
    /// Whether the environment has all values for interpolation, so that no file adds any.
    pub is_complete: bool,
}

impl StoredValues {
    pub(super) fn size(&self) -> usize {
        self.edits.values().flatten().map(|value| NODE_BYTES + value.len()).sum()
    }

    pub(super) fn apply(&self, values: &mut Variables, at: &Location) {
        for (name, value) in &self.edits {
            let variable = Variable { name: name.as_str().into(), source: Source::DotEnv };
            match value {
                Some(it) => values.insert(name.clone(), Text::from_variable(&variable, it, at)),
                None => values.remove(name),
            };
        }
    }
}

/// Like [`super::load_for`], or without `services` like [`super::load`].
pub(crate) fn load_traced(
    files: &dyn Files,
    options: &LoadOptions,
    services: &[String],
    stored: StoredValues,
) -> Result<(Loaded, Inputs), Vec<Diagnostic>> {
    let inputs = RefCell::default();
    let mut cx = Context::new(files, options);
    cx.selected = (!services.is_empty()).then(|| services.iter().cloned().collect());
    cx.inputs = Some(&inputs);
    cx.stored = stored;
    let loaded = super::load_in(cx)?;
    Ok((loaded, inputs.into_inner()))
}
