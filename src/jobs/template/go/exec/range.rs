//! Evaluates `range` over lists, maps and integers. Pure: no I/O, clock or randomness.

use super::super::error::{Span, TemplateError};
use super::super::parse::tree::Branch;
use super::super::value::{Key, Value};
use super::{Flow, Run};

impl<'t> Run<'t> {
    pub(super) fn range(&mut self, dot: &Value, branch: &'t Branch) -> Result<Flow, TemplateError> {
        let value = self.pipeline(dot, &branch.pipeline)?;
        let span = branch.pipeline.span();
        let mut steps: Box<dyn Iterator<Item = (Value, Value)>> = match &value {
            Value::Absent | Value::Nil => Box::new(std::iter::empty()),
            Value::List(list) => {
                let list = list.clone();
                let items = (0..list.len()).filter_map(move |at| list.get(at).cloned());
                Box::new((0..).map(Value::Int).zip(items))
            }
            Value::Map(map) => {
                self.spend(span, map.len() / 4)?;
                Box::new(map.entries().into_iter().map(|(key, item)| (Key::value(&key), item)))
            }
            Value::Int(_) | Value::Int64(_) | Value::Byte(_) | Value::Uint64(_) => {
                if branch.pipeline.variables.len() > 1 {
                    let message = "a number cannot be iterated over with more than one variable";
                    return Err(self.error(span, message));
                }
                count(&value)
            }
            Value::Bool(_)
            | Value::Float(_)
            | Value::Complex(..)
            | Value::Text(_)
            | Value::Object(_) => {
                let message = format!("range can't iterate over a {}", value.type_of());
                return Err(self.error(span, message));
            }
        };
        let Some(first) = steps.next() else {
            return self.list(dot, &branch.otherwise);
        };
        let variables = self.variables.len();
        for (index, item) in std::iter::once(first).chain(steps) {
            self.spend(span, 1)?;
            self.set_variables(span, branch, index, &item)?;
            let flow = self.list(&item, &branch.body)?;
            self.variables.truncate(variables);
            if flow == Flow::Break {
                break;
            }
        }
        Ok(Flow::Next)
    }

    /// Binds the loop variables: the item, or the index and the item.
    fn set_variables(
        &mut self,
        span: Span,
        branch: &'t Branch,
        index: Value,
        item: &Value,
    ) -> Result<(), TemplateError> {
        let pipeline = &branch.pipeline;
        let values = [index, item.clone()];
        let skipped = 2usize.saturating_sub(pipeline.variables.len());
        for (name, value) in pipeline.variables.iter().zip(values.into_iter().skip(skipped)) {
            // The pipeline has already declared them, so this assigns to the innermost ones.
            self.assign(span, name, value)?;
        }
        Ok(())
    }
}

/// Iterates from zero up to `value`, in the same integer type.
fn count(value: &Value) -> Box<dyn Iterator<Item = (Value, Value)>> {
    let below = value.whole().unwrap_or(i64::MAX);
    let number: fn(i64) -> Value = match value {
        Value::Int64(_) => Value::Int64,
        Value::Byte(_) => |n| Value::Byte(u8::try_from(n).unwrap_or(u8::MAX)),
        Value::Uint64(_) => |n| Value::Uint64(n.unsigned_abs()),
        _ => Value::Int,
    };
    Box::new((0..below).map(move |n| (Value::Absent, number(n))))
}
