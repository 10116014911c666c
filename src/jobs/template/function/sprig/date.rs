//! Sprig's date and duration functions. Pure: no I/O, clock or randomness.

use stead_model::{Nanos, Timestamp, duration};

use super::super::time::GoTime;
use super::super::{Call, Function, Outcome, checked_text, fixed};
use crate::go::Type::{self, Any, Text};
use crate::go::{Value, parse_int};

const TIME: Type = Type::Object("time.Time");

/// One second in nanoseconds.
const SECOND: i64 = 1_000_000_000;

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["toDate"], &[Text, Text], |call| {
        let parsed = GoTime::parse(call.text(0)?, call.text(1)?);
        Ok(Value::object(parsed.unwrap_or_else(|| GoTime::from_timestamp(Timestamp::NEVER))))
    }),
    fixed(&["mustToDate"], &[Text, Text], |call| {
        let parsed = GoTime::parse(call.text(0)?, call.text(1)?);
        parsed
            .map(Value::object)
            .ok_or_else(|| "argument does not match the time layout".to_owned())
    }),
    fixed(&["unixEpoch"], &[TIME], |call| checked_text(time_arg(call, 0)?.unix().to_string())),
    fixed(&["must_date_modify", "mustDateModify"], &[Text, TIME], |call| {
        let added =
            duration::parse(call.text(0)?).map_err(|_| "argument is not a valid duration")?;
        time_arg(call, 1)?.plus(added.0).map(Value::object)
    }),
    fixed(&["ago"], &[Any], |call| {
        let seconds = since(call).saturating_add(SECOND / 2) / SECOND;
        checked_text(duration::format(Nanos(seconds * SECOND)))
    }),
    fixed(&["duration"], &[Any], |call| {
        let seconds = match call.value(0) {
            Value::Text(_) => parse_int(call.text(0)?, 10).unwrap_or(0),
            Value::Int64(seconds) => *seconds,
            _ => 0,
        };
        checked_text(duration::format(Nanos(seconds.saturating_mul(SECOND))))
    }),
    fixed(&["durationRound"], &[Any], round),
];

/// Returns an argument that must be a time.
fn time_arg(call: &Call<'_, '_>, at: usize) -> Result<GoTime, String> {
    call.value(at).downcast().copied().ok_or_else(|| "argument is not a time".to_owned())
}

/// Returns the nanoseconds since the first argument, or 0 if it is not a time.
fn since(call: &mut Call<'_, '_>) -> i64 {
    let now = GoTime::from_timestamp(call.functions.now());
    time_arg(call, 0).map_or(0, |time_arg| time_arg.until(&now))
}

/// Rounds a duration down to its largest unit, such as `3mo`.
fn round(call: &mut Call<'_, '_>) -> Outcome {
    const UNITS: [(i64, &str); 6] =
        [(31_536_000, "y"), (2_592_000, "mo"), (86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let nanos = match call.value(0) {
        Value::Text(_) => duration::parse(call.text(0)?).unwrap_or_default().0,
        Value::Int64(nanos) => *nanos,
        _ => since(call),
    };
    let seconds = nanos / SECOND;
    let found = UNITS.into_iter().find(|(unit, _)| seconds.abs() > *unit);
    let (unit, name) = found.unwrap_or((1, "s"));
    checked_text(format!("{}{name}", seconds / unit))
}
