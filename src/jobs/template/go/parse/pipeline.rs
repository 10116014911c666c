//! Parses the inside of an action: declarations, commands and operands.
//! Pure: no I/O, clock or randomness.

use super::super::error::{Span, TemplateError};
use super::super::exec::is_function;
use super::literal::{Number, unquote};
use super::token::{Kind, Token};
use super::tree::{Command, Operand, Pipeline, Term};
use super::{MAX_VARIABLES, Parser};

impl Parser<'_> {
    /// Parses a pipeline and consumes the token that ends it.
    pub(super) fn pipeline(&mut self, context: &str, end: Kind) -> Result<Pipeline, TemplateError> {
        let (variables, assigns) = self.declarations(context)?;
        let mut commands: Vec<Command> = Vec::new();
        loop {
            let token = self.skip_space();
            if token.kind == end {
                self.at += 1;
                if commands.is_empty() {
                    return Err(self.error(token.span, format!("missing value for {context}")));
                }
                return Ok(Pipeline { variables, assigns, commands });
            }
            let command = self.command(context)?;
            let is_literal = matches!(
                command.first.term,
                Term::Nil | Term::Dot | Term::Bool(_) | Term::Number(_) | Term::Text(_)
            );
            if is_literal && !commands.is_empty() {
                let message =
                    format!("non executable command in pipeline stage {}", commands.len() + 1);
                return Err(self.error(command.span, message));
            }
            commands.push(command);
        }
    }

    /// Parses `$x :=`, `$x =` or, in a range, `$i, $x :=`.
    fn declarations(&mut self, context: &str) -> Result<(Vec<String>, bool), TemplateError> {
        let mut variables = Vec::new();
        loop {
            let token = self.skip_space();
            let before = self.at;
            if token.kind != Kind::Variable {
                if variables.is_empty() {
                    return Ok((variables, false));
                }
                return Err(self.error(token.span, "range can only initialize variables"));
            }
            self.at += 1;
            let next = self.skip_space();
            match next.kind {
                Kind::Assign | Kind::Declare => {
                    self.at += 1;
                    self.declare(token, &mut variables)?;
                    return Ok((variables, next.kind == Kind::Assign));
                }
                Kind::Other if self.text(next) == "," => {
                    self.at += 1;
                    self.declare(token, &mut variables)?;
                    if context != "range" || variables.len() > 1 {
                        let message = format!("too many declarations in {context}");
                        return Err(self.error(next.span, message));
                    }
                }
                _ if variables.is_empty() => {
                    self.at = before;
                    return Ok((variables, false));
                }
                _ => return Err(self.unexpected(next, context)),
            }
        }
    }

    fn declare(&mut self, token: Token, variables: &mut Vec<String>) -> Result<(), TemplateError> {
        if self.variables.len() == MAX_VARIABLES {
            return Err(self.error(token.span, "too many variables"));
        }
        let name = self.text(token).to_owned();
        variables.push(name.clone());
        self.variables.push(name);
        Ok(())
    }

    fn command(&mut self, context: &str) -> Result<Command, TemplateError> {
        let token = self.peek();
        let mut operands = Vec::new();
        loop {
            self.skip_space();
            if let Some(operand) = self.operand()? {
                operands.push(operand);
            }
            let next = self.peek();
            match next.kind {
                Kind::Space => {}
                Kind::Close | Kind::CloseParenthesis => break,
                Kind::Pipe if !operands.is_empty() => {
                    self.at += 1;
                    break;
                }
                _ if operands.is_empty() => return Err(self.unexpected(next, context)),
                _ => return Err(self.unexpected(next, "operand")),
            }
        }
        let end = operands.last().map_or(token.span.end, |operand| operand.span.end);
        let span = Span { start: token.span.start, end };
        let mut operands = operands.into_iter();
        let first = operands.next().ok_or_else(|| self.unexpected(self.peek(), context))?;
        Ok(Command { span, first, arguments: operands.collect() })
    }

    /// Parses a term with its field chain.
    fn operand(&mut self) -> Result<Option<Operand>, TemplateError> {
        let token = self.peek();
        let Some(mut term) = self.term(token)? else { return Ok(None) };
        let mut span = Span { start: token.span.start, end: self.end_of_last() };
        let mut names = Vec::new();
        while self.peek().kind == Kind::Field {
            let field = self.next();
            names.push(self.text(field)[1..].to_owned());
        }
        if !names.is_empty() {
            term = match term {
                Term::Field(mut first) => {
                    first.append(&mut names);
                    Term::Field(first)
                }
                Term::Variable(name, mut first) => {
                    first.append(&mut names);
                    Term::Variable(name, first)
                }
                Term::Nil | Term::Dot | Term::Bool(_) | Term::Number(_) | Term::Text(_) => {
                    let message = format!("unexpected . after term {:?}", self.text(token));
                    return Err(self.error(token.span, message));
                }
                Term::Function(_) | Term::Pipeline(_) | Term::Chain(..) => {
                    Term::Chain(Box::new(Operand { span, term }), names)
                }
            };
            span.end = self.end_of_last();
        }
        Ok(Some(Operand { span, term }))
    }

    fn end_of_last(&self) -> usize {
        self.tokens.get(self.at.saturating_sub(1)).map_or(0, |token| token.span.end)
    }

    fn term(&mut self, token: Token) -> Result<Option<Term>, TemplateError> {
        let text = self.text(token);
        let error_here = |parser: &Self, cause: String| parser.error(token.span, cause);
        let term = match token.kind {
            Kind::Name if is_function(text, self.library) => Term::Function(text.to_owned()),
            Kind::Name => return Err(error_here(self, format!("function {text:?} not defined"))),
            Kind::Dot => Term::Dot,
            Kind::Nil => Term::Nil,
            Kind::Bool => Term::Bool(text == "true"),
            Kind::Field => Term::Field(vec![text[1..].to_owned()]),
            Kind::Variable if self.variables.iter().any(|known| known == text) => {
                Term::Variable(text.to_owned(), Vec::new())
            }
            Kind::Variable => return Err(error_here(self, format!("undefined variable {text:?}"))),
            Kind::Number => {
                Term::Number(Number::parse(text).map_err(|cause| error_here(self, cause))?)
            }
            Kind::Character => {
                Term::Number(Number::character(text).map_err(|cause| error_here(self, cause))?)
            }
            Kind::Quoted | Kind::Raw => {
                let bytes = unquote(text).map_err(|cause| error_here(self, cause.to_owned()))?;
                Term::Text(bytes.into())
            }
            Kind::OpenParenthesis => {
                self.at += 1;
                let inner = self.deeper(|parser| {
                    parser.pipeline("parenthesized pipeline", Kind::CloseParenthesis)
                })?;
                return Ok(Some(Term::Pipeline(Box::new(inner))));
            }
            _ => return Ok(None),
        };
        self.at += 1;
        Ok(Some(term))
    }
}
