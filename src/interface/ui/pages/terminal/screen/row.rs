//! Encodes a row as `[wraps to the next row, [run, …]]`.
//!
//! A run is `[text, flags, foreground, background]`. A colour is `null`, an index below 256, or
//! `0x1rrggbb`. A character outside ASCII is a run of its own, because its font may have another width.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use avt::{Cell, Color, Pen, Row};

/// Flags above those of the style, for a run that is one character of one or two cells.
const NARROW: u8 = 1 << 6;
const WIDE: u8 = 1 << 7;
/// The second supplementary private use area, in which each code point stands for a cluster.
const FIRST_CLUSTER: u32 = 0x10_0000;
const MAX_CLUSTERS: usize = 4_096;
const MAX_CLUSTER_BYTES: usize = 16;

type Run = (String, u8, Option<u32>, Option<u32>);

/// Characters with combining marks. A cell holds one `char`, so it holds an index into this table.
#[derive(Debug, Default)]
pub(super) struct Clusters {
    texts: Vec<String>,
    by_text: BTreeMap<String, char>,
}

impl Clusters {
    pub(super) fn is_reserved(c: char) -> bool {
        u32::from(c) >= FIRST_CLUSTER
    }

    /// Returns the stand-in for `base` followed by `mark`, or `None` if a limit is reached.
    pub(super) fn join(&mut self, base: char, mark: char) -> Option<char> {
        let mut text = String::new();
        self.expand(base, &mut text);
        text.push(mark);
        if let Some(known) = self.by_text.get(&text) {
            return Some(*known);
        }
        if text.len() > MAX_CLUSTER_BYTES || self.texts.len() >= MAX_CLUSTERS {
            return None;
        }
        let stand_in = char::from_u32(FIRST_CLUSTER + u32::try_from(self.texts.len()).ok()?)?;
        self.by_text.insert(text.clone(), stand_in);
        self.texts.push(text);
        Some(stand_in)
    }

    fn expand(&self, c: char, text: &mut String) {
        let index = u32::from(c).checked_sub(FIRST_CLUSTER);
        match index.and_then(|index| self.texts.get(usize::try_from(index).ok()?)) {
            Some(cluster) => text.push_str(cluster),
            None => text.push(c),
        }
    }
}

pub(super) fn encode(row: &Row, clusters: &Clusters) -> String {
    let (mut cells, blank) = (row.cells(), Cell::default());
    // The spaces at the end of a wrapped row are part of its text.
    if !row.wraps_to_next() {
        cells = &cells[..cells.iter().rposition(|cell| *cell != blank).map_or(0, |last| last + 1)];
    }
    let is_same_run = |a: &Cell, b: &Cell| {
        a.pen() == b.pen() && a.char().is_ascii() && b.char().is_ascii() && a.width() == b.width()
    };
    let runs = cells.chunk_by(is_same_run).filter(|run| run[0].width() > 0).map(|run| {
        let (first, mut text) = (&run[0], String::new());
        for cell in run {
            clusters.expand(cell.char(), &mut text);
        }
        let width = match first.width() {
            _ if first.char().is_ascii() => 0,
            1 => NARROW,
            _ => WIDE,
        };
        let pen = first.pen();
        (text, style(*pen) | width, pen.foreground().map(color), pen.background().map(color))
    });
    serde_json::to_string(&(row.wraps_to_next(), runs.collect::<Vec<Run>>())).unwrap_or_default()
}

/// Returns the flags of a style. The script has them in the same order.
fn style(pen: Pen) -> u8 {
    let flags = [
        pen.is_bold(),
        pen.is_faint(),
        pen.is_italic(),
        pen.is_underline(),
        pen.is_strikethrough(),
        pen.is_inverse(),
    ];
    flags.iter().rev().fold(0, |bits, flag| (bits << 1) | u8::from(*flag))
}

fn color(color: Color) -> u32 {
    match color {
        Color::Indexed(index) => index.into(),
        Color::RGB(rgb) => u32::from_be_bytes([1, rgb.r, rgb.g, rgb.b]),
    }
}
