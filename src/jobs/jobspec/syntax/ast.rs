//! Syntax tree shared by HCL's native and JSON syntaxes. Every node has a span.
//! Pure: no I/O, clock or randomness.

use std::rc::Rc;

use crate::source::Span;
use crate::value::Value;

/// An identifier or block label.
#[derive(Debug, Clone)]
pub(crate) struct Name {
    /// Without quotes.
    pub text: Rc<str>,
    /// Includes any quotes.
    pub span: Span,
}

/// Content of a block or a file.
#[derive(Debug, Clone)]
pub(crate) struct Body {
    /// In source order.
    pub attributes: Vec<Attribute>,
    /// In source order.
    pub blocks: Vec<Block>,
    /// Location at which missing items are reported: the opening brace.
    pub missing: Span,
    /// Whether the body came from JSON, where schemaless objects are not wrapped in a list.
    pub from_json: bool,
}

impl Body {
    pub(crate) fn empty(missing: Span) -> Self {
        Self { attributes: Vec::new(), blocks: Vec::new(), missing, from_json: false }
    }
}

/// `name = expression`.
#[derive(Debug, Clone)]
pub(crate) struct Attribute {
    pub name: Name,
    pub value: Expression,
}

/// `type "label" { … }`.
#[derive(Debug, Clone)]
pub(crate) struct Block {
    /// Block type.
    pub kind: Name,
    pub labels: Vec<Name>,
    /// The opening brace.
    pub open: Span,
    pub body: Body,
}

