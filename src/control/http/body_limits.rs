//! Bounds the number of values in a JSON request body before it is parsed. A parsed value takes
//! many times the memory of its text, and an element of a list of blocks a thousand times.
//!
//! Pure: no I/O, clock or randomness.

/// Maximum number of elements and entries in all lists and objects.
const MAX_VALUES: usize = 1_000_000;
/// Maximum number of list elements that are objects or null. Each may decode to a large struct.
const MAX_BLOCKS: usize = 30_000;

/// Checks `json` against the limits. Syntax errors are left to the parser.
pub(crate) fn check(json: &[u8]) -> Result<(), String> {
    let (mut values, mut blocks, mut previous) = (0, 0, b' ');
    let mut bytes = json.iter().copied();
    // One bit per open bracket, set for a list. The parser rejects deeper nesting.
    let mut lists = 0u128;
    while let Some(byte) = bytes.next() {
        let is_element = lists & 1 == 1 && matches!(previous, b'[' | b',');
        blocks += usize::from(is_element && matches!(byte, b'{' | b'n'));
        values += usize::from(matches!(byte, b'{' | b'[' | b','));
        match byte {
            b' ' | b'\t' | b'\r' | b'\n' => continue,
            b'{' | b'[' => lists = (lists << 1) | u128::from(byte == b'['),
            b'}' | b']' => lists >>= 1,
            b'"' => {
                while bytes.find(|byte| matches!(byte, b'"' | b'\\')) == Some(b'\\') {
                    bytes.next();
                }
            }
            _ => {}
        }
        previous = byte;
    }
    if blocks > MAX_BLOCKS {
        return Err(format!(
            "request body has {blocks} objects in lists; the limit is {MAX_BLOCKS}"
        ));
    }
    if values > MAX_VALUES {
        return Err(format!("request body has {values} values; the limit is {MAX_VALUES}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(element: &str, count: usize) -> Result<(), String> {
        check(format!("{{\"a\": [{}]}}", vec![element; count].join(", ")).as_bytes())
    }

    #[test]
    fn blocks_and_values_are_counted() {
        assert_eq!(list(r#"{"a": {}, "b": null}"#, MAX_BLOCKS), Ok(()));
        for element in ["{}", "null"] {
            assert!(list(element, MAX_BLOCKS + 1).unwrap_err().contains("30001 objects"));
        }
        assert!(list("1", MAX_VALUES + 1).unwrap_err().contains("values"));
    }

    #[test]
    fn text_in_strings_is_not_counted() {
        assert_eq!(list(r#""\\\",[{},{}\\""#, MAX_BLOCKS + 1), Ok(()));
    }
}
