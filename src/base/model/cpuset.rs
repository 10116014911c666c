//! The kernel's CPU list format, such as `0-2,5` (cpuset(7), "List format").
//! Pure: no I/O, clock or randomness.

/// Parses a CPU list, skipping malformed entries.
pub fn read(list: &str) -> Vec<u16> {
    let range = |part: &str| -> Option<std::ops::RangeInclusive<u16>> {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?)
    };
    list.trim().split(',').filter_map(range).flatten().collect()
}

/// Formats cores as a CPU list.
pub fn list(cores: &[u16]) -> String {
    let mut sorted = cores.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for core in sorted {
        match ranges.last_mut() {
            Some((_, last)) if core == last.saturating_add(1) => *last = core,
            Some(_) | None => ranges.push((core, core)),
        }
    }
    let text = |(first, last): &(u16, u16)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    ranges.iter().map(text).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_cpu_lists() {
        assert_eq!(read("0-2,5\n"), [0, 1, 2, 5]);
        assert!(read("").is_empty());
        assert_eq!(read("x,3"), [3]);
        assert_eq!(list(&[5, 0, 1, 2, 2]), "0-2,5");
        assert_eq!(list(&[]), "");
    }
}
