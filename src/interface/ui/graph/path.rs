//! SVG path data for a series. Coordinates are small relative integers, which compress well.
//!
//! Pure: no I/O, clock or randomness.

use std::fmt::Write as _;

/// Height of the view box.
const HEIGHT: i32 = 200;
/// Width of one step in the view box. Its point is in the middle.
const STEP_WIDTH: usize = 2;

pub(super) fn width(steps: usize) -> usize {
    steps.max(1) * STEP_WIDTH
}

pub(super) fn view_box(steps: usize) -> String {
    format!("0 0 {} {HEIGHT}", width(steps))
}

/// Returns the vertical coordinate of `value` on an axis from 0 to `top`.
#[expect(clippy::cast_possible_truncation, reason = "the value is clamped to the height")]
pub(super) fn y(value: f64, top: f64) -> i32 {
    HEIGHT - ((value / top).clamp(0.0, 1.0) * f64::from(HEIGHT)).round() as i32
}

/// The outline of a series and the area below it. A missing point interrupts both.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Shape {
    pub(super) line: String,
    pub(super) area: String,
}

impl Shape {
    pub(super) fn new(points: &[Option<f64>], top: f64) -> Self {
        let (mut shape, mut left) = (Self::default(), 0);
        for run in points.split(Option::is_none) {
            let heights: Vec<i32> = run.iter().flatten().map(|value| y(*value, top)).collect();
            if let Some(first) = heights.first() {
                // Half a step at each end gives a single point a width.
                let mut line = format!("M{left} {first}l1 0");
                for pair in heights.windows(2) {
                    _ = write!(line, " {STEP_WIDTH} {}", pair[1] - pair[0]);
                }
                line.push_str(" 1 0");
                _ = write!(shape.area, "{line}V{HEIGHT}H{left}z");
                shape.line.push_str(&line);
            }
            left += (run.len() + 1) * STEP_WIDTH;
        }
        shape
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_splits_the_line_and_the_area() {
        let shape = Shape::new(&[None, Some(1.0), Some(3.0), None, Some(9.0)], 4.0);
        assert_eq!(shape.line, "M2 150l1 0 2 -100 1 0M8 0l1 0 1 0");
        assert_eq!(shape.area, "M2 150l1 0 2 -100 1 0V200H2zM8 0l1 0 1 0V200H8z");
    }
}
