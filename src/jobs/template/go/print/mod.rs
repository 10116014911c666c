//! Formats values like Go's `fmt` package. Pure: no I/O, clock or randomness.

mod directive;
mod pad;
mod quote;
mod value;

use pad::Flags;
pub(super) use quote::is_printable;
pub use quote::quote;

use super::fuel::{Fuel, MAX_TEXT};
use super::value::Value;

/// The output buffer and the flags of the current directive.
#[derive(Debug, Default)]
struct Printer {
    out: Vec<u8>,
    /// Bytes of the strings and digits that were formatted, including those that were then omitted.
    read: usize,
    flags: Flags,
    width: Option<usize>,
    precision: Option<usize>,
    /// Set while reporting a bad verb. Objects then print as their fields, as in Go.
    is_erroring: bool,
}

impl Printer {
    /// Whether the output already exceeds the limit, so further writes can be skipped.
    fn is_full(&self) -> bool {
        self.out.len().max(self.read) > MAX_TEXT
    }

    fn write(&mut self, text: impl AsRef<[u8]>) {
        if !self.is_full() {
            self.out.extend_from_slice(text.as_ref());
        }
    }

    fn finish(self) -> Result<Vec<u8>, String> {
        if self.is_full() { Err("string is too long".to_owned()) } else { Ok(self.out) }
    }
}

/// Implements `print`, which adds a space between operands if neither is a string.
pub fn print(values: &[Value]) -> Result<Vec<u8>, String> {
    let mut printer = Printer::default();
    let mut after_text = true;
    for value in values {
        let is_text = matches!(value, Value::Text(_));
        if !after_text && !is_text {
            printer.write(" ");
        }
        printer.argument(value, 'v');
        after_text = is_text;
    }
    printer.finish()
}

/// Implements `println`, which separates operands with spaces and appends a newline.
pub(super) fn println(values: &[Value]) -> Result<Vec<u8>, String> {
    let mut printer = Printer::default();
    for (at, value) in values.iter().enumerate() {
        if at > 0 {
            printer.write(" ");
        }
        printer.argument(value, 'v');
    }
    printer.write("\n");
    printer.finish()
}

/// Implements `printf`. The first value is the format string. Every call is charged for its output,
/// and this one also for the text that it omits.
pub(super) fn printf(values: &[Value], fuel: &mut Fuel) -> Result<Vec<u8>, String> {
    let mut printer = Printer::default();
    if let [Value::Text(format), values @ ..] = values {
        printer.format(format, values);
    }
    fuel.spend(printer.read.saturating_sub(printer.out.len()) / 16)?;
    printer.finish()
}
