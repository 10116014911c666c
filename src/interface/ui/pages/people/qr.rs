//! Draws a QR code as SVG, dark on white in both themes.
//!
//! Pure: no I/O, clock or randomness.

use maud::{Markup, html};
use qrcode::{Color, QrCode};

/// Width of the margin that scanners need, in modules.
const QUIET_ZONE: usize = 4;

/// Returns nothing if the text is too long for a QR code.
pub(super) fn svg(text: &str, label: &str) -> Markup {
    let Ok(code) = QrCode::new(text) else { return Markup::default() };
    let (width, size) = (code.width(), code.width() + 2 * QUIET_ZONE);
    let dark =
        code.into_colors().into_iter().enumerate().filter(|(_, color)| *color == Color::Dark);
    let squares: Vec<String> = dark
        .map(|(at, _)| format!("M{} {}h1v1h-1z", at % width + QUIET_ZONE, at / width + QUIET_ZONE))
        .collect();
    html! {
        svg role="img" aria-label=(label) width="212" height="212" viewBox=(format!("0 0 {size} {size}"))
            shape-rendering="crispEdges" {
            rect width=(size) height=(size) fill="#fff" {}
            path d=(squares.concat()) fill="#000" {}
        }
    }
}
