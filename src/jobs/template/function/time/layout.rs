//! Tokenizer for Go time layouts. Pure: no I/O, clock or randomness.

pub(super) const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
pub(super) const DAYS: [&str; 7] =
    ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// An element of a layout.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Field {
    Year,
    ShortYear,
    Month(Width),
    MonthName,
    ShortMonthName,
    Day(Width),
    YearDay(Width),
    DayName,
    ShortDayName,
    Hour,
    Hour12(Width),
    Minute(Width),
    Second(Width),
    /// The strings for AM and PM.
    Meridiem(&'static str, &'static str),
    Zone,
    /// UTC offset. `minutes` is the separator before the minutes, if they are included. With
    /// `zulu`, UTC is `Z`.
    Offset {
        minutes: Option<&'static str>,
        zulu: bool,
    },
    /// Fractional seconds: the separator, the number of digits, and whether trailing zeros are
    /// trimmed.
    Fraction(char, usize, bool),
}

/// Padding of a number.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Width {
    None,
    Spaces(usize),
    Zeros(usize),
}

impl Width {
    pub(super) fn write(self, number: impl std::fmt::Display) -> String {
        match self {
            Self::None => number.to_string(),
            Self::Spaces(width) => format!("{number:>width$}"),
            Self::Zeros(width) => format!("{number:0>width$}"),
        }
    }
}

/// Layout tokens. A token comes before any token that is its prefix.
pub(super) const TOKENS: &[(&str, Field)] = &[
    ("January", Field::MonthName),
    ("Jan", Field::ShortMonthName),
    ("Monday", Field::DayName),
    ("Mon", Field::ShortDayName),
    ("MST", Field::Zone),
    ("2006", Field::Year),
    ("002", Field::YearDay(Width::Zeros(3))),
    ("__2", Field::YearDay(Width::Spaces(3))),
    ("01", Field::Month(Width::Zeros(2))),
    ("02", Field::Day(Width::Zeros(2))),
    ("03", Field::Hour12(Width::Zeros(2))),
    ("04", Field::Minute(Width::Zeros(2))),
    ("05", Field::Second(Width::Zeros(2))),
    ("06", Field::ShortYear),
    ("15", Field::Hour),
    ("_2", Field::Day(Width::Spaces(2))),
    ("1", Field::Month(Width::None)),
    ("2", Field::Day(Width::None)),
    ("3", Field::Hour12(Width::None)),
    ("4", Field::Minute(Width::None)),
    ("5", Field::Second(Width::None)),
    ("PM", Field::Meridiem("AM", "PM")),
    ("pm", Field::Meridiem("am", "pm")),
    ("-07:00", Field::Offset { minutes: Some(":"), zulu: false }),
    ("-0700", Field::Offset { minutes: Some(""), zulu: false }),
    ("-07", Field::Offset { minutes: None, zulu: false }),
    ("Z07:00", Field::Offset { minutes: Some(":"), zulu: true }),
    ("Z0700", Field::Offset { minutes: Some(""), zulu: true }),
    ("Z07", Field::Offset { minutes: None, zulu: true }),
];

/// Returns the token at the start of `layout`, and its length.
pub(super) fn next_token(layout: &str) -> Option<(Field, usize)> {
    let mut chars = layout.chars();
    if let Some(point @ ('.' | ',')) = chars.next()
        && let Some(digit @ ('0' | '9')) = chars.next()
    {
        let count = layout[1..].chars().take_while(|c| *c == digit).count();
        let is_complete = !layout[1 + count..].starts_with(|c: char| c.is_ascii_digit());
        return is_complete.then_some((Field::Fraction(point, count, digit == '9'), 1 + count));
    }
    // `_2006` is an underscore followed by a year.
    let found = TOKENS.iter().find(|(text, _)| {
        layout.starts_with(text) && !(*text == "_2" && layout.starts_with("_2006"))
    });
    let (text, field) = found?;
    let is_word = matches!(field, Field::ShortMonthName | Field::ShortDayName)
        && layout[3..].starts_with(|c: char| c.is_ascii_lowercase());
    (!is_word).then_some((*field, text.len()))
}
