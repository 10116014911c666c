//! Go-compatible number parsing and formatting. Pure: no I/O, clock or randomness.

/// Whether underscores occur only between digits or after a base prefix.
fn has_valid_underscores(text: &str) -> bool {
    let digits = text.trim_start_matches(['+', '-']);
    let lower = digits.to_ascii_lowercase();
    let based = ["0x", "0o", "0b"].iter().any(|base| lower.starts_with(base));
    let body = if based { format!("0{}", &lower[2..]) } else { lower };
    let bytes = body.as_bytes();
    let digit =
        |at: Option<usize>| at.and_then(|at| bytes.get(at)).is_some_and(u8::is_ascii_hexdigit);
    let is_between_digits = |at: usize| digit(at.checked_sub(1)) && digit(Some(at + 1));
    bytes.iter().enumerate().all(|(at, byte)| *byte != b'_' || is_between_digits(at))
}

/// Parses an unsigned integer. Base 0 accepts Go's literals: `0x1F`, `0o17`, `017`, `0b1`, `1_000`.
fn magnitude(text: &str, base: u32) -> Option<u64> {
    if base != 0 {
        let clean = !text.is_empty() && text.chars().all(|c| c.is_digit(base));
        return clean.then(|| u64::from_str_radix(text, base).ok()).flatten();
    }
    if !has_valid_underscores(text) {
        return None;
    }
    let plain = text.replace('_', "").to_ascii_lowercase();
    let based = |prefix: &str, base: u32| plain.strip_prefix(prefix).map(|rest| (rest, base));
    let octal = || plain.strip_prefix('0').filter(|rest| !rest.is_empty()).map(|rest| (rest, 8));
    let (digits, base) = based("0x", 16)
        .or_else(|| based("0o", 8))
        .or_else(|| based("0b", 2))
        .or_else(octal)
        .unwrap_or((&plain, 10));
    magnitude(digits, base)
}

/// Parses an integer with an optional sign.
pub fn parse_int(text: &str, base: u32) -> Option<i64> {
    match text.strip_prefix('-') {
        Some(digits) => 0i64.checked_sub_unsigned(magnitude(digits, base)?),
        None => magnitude(text.strip_prefix('+').unwrap_or(text), base)?.try_into().ok(),
    }
}

/// Parses an unsigned integer.
pub fn parse_uint(text: &str, base: u32) -> Option<u64> {
    magnitude(text, base)
}

/// Parses a float: decimal, hexadecimal with an exponent, `Inf` or `NaN`. Returns `None` on
/// overflow.
pub fn parse_float(text: &str) -> Option<f64> {
    if !has_valid_underscores(text) {
        return None;
    }
    let plain = text.replace('_', "").to_ascii_lowercase();
    let (negative, digits) = match plain.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, plain.strip_prefix('+').unwrap_or(&plain)),
    };
    let value = match digits {
        "inf" | "infinity" => f64::INFINITY,
        "nan" => f64::NAN,
        _ => match digits.strip_prefix("0x") {
            Some(hexadecimal) => parse_hexadecimal(hexadecimal)?,
            None if digits.starts_with(|c: char| c.is_ascii_digit() || c == '.') => {
                digits.parse().ok().filter(|value: &f64| value.is_finite())?
            }
            None => return None,
        },
    };
    Some(if negative { -value } else { value })
}

/// Parses a hexadecimal float such as `1.8p1`.
fn parse_hexadecimal(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once('p')?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let all = format!("{whole}{fraction}");
    if all.is_empty() || !exponent.ends_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let mut value = 0.0;
    for digit in all.chars() {
        value = value * 16.0 + f64::from(digit.to_digit(16)?);
    }
    let places = i32::try_from(fraction.len()).ok()?.checked_mul(4)?;
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(places)?;
    // Scale in two steps, because the power alone may overflow where the product does not.
    let half = exponent / 2;
    let value = value * 2f64.powi(half) * 2f64.powi(exponent - half);
    value.is_finite().then_some(value)
}

/// Exceeds the number of significant decimal digits of any `f64`, so further digits are zeros.
/// Rust's formatter rejects much larger precisions.
const MAX_DIGITS: usize = 1_100;

/// Decimal digits without trailing zeros, and the position of the decimal point.
struct Digits {
    digits: String,
    point: i32,
}

