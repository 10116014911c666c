//! Decides how often a tree is copied while its jobs run.
//!
//! Pure: no I/O, clock or randomness.

/// A pass that sends less than this is followed by the final one.
const SMALL_PASS_BYTES: u64 = 1 << 20;
const MAX_LIVE_PASSES: usize = 10;

/// Returns whether another live pass is likely to shorten the final one, given the bytes that each
/// earlier pass has sent.
pub fn needs_another(sent: &[u64]) -> bool {
    match *sent {
        [] => true,
        [.., last] if last < SMALL_PASS_BYTES || sent.len() >= MAX_LIVE_PASSES => false,
        [_] => true,
        [.., before, last] => last < before - before / 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_end_when_they_are_small_or_stop_shrinking() {
        let after = |mib: &[u64]| needs_another(&mib.iter().map(|it| it << 20).collect::<Vec<_>>());
        assert!(after(&[]) && after(&[1000]) && after(&[1000, 100]));
        assert!(!after(&[0]) && !after(&[1000, 0]) && !after(&[1000, 100, 90]));
        assert!(!after(&[1024, 512, 256, 128, 64, 32, 16, 8, 4, 2]));
    }
}
