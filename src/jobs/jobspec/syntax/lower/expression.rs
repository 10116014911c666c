//! Lowers expressions other than templates and traversals.
//!
//! Pure: no I/O, clock or randomness.

use std::rc::Rc;

use hcl::edit::expr::{self, BinaryOperator, Expression as Parsed, UnaryOperator};

use super::{Lowerer, build, range};
use crate::source::Span;
use crate::syntax::ast::{Expression, For, Name, Node, ObjectKey, Operator};
use crate::syntax::{ParseResult, errors};
use crate::value::{Number, Value};

impl Lowerer<'_> {
    /// Lowers a whole input, without the parentheses that the pre-pass put around it.
    pub(in crate::syntax) fn root_expression(&self, parsed: &Parsed) -> ParseResult<Expression> {
        self.expression(parsed.as_parenthesis().map_or(parsed, expr::Parenthesis::inner))
    }

    pub(super) fn expression(&self, parsed: &Parsed) -> ParseResult<Expression> {
        let span = self.span(parsed);
        let node = match parsed {
            Parsed::Traversal(traversal) => return self.traversal(traversal),
            Parsed::Null(_) => Ok(Node::Literal(Value::NULL)),
            Parsed::Bool(flag) => Ok(Node::Literal(Value::Bool(*flag.value()))),
            Parsed::Number(_) => self.number(parsed),
            Parsed::String(_) => self.plain_string(span).map(|s| Node::Literal(Value::string(s))),
            Parsed::StringTemplate(template) => self.quoted_template(template),
            Parsed::HeredocTemplate(heredoc) => self.heredoc(&heredoc.template, span),
            Parsed::Variable(_) => {
                let root = self.name(parsed);
                Ok(Node::Traversal { text: Rc::clone(&root.text), root, steps: Vec::new() })
            }
            Parsed::Array(items) => self.list(items.iter()).map(Node::Tuple),
            Parsed::Object(_) => self.object([parsed]),
            Parsed::FuncCall(call) => self.call(call, span),
            Parsed::Parenthesis(inner) => self.boxed(inner.inner()).map(Node::Parenthesis),
            Parsed::UnaryOp(operation) => self.unary(operation),
            Parsed::BinaryOp(operation) => self.binary(operation),
            Parsed::Conditional(conditional) => self.conditional(conditional),
            Parsed::ForExpr(parts) => self.for_expr(parts, span),
        };
        build(span, node?)
    }

    fn boxed(&self, parsed: &Parsed) -> ParseResult<Box<Expression>> {
        self.expression(parsed).map(Box::new)
    }

    fn list<'p>(&self, items: impl Iterator<Item = &'p Parsed>) -> ParseResult<Vec<Expression>> {
        items.map(|item| self.expression(item)).collect()
    }

    /// Re-reads a number from the source, because `hcl-rs` would round it to 64 bits.
    fn number(&self, parsed: &Parsed) -> ParseResult<Node> {
        // `hcl-rs` includes a minus sign in the literal; in HCL it is an operator.
        let whole = range(parsed);
        let text = self.rewritten.text().get(whole.clone()).unwrap_or_default();
        let sign_length = text.len() - text.trim_start_matches(['-', ' ']).len();
        let span = self.map(whole.start + sign_length..whole.end);
        let number =
            Number::parse(self.input.slice(span)).ok_or_else(|| errors::NUMBER.at(span))?;
        let literal = Node::Literal(Value::Number(number));
        if sign_length == 0 {
            return Ok(literal);
        }
        Ok(Node::Negate(Box::new(build(span, literal)?), self.map(whole.start..whole.start + 1)))
    }

    fn unary(&self, operation: &expr::UnaryOp) -> ParseResult<Node> {
        let (operand, sign) = (self.boxed(&operation.expr)?, self.span(&operation.operator));
        Ok(match operation.operator.value() {
            UnaryOperator::Neg => Node::Negate(operand, sign),
            UnaryOperator::Not => Node::Not(operand, sign),
        })
    }

    fn binary(&self, operation: &expr::BinaryOp) -> ParseResult<Node> {
        let operator = match operation.operator.value() {
            BinaryOperator::Or => Operator::Or,
            BinaryOperator::And => Operator::And,
            BinaryOperator::Eq => Operator::Equal,
            BinaryOperator::NotEq => Operator::NotEqual,
            BinaryOperator::Greater => Operator::Greater,
            BinaryOperator::GreaterEq => Operator::GreaterOrEqual,
            BinaryOperator::Less => Operator::Less,
            BinaryOperator::LessEq => Operator::LessOrEqual,
            BinaryOperator::Plus => Operator::Add,
            BinaryOperator::Minus => Operator::Subtract,
            BinaryOperator::Mul => Operator::Multiply,
            BinaryOperator::Div => Operator::Divide,
            BinaryOperator::Mod => Operator::Remainder,
        };
        let left = self.boxed(&operation.lhs_expr)?;
        Ok(Node::Binary(left, operator, self.boxed(&operation.rhs_expr)?))
    }

    fn conditional(&self, conditional: &expr::Conditional) -> ParseResult<Node> {
        Ok(Node::Conditional(
            self.boxed(&conditional.cond_expr)?,
            self.boxed(&conditional.true_expr)?,
            self.boxed(&conditional.false_expr)?,
        ))
    }

    fn call(&self, call: &expr::FuncCall, span: Span) -> ParseResult<Node> {
        // The pre-pass wraps everything in braces in a call, whose name is not in the source.
        if self.input.slice(span).starts_with('{') {
            return match call.args.get(0) {
                Some(Parsed::ForExpr(parts)) => self.for_expr(parts, span),
                _ => self.object(call.args.iter()),
            };
        }
        let parts = || call.name.namespace.iter().chain([&call.name.name]);
        let text: Vec<&str> = parts().map(|part| part.as_str()).collect();
        let name_span = span.to(self.span(&call.name.name));
        Ok(Node::Call {
            name: Name { text: text.join("::").into(), span: name_span },
            arguments: self.list(call.args.iter())?,
            expand: call.args.expand_final(),
            open: self.bracket_after(range(&call.name.name).end, '('),
            close: Span { start: span.end.saturating_sub(1), ..span },
        })
    }

    /// Joins the single-item objects into which the pre-pass split an object.
    fn object<'p>(&self, pieces: impl IntoIterator<Item = &'p Parsed>) -> ParseResult<Node> {
        let items = pieces.into_iter().filter_map(Parsed::as_object).flatten();
        let items =
            items.map(|(key, value)| Ok((self.object_key(key)?, self.expression(value.expr())?)));
        Ok(Node::Object(items.collect::<ParseResult<_>>()?))
    }

    fn object_key(&self, key: &expr::ObjectKey) -> ParseResult<ObjectKey> {
        match key {
            expr::ObjectKey::Ident(_)
            | expr::ObjectKey::Expression(Parsed::Null(_) | Parsed::Bool(_)) => {
                Ok(ObjectKey::Name(self.name(key)))
            }
            expr::ObjectKey::Expression(parsed) => Ok(match self.expression(parsed)? {
                Expression { node: Node::Traversal { .. }, span, .. } => ObjectKey::Ambiguous(span),
                other => ObjectKey::Expression(other),
            }),
        }
    }

    fn for_expr(&self, parts: &expr::ForExpr, span: Span) -> ParseResult<Node> {
        Ok(Node::For(Box::new(For {
            key: parts.intro.key_var.as_ref().map(|name| self.name(name)),
            value: self.name(&parts.intro.value_var),
            collection: self.after_keyword(&parts.intro.collection_expr)?,
            result_key: parts.key_expr.as_ref().map(|key| self.expression(key)).transpose()?,
            result: self.expression(&parts.value_expr)?,
            condition: parts.cond.as_ref().map(|c| self.after_keyword(&c.expr)).transpose()?,
            group: parts.grouping,
            open: Span { end: span.start + 1, ..span },
        })))
    }

    /// Lowers the expression after `in` or `if`. `hcl-rs` would read `input` as `in put`.
    pub(super) fn after_keyword(&self, parsed: &Parsed) -> ParseResult<Expression> {
        let (before, after) =
            self.rewritten.text().split_at_checked(range(parsed).start).unwrap_or_default();
        let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
        if before.ends_with(is_word) && after.starts_with(is_word) {
            return Err(errors::KEYWORD_SPACE.at(self.span(parsed)));
        }
        self.expression(parsed)
    }
}
