//! The state of one load: file access, the current directory and variables, diagnostics and limits.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};
use std::rc::Rc;

use super::{Files, Inputs, LoadOptions, MAX_FILE_BYTES, Step, StoredValues, VariableUse};
use crate::{Diagnostic, Location, Text};

/// Approximate memory for a project, with its aliases, `extends`, variables and port ranges expanded.
const MAX_PROJECT_BYTES: usize = 64 << 20;
/// Maximum number of file reads.
const MAX_READS: usize = 1_000;
const MAX_DIAGNOSTICS: usize = 200;

/// The variables for interpolation, by name.
pub(super) type Variables = BTreeMap<String, Text>;

/// The surroundings of the file that is being read. `include` and `extends` change them.
#[derive(Debug, Clone, Default)]
pub(super) struct Scope {
    /// The base of relative paths.
    pub directory: PathBuf,
    pub variables: Rc<Variables>,
}

pub(super) struct Context<'a> {
    files: &'a dyn Files,
    pub options: &'a LoadOptions,
    pub scope: Scope,
    /// The unset variables that have been reported.
    pub unset: BTreeSet<String>,
    /// Whether the files are not valid Compose files.
    pub is_invalid: bool,
    /// The first ignored key that may have been meant to restrict access.
    pub unread_restriction: Option<Location>,
    /// The services that the command concerns, or `None` for all.
    pub selected: Option<BTreeSet<String>>,
    pub skipped: &'a [Step],
    /// The variables in the files, if interpolation is skipped.
    pub references: BTreeMap<String, VariableUse>,
    /// Receives the files and values that are used.
    pub inputs: Option<&'a RefCell<Inputs>>,
    pub stored: StoredValues,
    diagnostics: BTreeSet<Diagnostic>,
    is_truncated: bool,
    bytes: usize,
    reads: usize,
    keys: usize,
}

impl<'a> Context<'a> {
    pub(super) fn new(files: &'a dyn Files, options: &'a LoadOptions) -> Self {
        Self {
            files,
            options,
            scope: Scope::default(),
            unset: BTreeSet::new(),
            is_invalid: false,
            unread_restriction: None,
            selected: None,
            skipped: &[],
            references: BTreeMap::new(),
            inputs: None,
            stored: StoredValues::default(),
            diagnostics: BTreeSet::new(),
            is_truncated: false,
            bytes: 0,
            reads: 0,
            keys: 0,
        }
    }

    /// Records that the project depends on a variable.
    pub(super) fn note_use(&self, name: &str) {
        if let Some((inputs, value)) = self.inputs.zip(self.options.environment.get(name)) {
            inputs.borrow_mut().values.entry(name.to_owned()).or_insert_with(|| value.clone());
        }
    }

    fn note_file(&self, path: &Path, text: Option<&str>) {
        if let Some((inputs, text)) = self.inputs.zip(text) {
            inputs.borrow_mut().files.entry(path.to_owned()).or_insert_with(|| text.to_owned());
        }
    }

    pub(super) fn skips(&self, step: Step) -> bool {
        self.skipped.contains(&step)
    }

    pub(super) fn is_selected(&self, service: &str) -> bool {
        self.selected.as_ref().is_none_or(|names| names.contains(service))
    }

    /// Like [`Self::fail`], for an error with a suggestion, which is slow to find.
    pub(super) fn fail_with(&mut self, diagnostic: impl FnOnce() -> Diagnostic) {
        if !(self.is_invalid && self.is_truncated) {
            self.fail(diagnostic());
        }
    }

    /// Records a warning, or an error about a valid file that stead cannot run.
    pub(super) fn report(&mut self, diagnostic: Diagnostic) {
        let is_first_error =
            diagnostic.is_error() && !self.diagnostics.iter().any(Diagnostic::is_error);
        if self.diagnostics.len() < MAX_DIAGNOSTICS || is_first_error {
            self.diagnostics.insert(diagnostic);
        } else {
            self.is_truncated = true;
        }
    }

    /// Records an error that makes the project invalid.
    pub(super) fn fail(&mut self, diagnostic: Diagnostic) {
        // After the limit every step fails, and one error is enough.
        if !(self.is_invalid && self.bytes > MAX_PROJECT_BYTES) {
            self.report(diagnostic);
        }
        self.is_invalid = true;
    }

