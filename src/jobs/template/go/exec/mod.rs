//! Evaluates a template's nodes and collects the output. Pure: no I/O, clock or randomness.

mod argument;
mod call;
pub(super) mod cost;
mod field;
mod pipeline;
mod range;
mod redact;

use super::error::{Span, Stage, TemplateError};
use super::fuel::Fuel;
use super::parse::Template;
use super::parse::tree::{Branch, Node};
use super::print::print;
use super::value::{Type, Value};
use super::{Options, builtin};

/// Maximum runtime nesting of templates, blocks and parentheses. Must fit comfortably in a 2 MB
/// stack, even in an unoptimized build.
const MAX_DEPTH: usize = 100;

/// Parameter types of a function.
#[derive(Debug, Clone, Copy)]
pub struct Signature {
    /// Required parameters.
    pub takes: &'static [Type],
    /// Type of the variadic parameter, if there is one.
    pub rest: Option<Type>,
}

/// The functions that a template may call in addition to the built-ins.
pub trait Library {
    /// Returns the signature of function `name`, or `None` if it does not exist.
    fn signature(&self, name: &str) -> Option<Signature>;

    /// Calls a function with arguments that match its signature.
    fn call(&mut self, name: &str, arguments: &[Value], fuel: &mut Fuel) -> Result<Value, String>;

    /// Returns whether a function has returned data that may be secret. Errors then omit computed
    /// arguments.
    fn has_read_secrets(&self) -> bool {
        false
    }
}

/// Whether `name` is a built-in or a library function.
pub(super) fn is_function(name: &str, library: &dyn Library) -> bool {
    builtin::signature(name).is_some() || library.signature(name).is_some()
}

impl Template {
    /// Executes the template with `dot` as its data.
    pub fn execute(
        &self,
        dot: Value,
        library: &mut dyn Library,
        options: Options,
    ) -> Result<Vec<u8>, TemplateError> {
        self.execute_metered(dot, library, options, &mut 0)
    }

    /// Like [`Template::execute`], and adds the steps that it took to `steps`.
    pub(crate) fn execute_metered(
        &self,
        dot: Value,
        library: &mut dyn Library,
        options: Options,
        steps: &mut u64,
    ) -> Result<Vec<u8>, TemplateError> {
        let _limits = stead_sys::watchdog::Guard::default();
        let mut run = Run {
            template: self,
            library,
            options,
            fuel: Fuel::new(options.limits.steps),
            output: Vec::new(),
            variables: Vec::new(),
            depth: 0,
        };
        let dot = if dot.is_nil() { Value::Absent } else { dot };
        let result = run.template(Span { start: 0, end: 0 }, self.name.as_bytes(), &dot);
        *steps = steps.saturating_add(options.limits.steps - run.fuel.remaining());
        result.map(|()| run.output)
    }
}

/// Control flow after a list of nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

struct Run<'t> {
    template: &'t Template,
    library: &'t mut dyn Library,
    options: Options,
    fuel: Fuel,
    output: Vec<u8>,
    variables: Vec<(&'t str, Value)>,
    depth: usize,
}

impl<'t> Run<'t> {
    fn error(&self, span: Span, message: impl Into<String>) -> TemplateError {
        span.error(Stage::Execute, &self.template.name, &self.template.source, message)
    }

    fn spend(&mut self, span: Span, steps: usize) -> Result<(), TemplateError> {
        self.fuel.spend(steps).map_err(|cause| self.error(span, cause))
    }

    /// Runs `inner` one nesting level deeper.
    fn deeper<T>(
        &mut self,
        span: Span,
        inner: impl FnOnce(&mut Self) -> Result<T, TemplateError>,
    ) -> Result<T, TemplateError> {
        if self.depth == MAX_DEPTH {
            return Err(self.error(span, "templates are nested too deeply"));
        }
        self.depth += 1;
        let result = inner(self);
        self.depth -= 1;
        result
    }

    /// Executes a named template. It sees only `dot`, not the caller's variables.
    fn template(&mut self, span: Span, name: &[u8], dot: &Value) -> Result<(), TemplateError> {
        let template = self.template;
        let Some(nodes) = template.trees.get(name) else {
            let name = String::from_utf8_lossy(name);
            return Err(self.error(span, format!("template {name:?} not defined")));
        };
        let outer_variables = std::mem::replace(&mut self.variables, vec![("$", dot.clone())]);
        self.deeper(span, |run| run.list(dot, nodes))?;
        self.variables = outer_variables;
        Ok(())
    }

    fn list(&mut self, dot: &Value, nodes: &'t [Node]) -> Result<Flow, TemplateError> {
        for node in nodes {
            let flow = self.node(dot, node)?;
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    fn node(&mut self, dot: &Value, node: &'t Node) -> Result<Flow, TemplateError> {
        match node {
            Node::Text(span) => {
                let text = self.template.source.get(span.start..span.end).unwrap_or("");
                self.write(*span, text.as_bytes())?;
            }
            Node::Action(pipeline) => {
                let value = self.pipeline(dot, pipeline)?;
                if pipeline.variables.is_empty() {
                    let span = pipeline.span();
                    let text = printed(&value).map_err(|cause| self.error(span, cause))?;
                    self.write(span, &text)?;
                }
            }
            Node::If(branch) => return self.branch(dot, branch, |_| dot.clone()),
            Node::With(branch) => return self.branch(dot, branch, Value::clone),
            Node::Range(branch) => {
                let variables = self.variables.len();
                let flow = self.deeper(branch.pipeline.span(), |run| run.range(dot, branch))?;
                self.variables.truncate(variables);
                return Ok(flow);
            }
            Node::Template(span, name, pipeline) => {
                let inner = match pipeline {
                    Some(pipeline) => self.pipeline(dot, pipeline)?,
                    None => Value::Absent,
                };
                self.spend(*span, 1)?;
                self.template(*span, name, &inner)?;
            }
            Node::Break => return Ok(Flow::Break),
            Node::Continue => return Ok(Flow::Continue),
        }
        Ok(Flow::Next)
    }

    /// Appends to the output, enforcing the limits.
    fn write(&mut self, span: Span, text: &[u8]) -> Result<(), TemplateError> {
        self.spend(span, 1 + text.len() / 16)?;
        let limit = self.options.limits.output;
        if self.output.len() + text.len() > limit {
            return Err(self.error(span, format!("the output is longer than {limit} bytes")));
        }
        self.output.extend_from_slice(text);
        Ok(())
    }

    /// Executes `if` and `with`, which differ only in the body's dot.
    fn branch(
        &mut self,
        dot: &Value,
        branch: &'t Branch,
        inner: impl FnOnce(&Value) -> Value,
    ) -> Result<Flow, TemplateError> {
        let variables = self.variables.len();
        let value = self.pipeline(dot, &branch.pipeline)?;
        let flow = self.deeper(branch.pipeline.span(), |run| {
            if value.is_true() {
                run.list(&inner(&value), &branch.body)
            } else {
                run.list(dot, &branch.otherwise)
            }
        })?;
        self.variables.truncate(variables);
        Ok(flow)
    }
}

/// Formats a value as an action prints it.
pub(super) fn printed(value: &Value) -> Result<Vec<u8>, String> {
    if value.is_nil() {
        return Ok(b"<no value>".to_vec());
    }
    let mut text = print(std::slice::from_ref(value))?;
    // Unlike `print`, an action dereferences a pointer to a struct.
    if matches!(value, Value::Object(object) if object.text().is_none()) && text.starts_with(b"&{")
    {
        text.remove(0);
    }
    Ok(text)
}
