//! Statistics over repeated measurements.

use std::time::Duration;

/// Converts a duration to milliseconds.
pub(crate) fn millis(time: Duration) -> f64 {
    time.as_secs_f64() * 1e3
}

/// Returns the quantile `part` (0 to 1), or `None` if there are no values.
pub(crate) fn quantile(values: &[f64], part: f64) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let last = sorted.len().checked_sub(1)?;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a small index"
    )]
    let at = (last as f64 * part).round() as usize;
    sorted.get(at).copied()
}

/// Returns the median of the per-round ratios.
pub(crate) fn ratio(own: &[f64], peer: &[f64]) -> Option<f64> {
    let ratios: Vec<f64> = own.iter().zip(peer).map(|(own, peer)| own / peer).collect();
    quantile(&ratios, 0.5)
}
