//! ◆ Go templates with Nomad's functions, and what they depend on.
//!
//! ```text
//! text + Settings + Known ──render──▶ Rendering: output or error, and everything that was read
//! ```
//!
//! - [`go`]: the language, which knows nothing of Nomad.
//! - `function`: what templates may call: Nomad's functions, consul-template's helpers, sprig's.
//! - [`Known`]: the answers that a template is rendered from. Rendering never waits: what is not known yet is noted in
//!   [`Reads`] and taken as empty, so one run finds all that a template waits for.
//! - [`environment`]: files of variables that templates write for their tasks.
//!
//! The set of what was read is what to watch: when something in it changes, the template is rendered again. Rendering is a
//! function of its arguments. Time is one of them, and so is the seed of everything random, so a template renders to the same
//! text until something that it read has changed.

pub mod data_source;
pub mod dependency;
pub mod environment;
mod function;
pub mod go;

pub use data_source::{Answer, InterfaceAddress, Known};
pub use dependency::{Dependency, Place, Reads, Standing};
use function::Functions;
use go::{Fuel, Library, Limits, MissingKey, Options, Signature, Template, TemplateError, Value};
use stead_model::time::Timestamp;

/// Functions that are refused where nothing else is said, as by Nomad.
pub const DENIED: [&str; 3] = ["executeTemplate", "plugin", "writeToFile"];

/// How a template is rendered.
#[derive(Debug, Clone)]
pub struct Settings {
    /// What stands for `{{` and `}}`; empty for these.
    pub delimiters: (String, String),
    /// Whether a key that a map does not have is an error.
    pub error_on_missing_key: bool,
    /// Functions that are refused. `*` stands for any letters.
    pub denied: Vec<String>,
    /// What the template may cost.
    pub limits: Limits,
    /// The namespace of variables where the template names none.
    pub namespace: String,
    /// The region of variables where the template names none.
    pub region: String,
    /// The time that `timestamp` tells.
    pub now: Timestamp,
    /// What everything random is made from. Keys are made from it too, so it is a secret.
    pub seed: [u8; 32],
}

impl Settings {
    /// What holds where nothing else is said, for a time and a seed.
    pub fn new(now: Timestamp, seed: [u8; 32]) -> Self {
        Self {
            delimiters: (String::new(), String::new()),
            error_on_missing_key: false,
            denied: DENIED.map(str::to_owned).to_vec(),
            limits: Limits::default(),
            namespace: "default".to_owned(),
            region: "global".to_owned(),
            now,
            seed,
        }
    }
}

/// A file that a template writes beside its own, by `writeToFile`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SideFile {
    /// As the template names it.
    pub path: String,
    /// Its user and its group, by name or number; whoever writes it where they are empty.
    pub owner: (String, String),
    /// Its permissions.
    pub mode: u32,
    /// What is in it.
    pub content: Vec<u8>,
}

/// What became of a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rendering {
    /// What it wrote. It counts only if the template waits for nothing; so does an error, which may come of what is missing.
    pub output: Result<Vec<u8>, TemplateError>,
    /// What it wants to have written beside that; counts as the output does.
    pub files: Vec<SideFile>,
    /// Everything that it read.
    pub reads: Reads,
    /// Whether it reads differently at another time.
    pub is_dated: bool,
}

/// Whether a text is a template, whatever it reads. Delimiters that are empty are `{{` and `}}`.
pub fn check(name: &str, text: &str, delimiters: (&str, &str)) -> Result<(), TemplateError> {
    let settings = Settings::new(Timestamp(0), [0; 32]);
    let functions = Functions::new(&settings, &data_source::Nothing);
    Template::parse(name, text, delimiters, &functions).map(drop)
}

/// What a template of the language alone makes of an answer of the API, whose fields are its own: `{{.ID}}`.
pub fn show(name: &str, text: &str, answer: &serde_json::Value) -> Result<Vec<u8>, TemplateError> {
    let template = Template::parse(name, text, ("", ""), &NoFunctions)?;
    let options = Options { missing_key: MissingKey::Error, ..Options::default() };
    let dot = function::json::typed(answer.clone()).unwrap_or(Value::Nil);
    template.execute(dot, &mut NoFunctions, options)
}

struct NoFunctions;

impl Library for NoFunctions {
    fn signature(&self, _: &str) -> Option<Signature> {
        None
    }

    fn call(&mut self, name: &str, _: &[Value], _: &mut Fuel) -> Result<Value, String> {
        Err(format!("function {name:?} not defined"))
    }
}

/// What a template of addresses finds among those of a machine: `{{ GetPrivateIP }}`, `{{ GetInterfaceIP "eth0" }}`.
pub fn find_addresses(
    name: &str,
    text: &str,
    addresses: &[InterfaceAddress],
) -> Result<String, TemplateError> {
    let found = function::sockaddr::find(name, text, addresses.to_vec())?;
    Ok(String::from_utf8_lossy(&found).trim().to_owned())
}

/// Renders a template from what is known.
pub fn render(name: &str, text: &str, settings: &Settings, known: &dyn Known) -> Rendering {
    let mut functions = Functions::new(settings, known);
    let options = Options {
        missing_key: if settings.error_on_missing_key {
            MissingKey::Error
        } else {
            MissingKey::Zero
        },
        execute_template: !functions.is_denied("executeTemplate"),
        limits: settings.limits,
    };
    let delimiters = (settings.delimiters.0.as_str(), settings.delimiters.1.as_str());
    let output = Template::parse(name, text, delimiters, &functions)
        .and_then(|template| template.execute(Value::Absent, &mut functions, options));
    let Functions { files, reads, is_dated, .. } = functions;
    Rendering { output, files, reads, is_dated }
}
