//! ◆ A job file as people like to read it: indented by its brackets, with one space between words, and `=` and comments of
//! neighbouring lines below each other. Only spaces change, so what it means cannot.
//!
//! The rules are those of HCL's own library, which editors call when a file is saved (`hclwrite.Format`): what either has written the
//! other leaves alone.

use super::syntax::Input;
use super::syntax::token::{Kind, Token};

/// A word, or a comment, and the spaces before it.
#[derive(Debug, Clone, Copy)]
struct Piece<'a> {
    /// None of a comment.
    kind: Option<Kind>,
    text: &'a str,
    spaces: usize,
}

/// A line; a text of several lines is in one.
#[derive(Debug, Default)]
struct Line<'a> {
    /// The name of a setting, or all of a line that sets nothing.
    lead: Vec<Piece<'a>>,
    /// From the `=` on, when the value ends on this line.
    assign: Vec<Piece<'a>>,
    /// What is said of it at its end.
    comment: Option<Piece<'a>>,
    /// How it ends: the last one may not.
    end: &'a str,
}

/// The text with other spaces.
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

/// What is aligned with that of the lines above and below.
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

    /// How many columns stand before it.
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
        let most = neighbours.iter().map(|line| line.columns(cell)).max().unwrap_or(0);
        for line in neighbours {
            let spaces = most - line.columns(cell) + 1;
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
            // How far it stands from the margin is a part of the text.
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

/// The comments between two words.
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

/// Parts a line into its cells.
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

/// How much deeper the text is behind a word.
fn depth(piece: &Piece<'_>) -> isize {
    match piece.kind {
        Some(Kind::Sign("{" | "[" | "(") | Kind::OpenValue | Kind::OpenControl) => 1,
        Some(Kind::Sign("}" | "]" | ")") | Kind::CloseTemplate) => -1,
        _ => 0,
    }
}

/// However many brackets a line opens, the next ones stand one step further in, until as many are closed.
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
            after.spaces = usize::from(is_apart(before, *subject, *after));
            before = Some(*subject);
        }
    }
}

/// Whether a space stands between two words.
fn is_apart(before: Option<Piece<'_>>, subject: Piece<'_>, after: Piece<'_>) -> bool {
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
        // Of a number it is a part; between two it is an operator.
        (Some(Sign("-")), _) => {
            matches!(before, Some(Identifier | Number | CloseQuote | Sign(")" | "]" | "}")))
        }
        (Some(Sign("!")), _) => false,
        (Some(Sign("{")), Some(Sign("}"))) => false,
        (Some(Sign("{")), _) | (_, Some(Sign("}"))) => true,
        _ => depth(&subject) <= 0 && depth(&after) >= 0,
    }
}
