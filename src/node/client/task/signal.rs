//! Parses signal names. Pure: no I/O, clock or randomness.

use std::str::FromStr as _;

use nix::sys::signal::Signal;

/// Range of real-time signals available to programs. The C library reserves the first two
/// (signal(7)).
const REAL_TIME_RANGE: (i32, i32) = (34, 64);

/// Parses `SIGTERM`, `TERM`, `term` or `15`. Returns `None` for an unknown signal.
pub fn number(name: &str) -> Option<i32> {
    let name = name.trim().to_ascii_uppercase();
    if let Ok(number) = name.parse::<i32>() {
        return (1..=REAL_TIME_RANGE.1).contains(&number).then_some(number);
    }
    if let Some(number) = real_time(name.strip_prefix("SIG").unwrap_or(&name)) {
        return (REAL_TIME_RANGE.0..=REAL_TIME_RANGE.1).contains(&number).then_some(number);
    }
    let full = if name.starts_with("SIG") { name } else { format!("SIG{name}") };
    // `SIGIOT` is an alias that Docker images and Nomad jobs use.
    let full = if full == "SIGIOT" { "SIGABRT".to_owned() } else { full };
    Signal::from_str(&full).ok().map(|signal| signal as i32)
}

/// Parses `RTMIN+3`, which stops systemd in a container, or `RTMAX-2`.
fn real_time(name: &str) -> Option<i32> {
    let (from, rest) = match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(rest), _) => (REAL_TIME_RANGE.0, rest),
        (_, Some(rest)) => (REAL_TIME_RANGE.1, rest),
        _ => return None,
    };
    if rest.is_empty() { Some(from) } else { Some(from + rest.parse::<i8>().map(i32::from).ok()?) }
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn every_spelling_of_a_signal_is_parsed() {
        for name in ["SIGTERM", "TERM", "sigterm", "15"] {
            assert_eq!(number(name), Some(15), "{name}");
        }
        for (name, expected) in [("SIGRTMIN+3", 37), ("rtmax-1", 63), ("37", 37), ("SIGRTMIN", 34)]
        {
            assert_eq!(number(name), Some(expected), "{name}");
        }
        assert_eq!((number("SIGRTMAX+1"), number("SIGRTMIN+x")), (None, None));
        assert_eq!(number("SIGNOPE"), None);
        assert_eq!(number("0"), None);
        assert_eq!(number("-9"), None);
    }
}
