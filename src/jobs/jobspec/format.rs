//! Canonical HCL formatting: indents by bracket depth, normalizes spacing, and aligns the `=` signs
//! and comments of adjacent lines. Only spaces change.
//!
//! The rules match `hclwrite.Format`, which editors run on save, so each leaves the other's output
//! unchanged.
//!
//! Pure: no I/O, clock or randomness.

use super::syntax::Input;
use super::syntax::lexeme::{Kind, Lexeme};

/// A lexeme, with the number of spaces before it.
#[derive(Debug, Clone, Copy)]
struct Piece<'a> {
    kind: Kind,
    text: &'a str,
    spaces: usize,
}

/// A logical line. A heredoc belongs to the line that opens it.
#[derive(Debug, Default)]
struct Line<'a> {
    /// The attribute name, or the whole line if it is not an assignment.
    lead: Vec<Piece<'a>>,
    /// The `=` and the value, if the value ends on this line.
    assign: Vec<Piece<'a>>,
    /// Trailing comment.
    comment: Option<Piece<'a>>,
    /// Line terminator; may be empty on the last line.
    end: &'a str,
}

/// Returns the formatted text.
pub(crate) fn format(input: Input<'_>, lexemes: &[Lexeme]) -> String {
    let mut lines = lines(input, lexemes);
    indent(&mut lines);
    for line in &mut lines {
        space(&mut line.lead);
        space(&mut line.assign);
    }
    align(&mut lines, Cell::Assign);
    align(&mut lines, Cell::Comment);
    let mut text = String::with_capacity(input.text.len() + input.text.len() / 8);
    for line in &lines {
        for piece in line.lead.iter().chain(&line.assign).chain(&line.comment) {
            text.extend(std::iter::repeat_n(' ', piece.spaces));
            text.push_str(piece.text);
        }
        text.push_str(line.end);
    }
    text
}

/// Column that is aligned across adjacent lines.
#[derive(Debug, Clone, Copy)]
enum Cell {
    Assign,
    Comment,
}

impl<'a> Line<'a> {
    fn first(&mut self, cell: Cell) -> Option<&mut Piece<'a>> {
        match cell {
            Cell::Assign => self.assign.first_mut(),
            Cell::Comment => self.comment.as_mut(),
        }
    }

    fn has(&self, cell: Cell) -> bool {
        match cell {
            Cell::Assign => !self.assign.is_empty(),
            Cell::Comment => self.comment.is_some(),
        }
    }

    /// Returns the width of everything before `cell`.
    fn columns(&self, cell: Cell) -> usize {
        let before = match cell {
            Cell::Assign => &[],
            Cell::Comment => self.assign.as_slice(),
        };
        let pieces = self.lead.iter().chain(before);
        pieces.map(|piece| piece.spaces + piece.text.chars().count()).sum()
    }
}

fn align(lines: &mut [Line<'_>], cell: Cell) {
    for neighbours in lines.chunk_by_mut(|one, next| one.has(cell) && next.has(cell)) {
        let widest = neighbours.iter().map(|line| line.columns(cell)).max().unwrap_or(0);
        for line in neighbours {
            let spaces = widest - line.columns(cell) + 1;
            if let Some(first) = line.first(cell) {
                first.spaces = spaces;
            }
        }
    }
}

fn lines<'a>(input: Input<'a>, lexemes: &[Lexeme]) -> Vec<Line<'a>> {
    let (mut lines, mut line) = (Vec::new(), Line::default());
    for lexeme in lexemes {
        let text = input.slice(lexeme.span);
        match lexeme.kind {
            Kind::Newline => lines.push(Line { end: text, ..std::mem::take(&mut line) }),
            kind => line.lead.push(Piece { kind, text, spaces: 0 }),
        }
    }
    lines.push(line);
    lines.iter_mut().for_each(split);
    lines
}

/// Splits a line into its cells.
fn split(line: &mut Line<'_>) {
    let is_line_comment =
        |piece: &mut Piece<'_>| piece.kind == Kind::Comment && !piece.text.starts_with("/*");
    if line.lead.len() > 1 {
        line.comment = line.lead.pop_if(is_line_comment);
    }
    let is_equal = |piece: &Piece<'_>| piece.kind == Kind::Sign("=");
    if let Some(at) = line.lead.iter().position(is_equal).filter(|at| *at > 0)
        && line.lead.iter().skip(at).map(depth).sum::<isize>() == 0
    {
        line.assign = line.lead.split_off(at);
    }
}

/// Returns the change in bracket depth caused by a lexeme.
fn depth(piece: &Piece<'_>) -> isize {
    match piece.kind {
        Kind::Sign("{" | "[" | "(") | Kind::OpenSequence => 1,
        Kind::Sign("}" | "]" | ")") | Kind::CloseSequence => -1,
        _ => 0,
    }
}

/// Indents one level for each line with unclosed brackets, regardless of how many it opens.
fn indent(lines: &mut [Line<'_>]) {
    let mut open: Vec<isize> = Vec::new();
    for line in lines {
        let change: isize = line.lead.iter().chain(&line.assign).map(depth).sum();
        let before = open.len();
        let mut closed = (-change).max(0);
        while closed > 0
            && let Some(last) = open.last_mut()
        {
            let some = closed.min(*last);
            (*last, closed) = (*last - some, closed - some);
            if *last == 0 {
                open.pop();
            }
        }
        if let Some(first) = line.lead.first_mut() {
            first.spaces = 2 * before.min(open.len());
        }
        if change > 0 {
            open.push(change);
        }
    }
}

fn space(pieces: &mut [Piece<'_>]) {
    let mut before = None;
    for at in 1..pieces.len() {
        if let [subject, after, ..] = &mut pieces[at - 1..] {
            after.spaces = usize::from(needs_space(before, *subject, *after));
            before = Some(*subject);
        }
    }
}

/// Returns whether a space separates `subject` from `after`.
fn needs_space(before: Option<Piece<'_>>, subject: Piece<'_>, after: Piece<'_>) -> bool {
    use Kind::{CloseSequence, CloseString, Number, OpenString, Sign, Text, Word};
    let before = before.map(|before| before.kind);
    match (subject.kind, after.kind) {
        (Word, Sign("(")) => false,
        (Sign("."), _) | (_, Sign("." | "," | "...")) => false,
        (Sign(","), _) => true,
        (Text | OpenString | CloseSequence, _) | (_, Text | CloseString) => false,
        (Word, _) if subject.text == "in" && before == Some(Word) => true,
        (Word | Number, Sign("[")) => false,
        (_, Sign("[")) if depth(&subject) < 0 => false,
        // A unary minus is attached to its operand; a binary minus is not.
        (Sign("-"), _) => {
            matches!(before, Some(Word | Number | CloseString | Sign(")" | "]" | "}")))
        }
        (Sign("!"), _) => false,
        (Sign("{"), Sign("}")) => false,
        (Sign("{"), _) | (_, Sign("}")) => true,
        _ => depth(&subject) <= 0 && depth(&after) >= 0,
    }
}
