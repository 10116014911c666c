//! The steps that a call costs before it runs, in addition to the size of its arguments. A step is
//! roughly the time of one arithmetic operator, or 64 bytes of memory.
//!
//! Pure: no I/O, clock or randomness.

use crate::source::Span;
use crate::value::Value;

/// Steps of any call: the lookup, and the conversion of the arguments.
const CALL: usize = 2;

/// Returns the steps of calling `name`. A function that is not listed pays the highest rate.
pub(crate) fn of_call(name: &str, arguments: &[(Value, Span)]) -> usize {
    let (per_element, bytes_per_step) = match name {
        // These select or rearrange values, and neither read nor convert them.
        "coalescelist" | "concat" | "contains" | "element" | "flatten" | "index" | "keys"
        | "length" | "merge" | "slice" | "values" => return CALL,
        // The key and the default may be converted.
        "lookup" => return of_call("coalesce", arguments.get(1..).unwrap_or_default()),
        // These copy or compare text in blocks.
        "chomp" | "coalesce" | "compact" | "join" | "trimprefix" | "trimsuffix" | "zipmap" => {
            (0, 64)
        }
        "chunklist" | "distinct" | "setintersection" | "setproduct" | "setunion" | "sort" => {
            (4, 64)
        }
        "base64decode" | "base64encode" | "format" | "formatlist" | "md5" | "regex_replace"
        | "sha1" | "sha256" | "sha512" | "trimspace" | "uuidv5" => (0, 32),
        "indent" | "replace" | "split" => (0, 16),
        "jsonencode" | "lower" | "title" | "trim" | "upper" => (1, 8),
        "csvdecode" | "jsondecode" | "yamldecode" | "yamlencode" => (2, 4),
        _ => (1, 2),
    };
    let cost = |(value, _): &(Value, Span)| value.reading_cost(per_element, bytes_per_step);
    CALL + arguments.iter().map(cost).sum::<usize>()
}

/// Returns whether `name` is so slow that a loop must be affordable before its first call.
pub(crate) fn is_slow(name: &str) -> bool {
    matches!(name, "bcrypt" | "rsadecrypt")
}

/// Returns the steps of the values in a document, each of which follows one of `separators`.
pub(super) fn of_document(text: &str, separators: &[u8]) -> usize {
    4 * text.bytes().filter(|byte| separators.contains(byte)).count()
}
