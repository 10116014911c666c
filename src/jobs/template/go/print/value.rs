//! Formats one value for one verb. Pure: no I/O, clock or randomness.

use super::super::value::{List, Map, Object, Type, Value};
use super::Printer;
use super::pad::Flags;

impl Printer {
    /// Formats an argument of `printf` or `print`.
    pub(super) fn argument(&mut self, value: &Value, verb: char) {
        match (value, verb) {
            (Value::Absent | Value::Nil, 'T' | 'v') => self.pad("<nil>"),
            (_, 'T') => self.pad(value.type_of().to_string()),
            _ => self.value(value, verb, true),
        }
    }

    /// Formats a value or one of its elements.
    fn value(&mut self, value: &Value, verb: char, is_top_level: bool) {
        if self.is_full() {
            return;
        }
        let source = self.flags.has(Flags::SOURCE);
        let is_supported = match value {
            Value::Absent | Value::Nil if is_top_level => false,
            Value::Absent | Value::Nil => {
                self.write(if source { "interface {}(nil)" } else { "<nil>" });
                true
            }
            Value::Bool(value) => self.bool(*value, verb),
            Value::Int(value) | Value::Int64(value) => {
                self.integer(*value < 0, value.unsigned_abs(), verb)
            }
            Value::Byte(value) => self.unsigned(u64::from(*value), verb),
            Value::Uint64(value) => self.unsigned(*value, verb),
            Value::Float(value) => self.float(*value, verb),
            Value::Complex(real, imaginary) => self.complex(*real, *imaginary, verb),
            Value::Text(text) => self.text(text, verb),
            Value::List(list) => self.list(list, verb, is_top_level),
            Value::Map(map) => self.map(map, verb),
            Value::Object(object) => self.object(object.as_ref(), verb, is_top_level),
        };
        if !is_supported {
            self.bad_verb(value, verb);
        }
    }

    /// Reports a verb that does not fit the value, such as `%!d(string=a)`.
    fn bad_verb(&mut self, value: &Value, verb: char) {
        self.write(format!("%!{verb}("));
        if value.is_nil() {
            self.write("<nil>");
        } else {
            self.write(value.type_of().to_string());
            self.write("=");
            let was_erroring = std::mem::replace(&mut self.is_erroring, true);
            self.value(value, 'v', true);
            self.is_erroring = was_erroring;
        }
        self.write(")");
    }

    fn unsigned(&mut self, value: u64, verb: char) -> bool {
        if verb == 'v' && self.flags.has(Flags::SOURCE) {
            let flags = self.flags;
            self.flags = flags.with(Flags::SHARP);
            self.integer(false, value, 'x');
            self.flags = flags;
            return true;
        }
        self.integer(false, value, verb)
    }

    fn list(&mut self, list: &List, verb: char, is_top_level: bool) -> bool {
        let is_bytes = *list.item() == Type::Byte;
        if verb == 'w' && !(is_bytes && is_top_level) {
            return false;
        }
        let source = self.flags.has(Flags::SOURCE);
        if is_bytes && matches!(verb, 's' | 'q' | 'x' | 'X') {
            let bytes: Vec<u8> = list
                .iter()
                .filter_map(|item| item.whole().and_then(|byte| u8::try_from(byte).ok()))
                .collect();
            return self.text(&bytes, verb);
        }
        let (open, between, close) = if source { ("{", ", ", "}") } else { ("[", " ", "]") };
        if source {
            let name = list.type_of().to_string();
            self.write(if is_bytes { "[]byte".to_owned() } else { name });
        }
        self.write(open);
        for (at, item) in list.iter().enumerate() {
            if at > 0 {
                self.write(between);
            }
            self.value(item, verb, false);
            if self.is_full() {
                break;
            }
        }
        self.write(close);
        true
    }

    fn map(&mut self, map: &Map, verb: char) -> bool {
        if verb == 'w' {
            return false;
        }
        let source = self.flags.has(Flags::SOURCE);
        let (between, close) = if source { (", ", "}") } else { (" ", "]") };
        self.write(if source { format!("{}{{", map.type_of()) } else { "map[".to_owned() });
        for (at, (key, item)) in map.entries().iter().enumerate() {
            if at > 0 {
                self.write(between);
            }
            self.value(&key.value(), verb, false);
            self.write(":");
            self.value(item, verb, false);
            if self.is_full() {
                break;
            }
        }
        self.write(close);
        true
    }

    fn object(&mut self, object: &dyn Object, verb: char, is_top_level: bool) -> bool {
        if let Some(text) = object.text().filter(|_| !self.is_erroring) {
            return self.text(text.as_bytes(), verb);
        }
        let type_name = object.type_name();
        let name = type_name.trim_start_matches('*');
        self.write(if name == type_name || !is_top_level { "" } else { "&" });
        let source = self.flags.has(Flags::SOURCE);
        self.write(if source { name } else { "" });
        self.write("{");
        for (at, (name, field)) in object.fields().into_iter().enumerate() {
            if at > 0 {
                self.write(if source { ", " } else { " " });
            }
            if source || self.flags.has(Flags::NAMES) {
                self.write(format!("{name}:"));
            }
            self.value(&field, verb, false);
        }
        self.write("}");
        true
    }
}
