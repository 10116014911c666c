//! Compose files and their conversion to jobs.
//!
//! [`load()`] reads the files of a project into a [`Project`]. It reaches files only through
//! [`Files`], so the web UI can load pasted text without exposing the agent's disk.

#[doc(hidden)]
pub mod access;
#[doc(hidden)]
pub mod calls;
pub mod catalog;
pub mod convert;
pub mod deploy;
mod diagnostic;
mod load;
pub mod project;
pub mod reconstruct;
pub mod record;
pub mod stored;

pub use convert::convert;
pub use diagnostic::{Diagnostic, Location, Severity};
#[doc(hidden)]
pub use load::fuzz;
pub use load::{
    Files, LoadOptions, Loaded, MAX_FILE_BYTES, MemoryFiles, STANDARD_FILES, load, to_yaml,
};
pub use load::{Rendered, Step, VariableUse, dotenv_values, identify, load_for, mask, render};
pub use project::{Project, Text};
