//! ◆ Values as text, the way Go's `fmt` writes them.

mod directive;
mod pad;
mod quote;
mod value;

use pad::Flags;
pub(super) use quote::is_printable;
pub use quote::quote;

use super::fuel::MAX_TEXT;
use super::value::Value;

/// Text being made, with the flags of the directive at work.
#[derive(Debug, Default)]
struct Printer {
    out: Vec<u8>,
    flags: Flags,
    width: Option<usize>,
    precision: Option<usize>,
    /// Whether a wrong verb is being told, where verbs are not looked at again.
    is_telling: bool,
}

impl Printer {
    /// Whether nothing more needs to be written, because it will be refused.
    fn is_full(&self) -> bool {
        self.out.len() > MAX_TEXT
    }

    fn write(&mut self, text: impl AsRef<[u8]>) {
        if !self.is_full() {
            self.out.extend_from_slice(text.as_ref());
        }
    }

    fn finish(self) -> Result<Vec<u8>, String> {
        if self.is_full() { Err("the text is too long".to_owned()) } else { Ok(self.out) }
    }
}

/// Values side by side, with a space between two of which neither is text.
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

/// Values with spaces between them and a line feed after them.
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

/// Values as the first of them says.
pub(super) fn printf(values: &[Value]) -> Result<Vec<u8>, String> {
    let mut printer = Printer::default();
    if let [Value::Text(format), values @ ..] = values {
        printer.format(format, values);
    }
    printer.finish()
}
