//! Sprig's regular expression functions. Pure: no I/O, clock or randomness.

use stead_model::regexp::Pattern;

use super::super::regex::{compile, replace};
use super::super::{Call, Function, Outcome, checked_text, collect_bounded, fixed};
use crate::go::Type::{self, Int, Text};
use crate::go::Value;

const TWO: &[Type] = &[Text, Text];
const THREE: &[Type] = &[Text, Text, Text];

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["regexMatch"], TWO, |call| {
        let pattern = compile(call).ok();
        let text = call.text(1)?;
        Ok(Value::Bool(pattern.is_some_and(|pattern| pattern.regex().is_match(text))))
    }),
    fixed(&["mustRegexMatch"], TWO, |call| {
        Ok(Value::Bool(compile(call)?.regex().is_match(call.text(1)?)))
    }),
    fixed(&["regexFind", "mustRegexFind"], TWO, |call| {
        let pattern = compile(call)?;
        checked_text(pattern.regex().find(call.text(1)?).map_or("", |found| found.as_str()))
    }),
    fixed(&["regexFindAll", "mustRegexFindAll"], &[Text, Text, Int], |call| {
        let pattern = compile_for_all(call)?;
        let found = pattern.regex().find_iter(call.text(1)?).take(count(call));
        Ok(Value::texts(collect_bounded(found.map(|found| found.as_str()))?))
    }),
    fixed(&["regexReplaceAll", "mustRegexReplaceAll"], THREE, |call| {
        let (text, with) = (call.text(1)?, call.text(2)?);
        replace(call, text, with)
    }),
    fixed(&["regexReplaceAllLiteral", "mustRegexReplaceAllLiteral"], THREE, |call| {
        let (text, with) = (call.text(1)?, call.text(2)?.replace('$', "$$"));
        replace(call, text, &with)
    }),
    fixed(&["regexSplit", "mustRegexSplit"], &[Text, Text, Int], split),
    fixed(&["regexQuoteMeta"], &[Text], |call| {
        let quote = |c: char| {
            let is_special = "\\.+*?()|[]{}^$".contains(c);
            is_special.then_some('\\').into_iter().chain([c])
        };
        checked_text(call.text(0)?.chars().flat_map(quote).collect::<String>())
    }),
];

/// Returns the limit argument. A negative value means unlimited.
fn count(call: &Call<'_, '_>) -> usize {
    usize::try_from(call.int(2)).unwrap_or(usize::MAX)
}

/// Compiles the first argument, and charges the fuel for finding its matches in the second.
fn compile_for_all(call: &mut Call<'_, '_>) -> Result<Pattern, String> {
    let (pattern, text) = (compile(call)?, call.text(1)?);
    for found in pattern.regex().find_iter(text).take(count(call)) {
        call.fuel.spend(Pattern::match_cost(text.len() - found.end()))?;
    }
    Ok(pattern)
}

fn split(call: &mut Call<'_, '_>) -> Outcome {
    let pattern = compile_for_all(call)?;
    let pattern = pattern.regex();
    let text = call.text(1)?;
    Ok(Value::texts(match count(call) {
        usize::MAX => collect_bounded(pattern.split(text))?,
        count => collect_bounded(pattern.splitn(text, count))?,
    }))
}