impl Digits {
    /// Returns `count` digits, or the shortest digits that round-trip.
    fn of(value: f64, count: Option<usize>) -> Self {
        let text = match count {
            Some(count) => format!("{:.*e}", count.clamp(1, MAX_DIGITS) - 1, value.abs()),
            None => format!("{:e}", value.abs()),
        };
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let digits = mantissa.replace('.', "").trim_end_matches('0').to_owned();
        let point = if digits.is_empty() { 1 } else { exponent.parse::<i32>().unwrap_or(0) + 1 };
        Self { digits, point }
    }
}

/// Formats like Go's `strconv.FormatFloat`. Without a precision, uses the shortest form that
/// round-trips.
pub fn format_float(value: f64, verb: char, precision: Option<usize>) -> String {
    if value.is_nan() {
        return "NaN".to_owned();
    }
    let sign = if value.is_sign_negative() { "-" } else { "" };
    if value.is_infinite() {
        return format!("{}Inf", if sign.is_empty() { "+" } else { sign });
    }
    let size = value.abs();
    let body = match verb {
        'b' => {
            let (mantissa, exponent) = parts(size);
            format!("{mantissa}p{exponent:+}")
        }
        'x' | 'X' => hexadecimal(size, precision),
        'e' | 'E' => exponential(size, precision),
        'f' | 'F' => match precision {
            Some(precision) => {
                let shown = precision.min(MAX_DIGITS);
                format!("{size:.shown$}{}", "0".repeat(precision - shown))
            }
            None => format!("{size}"),
        },
        _ => general(size, precision),
    };
    let body = if verb.is_ascii_uppercase() { body.to_ascii_uppercase() } else { body };
    format!("{sign}{body}")
}

fn exponential(size: f64, precision: Option<usize>) -> String {
    let shown = precision.map(|precision| precision.min(MAX_DIGITS));
    let text = match shown {
        Some(shown) => format!("{size:.shown$e}"),
        None => format!("{size:e}"),
    };
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let zeros = "0".repeat(precision.unwrap_or(0) - shown.unwrap_or(0));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{mantissa}{zeros}e{sign}{:02}", exponent.abs())
}

/// Implements `%g`, which chooses between `%e` and `%f`.
fn general(size: f64, precision: Option<usize>) -> String {
    let Digits { digits, point } = Digits::of(size, precision);
    let count = i32::try_from(digits.len()).unwrap_or(i32::MAX);
    let limit = match precision.map(|precision| i32::try_from(precision.max(1)).unwrap_or(i32::MAX))
    {
        None => 6,
        Some(precision) if precision > count && count >= point => count,
        Some(precision) => precision,
    };
    let exponent = point - 1;
    if size != 0.0 && (exponent < -4 || exponent >= limit) {
        return exponential(size, Some(digits.len().saturating_sub(1)));
    }
    let places = usize::try_from(count - point).unwrap_or(0);
    format!("{size:.places$}")
}

/// Splits a float into a 53-bit integer mantissa and a binary exponent.
fn parts(size: f64) -> (u64, i32) {
    let bits = size.to_bits();
    let exponent = i32::try_from(bits >> 52 & 0x7ff).unwrap_or(0);
    let fraction = bits & ((1 << 52) - 1);
    if exponent == 0 { (fraction, -1074) } else { (fraction | 1 << 52, exponent - 1075) }
}

fn hexadecimal(size: f64, precision: Option<usize>) -> String {
    let (mut mantissa, mut exponent) = parts(size);
    if mantissa == 0 {
        exponent = 0;
    } else {
        let shift = mantissa.leading_zeros() - 11;
        mantissa <<= shift;
        exponent += 52 - i32::try_from(shift).unwrap_or(0);
    }
    if let Some(precision) = precision.filter(|precision| *precision < 13) {
        let dropped = 52 - 4 * precision;
        let half = 1u64 << (dropped - 1);
        let odd = mantissa >> dropped & 1;
        mantissa = (mantissa + half - 1 + odd) >> dropped << dropped;
        if mantissa >> 53 != 0 {
            mantissa >>= 1;
            exponent += 1;
        }
    }
    let fraction = format!("{:013x}", mantissa & ((1 << 52) - 1));
    let fraction = match precision {
        Some(precision) if precision < 13 => fraction[..precision].to_owned(),
        Some(precision) => fraction + &"0".repeat(precision - 13),
        None => fraction.trim_end_matches('0').to_owned(),
    };
    let point = if fraction.is_empty() { "" } else { "." };
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("0x{}{point}{fraction}p{sign}{:02}", mantissa >> 52, exponent.abs())
}
