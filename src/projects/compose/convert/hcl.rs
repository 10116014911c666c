//! Builds a commented HCL file in the layout of `stead fmt`.
//!
//! `hcl-rs` writes the values. Its syntax tree has no comments, so blocks are laid out here.

use hcl::expr::{Expression, Heredoc, TemplateExpr};
use stead_sys::escape::Comment;

/// Length above which a list has one element per line.
const MAX_INLINE_LIST: usize = 72;
const HEREDOC_END: &str = "EOT";

/// The source text of one value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Value(String);

impl Value {
    fn of(expression: &Expression) -> Self {
        // Formatting into a string cannot fail.
        Self(hcl::format::to_string(expression).unwrap_or_default())
    }

    /// Returns a string that evaluates to `text`, as a heredoc if that can hold it.
    pub(super) fn document(text: &str) -> Self {
        let is_plain = |c: char| !c.is_control() || c == '\n' || c == '\t';
        let fits = text.ends_with('\n')
            && text.chars().all(is_plain)
            && text.lines().all(|line| line.trim() != HEREDOC_END);
        if !fits {
            return text.into();
        }
        let body = text.replace("${", "$${").replace("%{", "%%{");
        let heredoc = Heredoc::new(hcl::Identifier::unchecked(HEREDOC_END), body);
        Self::of(&TemplateExpr::Heredoc(heredoc).into())
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Template::default().text(text).into()
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::of(&flag.into())
    }
}

impl From<u64> for Value {
    fn from(number: u64) -> Self {
        Self::of(&number.into())
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::of(&number.into())
    }
}

impl From<Template> for Value {
    fn from(template: Template) -> Self {
        Self::of(&TemplateExpr::QuotedString(template.0).into())
    }
}

/// A string of text and of references that the node resolves.
#[derive(Debug, Clone, Default)]
pub(super) struct Template(String);

impl Template {
    /// Appends text that HCL does not interpret.
    #[must_use]
    pub(super) fn text(mut self, text: &str) -> Self {
        // `hcl-rs` misses the marker in `%${` and `$${`, so it never gets an opening brace.
        for (at, piece) in text.split('{').enumerate() {
            if at > 0 {
                let marker = self.0.chars().next_back().filter(|c| matches!(c, '$' | '%'));
                self.0.extend(marker);
                self.0.push('{');
            }
            let Value(quoted) = Value::of(&Expression::String(piece.to_owned()));
            self.0.push_str(quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default());
        }
        self
    }

    /// Appends `${name}`. The text before it must not end with `$`.
    #[must_use]
    pub(super) fn reference(mut self, name: &str) -> Self {
        self.0.extend(["${", name, "}"]);
        self
    }
}

#[derive(Debug, Clone)]
enum Item {
    Comment(String),
    Attribute(String, Value),
    List(String, Vec<Value>),
    Block(Block),
}

/// A block, or an attribute whose value is a map.
#[derive(Debug, Clone)]
pub(super) struct Block {
    header: String,
    items: Vec<Item>,
}

impl Block {
    pub(super) fn new(name: &str) -> Self {
        Self { header: name.to_owned(), items: Vec::new() }
    }

    pub(super) fn labelled(name: &str, label: &str) -> Self {
        Self::new(&format!("{name} {}", Value::from(label).0))
    }

    /// Returns a block of attributes, or a map if a key is not an identifier.
    pub(super) fn map(name: &str, entries: Vec<(String, Value)>) -> Self {
        let is_identifier = |key: &str| key.is_ascii() && hcl::Identifier::new(key).is_ok();
        let is_block = entries.iter().all(|(key, _)| is_identifier(key));
        let item = |(key, value): (String, Value)| {
            Item::Attribute(if is_block { key } else { Value::from(key).0 }, value)
        };
        let header = if is_block { name.to_owned() } else { format!("{name} =") };
        Self { header, items: entries.into_iter().map(item).collect() }
    }

