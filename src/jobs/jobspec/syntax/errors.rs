//! Texts of syntax errors, and their translation from the messages of `hcl-rs`.
//!
//! A mistake that Nomad also reports keeps Nomad's wording.
//!
//! Pure: no I/O, clock or randomness.

use hcl::edit::parser;

use super::Input;
use super::lexeme::Kind;
use super::prepass::Prepared;
use crate::error::RawDiagnostic;
use crate::source::Span;

/// Summary and detail of an error.
#[derive(Debug, Clone, Copy)]
pub(super) struct Message(&'static str, &'static str);

impl Message {
    pub(super) fn at(self, span: Span) -> RawDiagnostic {
        diagnostic(span, self.0, self.1)
    }
}

fn diagnostic(span: Span, summary: impl Into<String>, detail: impl Into<String>) -> RawDiagnostic {
    RawDiagnostic { span: Some(span), summary: summary.into(), detail: detail.into() }
}

pub(super) const TOO_DEEP: Message = Message(
    "Nested too deeply",
    "The maximum nesting depth is 64 levels. An object counts as two.",
);
pub(super) const TOO_LONG: Message =
    Message("Too complex", "A file may have at most 2,000,000 tokens.");
pub(super) const TOO_HIGH: Message =
    Message("Expression too complex", "An expression may have at most 250 levels of operations.");
pub(super) const NESTED_CHAINS: Message = Message(
    "Expression too complex",
    "Too many chains of operators are nested in each other. Move inner parts to local values.",
);
pub(super) const EXPRESSION: Message = Message(
    "Invalid expression",
    "Expected the start of an expression, but found an invalid expression token.",
);
pub(super) const ATTRIBUTE_NAME: Message =
    Message("Invalid attribute name", "An attribute name is required after a dot.");
pub(super) const ITEM_REQUIRED: Message = Message(
    "Argument or block definition required",
    "An argument or block definition is required here.",
);
pub(super) const QUOTED_NAME: Message =
    Message("Invalid argument name", "Argument names must not be quoted.");
pub(super) const MULTI_LINE_STRING: Message = Message(
    "Invalid multi-line string",
    "Quoted strings may not be split over multiple lines. To produce a multi-line string, either \
     use the \\n escape to represent a newline character or use the \"heredoc\" multi-line \
     template syntax.",
);
pub(super) const UNCLOSED_BLOCK: Message = Message(
    "Unclosed configuration block",
    "There is no closing brace for this block before the end of the file. This may be caused by \
     incorrect brace nesting elsewhere in this file.",
);
pub(super) const UNCLOSED_BRACKET: Message = Message(
    "Unclosed bracket",
    "There is no corresponding closing bracket before the end of the file. This may be caused by \
     incorrect bracket nesting elsewhere in this file.",
);
pub(super) const UNCLOSED_COMMENT: Message =
    Message("Unterminated comment", "There is no closing \"*/\" before the end of the file.");
pub(super) const UNCLOSED_STRING: Message =
    Message("Unterminated template string", "No closing marker was found for the string.");
pub(super) const UNCLOSED_DIRECTIVE: Message = Message(
    "Unexpected end of template",
    "An if or for directive in this string is missing its endif or endfor directive.",
);
pub(super) const NUMBER: Message =
    Message("Invalid number literal", "The number has too many digits or too large an exponent.");
pub(super) const LEGACY_INDEX: Message =
    Message("Invalid legacy index syntax", "An index after a dot must be a whole number.");
pub(super) const NESTED_SPLAT: Message =
    Message("Nested splat expression not allowed", "Nested splat expression is not allowed here.");
pub(super) const KEYWORD_SPACE: Message =
    Message("Invalid 'for' expression", "A space is required after the 'in' and 'if' keywords.");

/// Replacements for the messages of `hcl-rs`, by prefix. The first match wins.
const TRANSLATIONS: &[(&str, Message)] = &[
    ("invalid nesting depth", TOO_DEEP),
    (
        "invalid binary operation",
        Message("Expression too complex", "An expression may chain at most 128 binary operators."),
    ),
    ("invalid expression", EXPRESSION),
    ("invalid traversal operator", ATTRIBUTE_NAME),
    (
        "invalid structure",
        Message(
            "Argument or block definition required",
            "An argument or block definition is required here. To set an argument, use the equals \
             sign \"=\" to introduce the argument value.",
        ),
    ),
    (
        "invalid attribute",
        Message(
            "Argument definition required",
            "A single-line block definition can contain only a single argument. To define an \
             argument, use an equals sign to assign it a value. To define a nested block, place it \
             on a line of its own within its parent block.",
        ),
    ),
    (
        "invalid block body",
        Message(
            "Invalid block content",
            "Expected a well-formed argument or block on a line of its own, or a closing brace. A \
             single-line block must end immediately after its single argument.",
        ),
    ),
    (
        "invalid object item",
        Message(
            "Missing attribute separator",
            "Expected a newline or comma to mark the beginning of the next attribute.",
        ),
    ),
    (
        "invalid object value assignment",
        Message(
            "Missing attribute value",
            "Expected an attribute value, introduced by an equals sign (\"=\").",
        ),
    ),
    (
        "expected `{`",
        Message(
            "Invalid block definition",
            "A block definition must have block content delimited by \"{\" and \"}\", starting on \
             the same line as the block header. To set an argument, use the equals sign \"=\".",
        ),
    ),
    (
        "expected `]`",
        Message(
            "Missing item separator",
            "Expected a comma to mark the beginning of the next item, or a closing bracket.",
        ),
    ),
    (
        "expected `)` or expression",
        Message(
            "Missing argument separator",
            "A comma is required to separate each function argument from the next.",
        ),
    ),
    (
        "expected `=>`",
        Message("Invalid 'for' expression", "Key expression is required when building an object."),
    ),
    (
        "expected newline or eof",
        Message(
            "Missing newline after definition",
            "An argument or block definition must end with a newline.",
        ),
    ),
];

