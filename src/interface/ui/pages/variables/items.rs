//! Turns the rows of the editor into a variable's items.
//!
//! A browser cannot hold every string in a form: it changes line breaks. A key or a value that the
//! user has not changed is therefore taken from the stored variable.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::BTreeMap;

use crate::error::{Result, UiError};
use crate::html::format;
use crate::params::Params;

type Items = BTreeMap<String, String>;

/// Returns a value as a text area holds it.
fn in_text_area(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Returns a key as an input holds it.
fn in_input(text: &str) -> String {
    text.replace(['\r', '\n'], "").replace('\0', "\u{fffd}")
}

/// Each row has the fields `key`, `value`, `item` (its position in `stored`, or empty) and `hidden`
/// (set while its value has not been loaded).
pub(super) fn from_form(form: &Params, stored: &Items) -> Result<Items> {
    let stored: Vec<(&String, &String)> = stored.iter().collect();
    let rows = form.all("key").zip(form.all("value")).zip(form.all("item").zip(form.all("hidden")));
    let mut items = Items::new();
    for ((key, value), (item, hidden)) in rows {
        let old = item.parse().ok().and_then(|position: usize| stored.get(position).copied());
        let key = match old {
            Some((old, _)) if in_input(old) == key => old.as_str(),
            None if key.trim().is_empty() && value.is_empty() => continue,
            _ if key.trim().is_empty() => return Err(UiError::invalid("Every value needs a key.")),
            _ => key.trim(),
        };
        let value = match old {
            Some((_, old)) if !hidden.is_empty() => old.clone(),
            Some((_, old)) => edited_value(old, value),
            None => in_text_area(value),
        };
        if items.insert(key.to_owned(), value).is_some() {
            return Err(UiError::invalid(format!(
                "The key “{}” is used twice.",
                format::truncate(key, 80)
            )));
        }
    }
    if items.is_empty() {
        return Err(UiError::invalid("A variable needs at least one item."));
    }
    Ok(items)
}

/// Returns the contents of a text area that was filled with `old`, with the line breaks of `old`.
pub(crate) fn edited_value(old: &str, value: &str) -> String {
    match in_text_area(value) {
        value if in_text_area(old) == value => old.to_owned(),
        value if has_only_crlf(old) => value.replace('\n', "\r\n"),
        value => value,
    }
}

fn has_only_crlf(text: &str) -> bool {
    text.contains("\r\n") && text.matches("\r\n").count() == text.matches('\n').count()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn submit(rows: &[[&str; 4]], stored: &Items) -> Result<Items> {
        let mut form = form_urlencoded::Serializer::new(String::new());
        for row in rows {
            form.extend_pairs(["key", "value", "item", "hidden"].into_iter().zip(row));
        }
        from_form(&Params::parse(form.finish().as_bytes()).unwrap(), stored)
    }

    fn items<const N: usize>(pairs: [(&str, &str); N]) -> Items {
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn rows_are_renamed_edited_added_and_removed() {
        let stored = items([("a", "1"), ("b", "x\r\ny"), ("c", "3")]);
        let rows = [["z", "", "0", "1"], ["b", "x\nw", "1", ""], ["n", " 4\r\n", "", ""], [""; 4]];
        assert_eq!(submit(&rows, &stored), Ok(items([("z", "1"), ("b", "x\r\nw"), ("n", " 4\n")])));
    }

    #[test]
    fn duplicate_and_missing_keys_are_rejected() {
        let (row, stored) = (["a", "1", "", ""], items([("a", "1")]));
        for rows in [&[row, row][..], &[["", "1", "", ""]], &[["", "", "0", "1"]], &[]] {
            assert!(submit(rows, &stored).is_err(), "{rows:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn an_unchanged_item_is_stored_exactly(key in "[a \\r\\n\\x00é]{0,6}", value in "[a \\r\\n\\x00é]{0,9}") {
            let (stored, shown_key) = (items([(&key, &value)]), in_input(&key));
            for row in [[&shown_key, "", "0", "1"], [&shown_key, &in_text_area(&value), "0", ""]] {
                prop_assert_eq!(submit(&[row], &stored), Ok(stored.clone()));
            }
        }
    }
}