impl Block {
    /// Returns the span of the type and labels, used for errors about the whole block.
    pub(crate) fn definition(&self) -> Span {
        self.labels.last().map_or(self.kind.span, |label| self.kind.span.to(label.span))
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Expression {
    pub node: Node,
    pub span: Span,
    /// Height of the subtree, including this node.
    pub height: u16,
}

/// One step of a traversal: `.name`, `[0]`, `["key"]`.
#[derive(Debug, Clone)]
pub(crate) enum Step {
    /// `.name`
    Attribute(Name),
    /// `[key]` or `.0` with a literal key.
    Index(Value, Span),
}

/// Binary operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operator {
    /// `||`
    Or,
    /// `&&`
    And,
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Remainder,
}

/// Kind and operands of an expression.
#[derive(Debug, Clone)]
pub(crate) enum Node {
    /// A number, a keyword such as `true`, or a string without template sequences.
    Literal(Value),
    /// A string with template sequences.
    Template(Vec<Part>),
    /// A lone `"${expression}"`, which yields the value without converting it to a string.
    Wrapped(Box<Expression>),
    /// `root.name[0]`. The source text is kept because undeclared roots are passed on to the
    /// client.
    Traversal { root: Name, steps: Vec<Step>, text: Rc<str> },
    /// Traversal steps after an expression that is not a bare name.
    Relative { source: Box<Expression>, steps: Vec<Step> },
    /// `collection[key]` with a computed key.
    Index { collection: Box<Expression>, key: Box<Expression>, brackets: Span },
    /// `source[*]…` or `source.*…`. `each` is evaluated once per element, which it refers to as
    /// [`Node::Element`].
    Splat { source: Box<Expression>, each: Box<Expression>, marker: Span },
    /// The current element of the innermost splat.
    Element,
    /// `name(arguments)`. `expand` is set if the last argument is followed by `...`.
    Call { name: Name, arguments: Vec<Expression>, expand: bool, open: Span, close: Span },
    /// `-operand`, with the span of the operator.
    Negate(Box<Expression>, Span),
    /// `!operand`, with the span of the operator.
    Not(Box<Expression>, Span),
    /// `left operator right`
    Binary(Box<Expression>, Operator, Box<Expression>),
    /// `condition ? yes : no`
    Conditional(Box<Expression>, Box<Expression>, Box<Expression>),
    /// `[a, b]`
    Tuple(Vec<Expression>),
    /// `{ a = b }`
    Object(Vec<(ObjectKey, Expression)>),
    /// `[for …]` and `{for …}`
    For(Box<For>),
    /// `(expression)`
    Parenthesis(Box<Expression>),
}

/// Key of an object item.
#[derive(Debug, Clone)]
pub(crate) enum ObjectKey {
    /// A bare identifier.
    Name(Name),
    /// An unparenthesized traversal such as `a.b`, which evaluation rejects.
    Ambiguous(Span),
    Expression(Expression),
}

/// `for key, value in collection : …`
#[derive(Debug, Clone)]
pub(crate) struct For {
    /// Key variable, if two variables are declared.
    pub key: Option<Name>,
    /// Value variable.
    pub value: Name,
    pub collection: Expression,
    /// Expression before `=>`. Its presence makes the result an object.
    pub result_key: Option<Expression>,
    /// The result for one element.
    pub result: Expression,
    /// The `if` clause.
    pub condition: Option<Expression>,
    /// Whether `...` groups the results with equal keys into lists.
    pub group: bool,
    /// The opening bracket or brace.
    pub open: Span,
}

/// A part of a template.
#[derive(Debug, Clone)]
pub(crate) enum Part {
    /// Literal text.
    Text(Rc<str>, Span),
    /// `${expression}`. The source text between the braces is kept for names passed on to the
    /// client.
    Value(Expression, Rc<str>),
    /// `%{ if }`
    If { condition: Expression, yes: Vec<Part>, no: Vec<Part> },
    /// `%{ for }`
    For { key: Option<Name>, value: Name, collection: Expression, body: Vec<Part> },
}

impl Node {
    /// Returns the height of the tallest operand, or 0 for a leaf.
    pub(super) fn child_height(&self) -> u16 {
        fn parts(list: &[Part]) -> u16 {
            list.iter()
                .map(|part| match part {
                    Part::Text(..) => 0,
                    Part::Value(value, _) => value.height,
                    Part::If { condition, yes, no } => {
                        1 + condition.height.max(parts(yes)).max(parts(no))
                    }
                    Part::For { collection, body, .. } => 1 + collection.height.max(parts(body)),
                })
                .max()
                .unwrap_or(0)
        }
        let tallest = |list: &[&Expression]| list.iter().map(|e| e.height).max().unwrap_or(0);
        match self {
            Self::Literal(_) | Self::Traversal { .. } | Self::Element => 0,
            Self::Template(list) => parts(list),
            Self::Wrapped(inner) | Self::Parenthesis(inner) => inner.height,
            Self::Negate(inner, _) | Self::Not(inner, _) => inner.height,
            Self::Relative { source, .. } => source.height,
            Self::Index { collection, key, .. } => tallest(&[collection, key]),
            Self::Splat { source, each, .. } => tallest(&[source, each]),
            Self::Call { arguments, .. } | Self::Tuple(arguments) => {
                arguments.iter().map(|e| e.height).max().unwrap_or(0)
            }
            Self::Binary(left, _, right) => tallest(&[left, right]),
            Self::Conditional(condition, yes, no) => tallest(&[condition, yes, no]),
            Self::Object(items) => items
                .iter()
                .map(|(key, value)| match key {
                    ObjectKey::Expression(key) => key.height.max(value.height),
                    ObjectKey::Name(_) | ObjectKey::Ambiguous(_) => value.height,
                })
                .max()
                .unwrap_or(0),
            Self::For(parts) => {
                let mut all = vec![&parts.collection, &parts.result];
                all.extend(&parts.result_key);
                all.extend(&parts.condition);
                tallest(&all)
            }
        }
    }
}

impl Expression {
    /// Returns the span of the leading token, where errors about the whole value are reported.
    pub(crate) fn start(&self) -> Span {
        match &self.node {
            Node::Template(parts) => parts.first().map_or(self.span, Part::start),
            Node::Literal(Value::String(text)) if text.is_empty() => {
                Span { start: self.span.end, ..self.span }
            }
            Node::Literal(Value::String(_)) => self.inside_quotes(),
            Node::Wrapped(inner) => inner.start(),
            Node::Relative { source, .. } => source.start(),
            Node::Index { collection, .. } => collection.start(),
            Node::Splat { source, .. } => source.start(),
            Node::Call { name, open, .. } => name.span.to(*open),
            Node::Negate(_, sign) | Node::Not(_, sign) => *sign,
            Node::Binary(left, _, _) => left.start(),
            Node::Conditional(condition, _, _) => condition.start(),
            Node::Tuple(_) | Node::Object(_) => Span { end: self.span.start + 1, ..self.span },
            Node::For(parts) => parts.open,
            Node::Literal(_) | Node::Traversal { .. } | Node::Element | Node::Parenthesis(_) => {
                self.span
            }
        }
    }

    /// Returns the span of a string without its quotes.
    pub(crate) fn inside_quotes(&self) -> Span {
        if self.span.end >= self.span.start + 2 {
            Span { start: self.span.start + 1, end: self.span.end - 1, ..self.span }
        } else {
            self.span
        }
    }
}

impl Part {
    fn start(&self) -> Span {
        match self {
            Self::Text(_, span) => *span,
            Self::Value(expression, _) => expression.start(),
            Self::If { condition, .. } => condition.start(),
            Self::For { collection, .. } => collection.start(),
        }
    }
}