const INTERPOLATION: Message = Message(
    "Extra characters after interpolation expression",
    "Expected a closing brace to end the interpolation expression, but found extra characters.\n\n\
     This can happen when you include interpolation syntax for another language, such as shell \
     scripting, but forget to escape the interpolation start token. If this is an embedded \
     sequence for another language, escape it by starting with \"$${\" instead of just \"${\".",
);

/// Converts an error of `hcl-rs` into a diagnostic that covers the offending lexeme.
pub(super) fn from_parser(
    error: &parser::Error,
    input: Input<'_>,
    prepared: &Prepared,
) -> RawDiagnostic {
    let message = error.message();
    // This error is located one character past its cause.
    let overshoot = usize::from(message.starts_with("invalid object value assignment"));
    let offset = error.location().offset().saturating_sub(overshoot);
    let offset = prepared.rewritten.source_offset(offset);
    let point = input.span(offset, offset);
    let (before, after) = prepared
        .lexemes
        .split_at(prepared.lexemes.partition_point(|lexeme| lexeme.span.end <= point.start));
    let next = after.iter().find(|lexeme| lexeme.kind != Kind::Comment);
    let span = match (next, prepared.unclosed_block) {
        (Some(lexeme), _) => lexeme.span,
        (None, Some(open)) => return UNCLOSED_BLOCK.at(open),
        (None, None) => point,
    };
    if message.contains("redefined attribute") {
        let name = input.slice(span);
        let detail =
            format!("The argument \"{name}\" was already set. Each argument may be set only once.");
        return diagnostic(span, "Attribute redefined", detail);
    }
    let mut sequences = before
        .iter()
        .rev()
        .filter(|lexeme| matches!(lexeme.kind, Kind::OpenSequence | Kind::CloseSequence));
    if message == "expected `}`"
        && sequences.next().is_some_and(|last| input.slice(last.span).starts_with('$'))
    {
        return INTERPOLATION.at(span);
    }
    match TRANSLATIONS.iter().find(|(prefix, _)| message.starts_with(prefix)) {
        Some((_, translation)) => translation.at(span),
        None => diagnostic(span, "Invalid syntax", format!("Failed to parse: {message}.")),
    }
}

pub(super) fn invalid_character(c: char) -> Message {
    let invalid = |detail| Message("Invalid character", detail);
    let unsupported = |detail| Message("Unsupported operator", detail);
    match c {
        '\'' => invalid("Single quotes are not valid. Use double quotes (\") to enclose strings."),
        '`' => invalid(
            "The \"`\" character is not valid. To create a multi-line string, use the \"heredoc\" \
             syntax, like \"<<EOT\".",
        ),
        ';' => invalid(
            "The \";\" character is not valid. Use newlines to separate arguments and blocks, and \
             commas to separate items in collection values.",
        ),
        '&' => unsupported("Bitwise operators are not supported. Did you mean \"&&\"?"),
        '|' => unsupported("Bitwise operators are not supported. Did you mean \"||\"?"),
        '~' | '^' => unsupported("Bitwise operators are not supported."),
        _ => invalid("This character is not used within the language."),
    }
}

/// Reports a closing bracket that does not match `open`, which is empty if nothing is open.
pub(super) fn mismatched_bracket(input: Input<'_>, open: Span, close: Span) -> RawDiagnostic {
    let (opener, closer) = (input.slice(open), input.slice(close));
    let detail = match input.slice(open.to(close)).matches('\n').count() {
        _ if opener.is_empty() => format!("This \"{closer}\" has no opening bracket."),
        0 => format!("Found \"{closer}\", but the \"{opener}\" on this line is still open."),
        1 => format!("Found \"{closer}\", but the \"{opener}\" on the line above is still open."),
        n => format!("Found \"{closer}\", but the \"{opener}\" {n} lines above is still open."),
    };
    diagnostic(close, "Mismatched bracket", detail)
}

pub(super) fn unexpected_directive(keyword: &str, span: Span) -> RawDiagnostic {
    let detail = "The control directives within this template are unbalanced.";
    diagnostic(span, format!("Unexpected {keyword} directive"), detail)
}

pub(super) fn invalid_directive(keyword: &str, span: Span) -> RawDiagnostic {
    let detail = format!(
        "{keyword:?} is not a valid template control keyword. To include a literal \"%{{\", write \
         \"%%{{\"."
    );
    diagnostic(span, "Invalid template control keyword", detail)
}

pub(super) fn template_in_label(opener: &str, span: Span) -> RawDiagnostic {
    let sign = if opener.starts_with('%') { "%" } else { "$" };
    let detail = format!(
        "Template sequences are not allowed in this string. To include a literal {sign:?}, double \
         it (as \"{sign}{sign}\") to escape it."
    );
    diagnostic(span, "Invalid string literal", detail)
}

/// Reports an invalid escape sequence. `selector` is the character after the backslash.
pub(super) fn invalid_escape(selector: char, span: Span) -> RawDiagnostic {
    let detail = match selector {
        'u' => "The \\u escape sequence must be followed by four hexadecimal digits.".to_owned(),
        'U' => "The \\U escape sequence must be followed by eight hexadecimal digits.".to_owned(),
        _ => format!(
            "The symbol {:?} is not a valid escape sequence selector.",
            selector.to_string()
        ),
    };
    diagnostic(span, "Invalid escape sequence", detail)
}
