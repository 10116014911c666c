//! Renders Go templates with Nomad's functions, and tracks their dependencies.
//!
//! ```text
//! text + Settings + DataSource ──render──▶ Rendering: output or error, and all dependencies
//! ```
//!
//! - [`go`]: the template language, independent of Nomad.
//! - `function`: the functions of Nomad, consul-template and sprig.
//! - [`DataSource`]: supplies the data. Rendering never blocks: data that is not available yet is
//!   treated as empty and recorded in [`Dependencies`], so one pass finds everything that the
//!   template is waiting for.
//! - [`external`]: the queries of the Consul and Vault functions.
//! - [`environment`]: parses the environment files that templates produce.
//!
//! The caller watches the dependencies and renders again when one changes. The time and the random
//! seed are inputs, so the output stays the same until a dependency changes.
//!
//! Pure: no I/O, clock or randomness.

pub mod data_source;
pub mod dependency;
pub mod environment;
pub mod external;
mod function;
pub mod go;

pub use data_source::{DataResult, DataSource, InterfaceAddress};
pub use dependency::{Dependencies, Dependency, DependencyStatus, VariablePath};
pub use external::{ExternalCall, ExternalData, ExternalDependency, ExternalQuery};
use function::Functions;
pub use function::availability::{called_functions, listed_services, unavailable_function};
pub use function::consul_vault::external_calls;
#[doc(hidden)]
pub use function::signatures;
use go::{Fuel, Library, Limits, MissingKey, Options, Signature, Template, TemplateError, Value};
use stead_model::time::Timestamp;

/// Functions that are disabled by default, as in Nomad.
pub const DENIED: [&str; 3] = ["executeTemplate", "plugin", "writeToFile"];

/// Options for rendering a template.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Left and right delimiters. Empty strings mean `{{` and `}}`.
    pub delimiters: (String, String),
    /// Whether a missing map key is an error.
    pub error_on_missing_key: bool,
    /// Disabled functions, as wildcard patterns.
    pub denied: Vec<String>,
    /// Resource limits.
    pub limits: Limits,
    /// Default namespace of variables.
    pub namespace: String,
    /// Default region of variables.
    pub region: String,
    /// The current time, as returned by `timestamp`.
    pub now: Timestamp,
    /// Seed of all random values. It is secret, because keys are generated from it.
    pub seed: [u8; 32],
}

impl Settings {
    /// Returns the default settings with the given time and seed.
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

/// An additional file written by `writeToFile`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SideFile {
    /// Path as given in the template.
    pub path: String,
    /// User and group, by name or ID. Empty means those of the writing process.
    pub owner: (String, String),
    /// Permission bits.
    pub mode: u32,
    /// File content.
    pub content: Vec<u8>,
}

/// The result of rendering a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rendering {
    /// The output or error. Valid only if no dependency is pending, because missing data may have
    /// caused either.
    pub output: Result<Vec<u8>, TemplateError>,
    /// Additional files to write. Valid under the same condition as `output`.
    pub files: Vec<SideFile>,
    /// Every dependency that was read.
    pub reads: Dependencies,
    /// Whether the output depends on the current time.
    pub is_dated: bool,
}

/// Checks a template's syntax without rendering it. Empty delimiters mean `{{` and `}}`.
pub fn check(name: &str, text: &str, delimiters: (&str, &str)) -> Result<(), TemplateError> {
    let settings = Settings::new(Timestamp(0), [0; 32]);
    let functions = Functions::new(&settings, &data_source::EmptyDataSource);
    Template::parse(name, text, delimiters, &functions).map(drop)
}

/// Renders an API response with a plain Go template, such as `{{.ID}}`. Only the built-in functions
/// are available.
pub fn show(
    name: &str,
    text: &str,
    response: &serde_json::Value,
) -> Result<Vec<u8>, TemplateError> {
    let template = Template::parse(name, text, ("", ""), &NoFunctions)?;
    let options = Options { missing_key: MissingKey::Error, ..Options::default() };
    let dot = function::json::typed(response.clone()).unwrap_or(Value::Nil);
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

/// Evaluates a go-sockaddr template, such as `{{ GetPrivateIP }}` or `{{ GetInterfaceIP "eth0" }}`,
/// against `addresses`.
pub fn find_addresses(
    name: &str,
    text: &str,
    addresses: &[InterfaceAddress],
) -> Result<String, TemplateError> {
    let found = function::sockaddr::find(name, text, addresses.to_vec())?;
    Ok(String::from_utf8_lossy(&found).trim().to_owned())
}

/// Renders a template with the data that is currently available.
pub fn render(name: &str, text: &str, settings: &Settings, source: &dyn DataSource) -> Rendering {
    render_metered(name, text, settings, source, &mut 0)
}

/// Like [`render`], and adds the steps that it took to `steps`.
pub fn render_metered(
    name: &str,
    text: &str,
    settings: &Settings,
    source: &dyn DataSource,
    steps: &mut u64,
) -> Rendering {
    let mut functions = Functions::new(settings, source);
    functions.destination = name;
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
    let output = Template::parse(name, text, delimiters, &functions).and_then(|template| {
        template.execute_metered(Value::Absent, &mut functions, options, steps)
    });
    let Functions { files, mut reads, is_dated, empty_services, .. } = functions;
    if output.is_err() {
        // An empty service may have caused the error, as in indexing its first instance.
        for dependency in &empty_services {
            reads.record_external(dependency, DependencyStatus::Awaited);
        }
    }
    Rendering { output, files, reads, is_dated }
}
