//! Human-readable byte sizes, as printed by Nomad's CLI and written in its configuration.
//! Pure: no I/O, clock or randomness.

const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/// Formats a size with binary units: `4.0 KiB`, `20 MiB`.
#[expect(clippy::cast_precision_loss, reason = "only two digits are printed")]
pub fn binary(bytes: u64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = bytes.ilog2() / 10;
    let value = (bytes as f64 / (1_u64 << (10 * power)) as f64 * 10.0 + 0.5).floor() / 10.0;
    let unit = UNITS.get(power as usize).copied().unwrap_or_default();
    if power > 0 && value < 10.0 {
        format!("{value:.1} {unit}")
    } else {
        format!("{value:.0} {unit}")
    }
}

/// Parses `100GB`, `512 MiB` or `1000` into bytes. `KB` is 1000 and `KiB` is 1024. Returns `None`
/// for invalid input or on overflow.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) =
        text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let unit = unit.trim().to_ascii_lowercase();
    let (letters, base) = match unit.strip_suffix("ib") {
        Some(letters) => (letters, 1024_u64),
        None => (unit.strip_suffix('b').unwrap_or(&unit), 1000),
    };
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == letters)?;
    number.parse::<u64>().ok()?.checked_mul(base.checked_pow(u32::try_from(power).ok()?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_decimal_and_binary_units() {
        for (text, bytes) in [
            ("1000", Some(1000)),
            ("100GB", Some(100_000_000_000)),
            ("2 MiB", Some(2 << 20)),
            ("3k", Some(3000)),
            ("1.5GB", None),
            ("GB", None),
            ("5 ib", Some(5)),
            ("99999999PB", None),
        ] {
            assert_eq!(parse(text), bytes, "{text}");
        }
    }
}
