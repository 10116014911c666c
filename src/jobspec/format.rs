//! Canonical HCL formatting: indents by bracket depth, normalizes spacing, and aligns the `=` signs
//! and comments of adjacent lines. Only spaces change.
//!
//! The rules match `hclwrite.Format`, which editors run on save, so each leaves the other's output
//! unchanged.
//!
//! Pure: no I/O, clock or randomness.

use super::syntax::Input;
use super::syntax::token::{Kind, Token};

/// A token or comment, with the number of spaces before it.
#[derive(Debug, Clone, Copy)]
struct Piece<'a> {
    /// `None` for a comment.
    kind: Option<Kind>,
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
pub(crate) fn format(input: Input<'_>, tokens: &[Token]) -> String {
    let mut lines = lines(input, tokens);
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

fn lines<'a>(input: Input<'a>, tokens: &[Token]) -> Vec<Line<'a>> {
    let (mut lines, mut line, mut at) = (Vec::new(), Line::default(), 0);
    let place = |offset: u32| offset.saturating_sub(input.base) as usize;
    for token in tokens {
        let (start, end) = (place(token.span.start), place(token.span.end));
        let gap = input.text.get(at..start).unwrap_or_default();
        at = end;
        if token.kind == Kind::CloseHeredoc {
            // Keep the indentation of a heredoc's closing marker.
            line.lead.push(Piece { kind: None, text: gap, spaces: 0 });
        } else {
            line.lead.extend(comments(gap));
        }
        let text = input.text.get(start..end).unwrap_or_default();
        match token.kind {
            Kind::Newline => lines.push(Line { end: text, ..std::mem::take(&mut line) }),
            Kind::End => {}
            kind => line.lead.push(Piece { kind: Some(kind), text, spaces: 0 }),
        }
    }
    lines.push(line);
    lines.iter_mut().for_each(split);
    lines
}

/// Returns the comments in the gap between two tokens.
fn comments(gap: &str) -> impl Iterator<Item = Piece<'_>> {
    let mut rest = gap;
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches([' ', '\t']);
        let length = if rest.starts_with("/*") {
            rest.find("*/").map_or(rest.len(), |end| end + 2)
        } else {
            rest.len()
        };
        let (text, after) = rest.split_at(length);
        rest = after;
        (!text.is_empty()).then_some(Piece { kind: None, text, spaces: 0 })
    })
}

/// Splits a line into its cells.
fn split(line: &mut Line<'_>) {
    let is_last = |piece: &mut Piece<'_>| {
        piece.kind.is_none() && ["#", "//"].iter().any(|sign| piece.text.starts_with(sign))
    };
    if line.lead.len() > 1 {
        line.comment = line.lead.pop_if(is_last);
    }
    let is_equal = |piece: &Piece<'_>| piece.kind == Some(Kind::Sign("="));
    if let Some(at) = line.lead.iter().position(is_equal).filter(|at| *at > 0)
        && line.lead.iter().skip(at).map(depth).sum::<isize>() == 0
    {
        line.assign = line.lead.split_off(at);
    }
}

/// Returns the change in bracket depth caused by a token.
fn depth(piece: &Piece<'_>) -> isize {
    match piece.kind {
        Some(Kind::Sign("{" | "[" | "(") | Kind::OpenValue | Kind::OpenControl) => 1,
        Some(Kind::Sign("}" | "]" | ")") | Kind::CloseTemplate) => -1,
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
    use Kind::{
        CloseHeredoc, CloseQuote, CloseTemplate, HeredocText, Identifier, Number, OpenHeredoc,
        OpenQuote, QuotedText, Sign,
    };
    let before = before.and_then(|before| before.kind);
    match (subject.kind, after.kind) {
        (Some(Identifier), Some(Sign("("))) => false,
        (Some(Sign(".")), _) | (_, Some(Sign("." | "," | "..."))) => false,
        (Some(Sign(",")), _) => true,
        (Some(QuotedText | HeredocText | OpenQuote | OpenHeredoc | CloseTemplate), _) => false,
        (_, Some(QuotedText | HeredocText | CloseQuote | CloseHeredoc)) => false,
        (Some(Identifier), _) if subject.text == "in" && before == Some(Identifier) => true,
        (Some(Identifier | Number), Some(Sign("["))) => false,
        (_, Some(Sign("["))) if depth(&subject) < 0 => false,
        // A unary minus is attached to its operand; a binary minus is not.
        (Some(Sign("-")), _) => {
            matches!(before, Some(Identifier | Number | CloseQuote | Sign(")" | "]" | "}")))
        }
        (Some(Sign("!")), _) => false,
        (Some(Sign("{")), Some(Sign("}"))) => false,
        (Some(Sign("{")), _) | (_, Some(Sign("}"))) => true,
        _ => depth(&subject) <= 0 && depth(&after) >= 0,
    }
}