    pub(super) fn set(&mut self, name: &str, value: impl Into<Value>) -> &mut Self {
        self.items.push(Item::Attribute(name.to_owned(), value.into()));
        self
    }

    pub(super) fn set_some(&mut self, name: &str, value: Option<impl Into<Value>>) -> &mut Self {
        self.items.extend(value.map(|value| Item::Attribute(name.to_owned(), value.into())));
        self
    }

    /// Adds a list, unless it is empty.
    pub(super) fn list<T: Into<Value>>(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = T>,
    ) -> &mut Self {
        let values: Vec<Value> = values.into_iter().map(Into::into).collect();
        if !values.is_empty() {
            self.items.push(Item::List(name.to_owned(), values));
        }
        self
    }

    /// Adds a comment above the next item.
    pub(super) fn comment(&mut self, text: &str) -> &mut Self {
        self.items.push(Item::Comment(text.to_owned()));
        self
    }

    /// Adds a nested block, unless it is empty.
    pub(super) fn push(&mut self, block: Self) -> &mut Self {
        if !block.items.is_empty() {
            self.items.push(Item::Block(block));
        }
        self
    }

    /// Adds a nested block that `fill` builds.
    pub(super) fn nest(&mut self, name: &str, fill: impl FnOnce(&mut Self)) -> &mut Self {
        let mut block = Self::new(name);
        fill(&mut block);
        self.push(block)
    }

    /// Returns the text of the block at the top level of a file.
    pub(super) fn render(&self) -> String {
        let mut text = String::new();
        self.write("", &mut text);
        text
    }

    fn write(&self, outer: &str, out: &mut String) {
        out.extend([outer, &self.header, " {\n"]);
        let indent = format!("{outer}  ");
        let indent = indent.as_str();
        let mut run: Vec<(&str, String)> = Vec::new();
        let mut previous: Option<&Item> = None;
        for item in &self.items {
            let is_apart = match (previous, item) {
                (None | Some(Item::Comment(_)), _) => false,
                (Some(Item::Block(_)), _) | (_, Item::Block(_) | Item::Comment(_)) => true,
                _ => false,
            };
            previous = Some(item);
            let inline = item.inline();
            if is_apart || inline.is_none() {
                write_aligned(&std::mem::take(&mut run), indent, out);
            }
            out.extend(is_apart.then_some('\n'));
            match (inline, item) {
                (Some(line), _) => run.push(line),
                (None, Item::Comment(text)) => out.push_str(&comment(indent, text)),
                (None, Item::List(name, values)) => {
                    out.extend([indent, name, " = [\n"]);
                    for Value(value) in values {
                        out.extend([indent, "  ", value, ",\n"]);
                    }
                    out.extend([indent, "]\n"]);
                }
                (None, Item::Block(block)) => block.write(indent, out),
                (None, Item::Attribute(..)) => {}
            }
        }
        write_aligned(&run, indent, out);
        out.extend([outer, "}\n"]);
    }
}

impl Item {
    /// Returns the name and the value of an attribute that takes one line.
    fn inline(&self) -> Option<(&str, String)> {
        match self {
            Self::Attribute(name, Value(value)) => Some((name.as_str(), value.clone())),
            Self::List(name, values) => {
                let values: Vec<&str> = values.iter().map(|value| value.0.as_str()).collect();
                let text = format!("[{}]", values.join(", "));
                (text.len() <= MAX_INLINE_LIST).then_some((name.as_str(), text))
            }
            Self::Comment(_) | Self::Block(_) => None,
        }
    }
}

fn write_aligned(run: &[(&str, String)], indent: &str, out: &mut String) {
    let width = run.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    for (name, value) in run {
        out.extend([indent, name, &" ".repeat(width - name.chars().count()), " = ", value, "\n"]);
    }
}

/// Returns `text` as one comment line.
pub(super) fn comment(indent: &str, text: &str) -> String {
    let line = format!("{indent}{}", Comment(&text.replace(char::is_control, " ")));
    format!("{}\n", line.trim_end())
}