    /// Returns the diagnostics, sorted by location.
    pub(super) fn into_diagnostics(self) -> Vec<Diagnostic> {
        let note = format!("only the first {MAX_DIAGNOSTICS} problems are shown");
        let note = self.is_truncated.then(|| Diagnostic::warning(&Location::default(), note));
        self.diagnostics.into_iter().chain(note).collect()
    }

    /// Counts memory against the project's limit.
    pub(super) fn spend(&mut self, bytes: usize, at: &Location) -> Result<(), Diagnostic> {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes <= MAX_PROJECT_BYTES {
            return Ok(());
        }
        let message = format!("the project expands to more than {} MiB", MAX_PROJECT_BYTES >> 20);
        Err(Diagnostic::error(at, message)
            .with_hint("use fewer nested aliases or smaller port ranges, or split the project"))
    }

    pub(super) fn next_order(&mut self) -> usize {
        self.keys += 1;
        self.keys
    }

    pub(super) fn in_scope<T>(&mut self, scope: Scope, run: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.scope, scope);
        let result = run(self);
        self.scope = outer;
        result
    }

    /// Returns the location that stands for a whole file.
    pub(super) fn file(&self, path: &Path) -> Location {
        let relative = path.strip_prefix(&self.options.directory).ok();
        let name = relative.filter(|name| !name.as_os_str().is_empty()).unwrap_or(path);
        Location { file: name.to_string_lossy().as_ref().into(), line: 0, column: 0 }
    }

    /// Reads a file that is named at `at`. Returns `None` if it does not exist.
    pub(super) fn read(
        &mut self,
        path: &Path,
        at: &Location,
    ) -> Result<Option<Vec<u8>>, Diagnostic> {
        let name = self.file(path);
        let failure =
            |cause: &str| Diagnostic::error(at, format!("failed to read {name}: {cause}"));
        self.reads += 1;
        if self.reads > MAX_READS {
            return Err(failure(&format!("the project reads more than {MAX_READS} files")));
        }
        let Some(bytes) = self.files.read(path).map_err(|cause| failure(&cause))? else {
            return Ok(None);
        };
        if bytes.len() > MAX_FILE_BYTES {
            return Err(failure(&format!("it is larger than {} MiB", MAX_FILE_BYTES >> 20)));
        }
        self.spend(bytes.len(), at)?;
        self.note_file(path, std::str::from_utf8(&bytes).ok());
        Ok(Some(bytes))
    }

    /// Like [`Context::read`], and returns UTF-8 with LF line endings.
    pub(super) fn read_text(
        &mut self,
        path: &Path,
        at: &Location,
    ) -> Result<Option<String>, Diagnostic> {
        let text = self.read(path, at)?.map(|bytes| stead_sys::text::normalize(&bytes));
        self.note_file(path, text.as_ref().and_then(|it| it.as_deref().ok()));
        text.transpose().map_err(|error| Diagnostic::error(&self.file(path), error.to_string()))
    }

    /// Returns the error for a file that does not exist.
    pub(super) fn missing(&self, path: &Path, at: &Location) -> Diagnostic {
        Diagnostic::error(at, format!("failed to read {}: no such file", self.file(path)))
    }
}

/// Resolves `path` against `base`, and removes `.` and `..` without following symlinks.
pub(super) fn absolute(base: &Path, path: impl AsRef<Path>) -> PathBuf {
    let mut clean = PathBuf::new();
    for component in base.join(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => {
                clean.pop();
            }
            other => clean.push(other),
        }
    }
    clean
}

/// Returns the directory of a file.
pub(super) fn parent(path: &Path) -> PathBuf {
    path.parent().unwrap_or(path).to_owned()
}

/// Adds a hint with the known name that is most like `name`, or else the hint `otherwise`.
pub(super) fn suggest<'a>(
    diagnostic: Diagnostic,
    name: &str,
    known: impl IntoIterator<Item = &'a str>,
    otherwise: &str,
) -> Diagnostic {
    match stead_jobspec::similar_name(name, known) {
        Some(similar) => diagnostic.with_hint(format!("did you mean `{similar}`?")),
        None => diagnostic.with_hint(otherwise),
    }
}
