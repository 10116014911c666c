//! Evaluates the constraints and affinities of a `device` block against one instance.
//! Pure: no I/O, clock or randomness.

use std::borrow::Cow;
use std::cmp::Ordering;

use stead_model::Node;
use stead_model::device::{Instance, attribute_text};
use stead_model::node::NodeDevice;

use crate::constraint::{self, ConstraintCache};

const IDS: &str = "${device.ids}";

/// A device instance with its group and its node.
#[derive(Debug, Clone)]
pub struct Located<'a> {
    /// The node.
    pub node: &'a Node,
    /// The devices of the same model.
    pub group: &'a NodeDevice,
    /// The instance.
    pub instance: Instance,
}

impl Located<'_> {
    /// Evaluates `left operator right`.
    pub(super) fn holds(
        &self,
        [left, operator, right]: [&str; 3],
        cache: &mut ConstraintCache,
    ) -> bool {
        let (a, b) = (self.resolve(left), self.resolve(right));
        let (a, b) = (a.as_deref(), b.as_deref());
        if operator.starts_with("set_contains") && (left == IDS || right == IDS) {
            // The list names the instances to choose from.
            return cache.holds("set_contains_any", a, b);
        }
        let is_numeric = |target: &str| {
            let attribute = attribute_name(target).and_then(|name| self.group.attributes.get(name));
            attribute.is_some_and(|value| value["Int"].is_number() || value["Float"].is_number())
        };
        let quantities = a.and_then(quantity).zip(b.and_then(quantity));
        if is_numeric(left) || is_numeric(right) {
            let order = quantities.filter(|(a, b)| a.1 == b.1);
            let order = order.and_then(|(a, b)| a.0.partial_cmp(&b.0));
            let test: Option<fn(Ordering) -> bool> = match operator {
                "=" | "==" | "is" => Some(Ordering::is_eq),
                "!=" | "not" => return order.is_none_or(Ordering::is_ne),
                "<" => Some(Ordering::is_lt),
                "<=" => Some(Ordering::is_le),
                ">" => Some(Ordering::is_gt),
                ">=" => Some(Ordering::is_ge),
                _ => None,
            };
            if let Some(test) = test {
                return order.is_some_and(test);
            }
        }
        cache.holds(operator, a, b)
    }

    /// Resolves a device or node attribute. Any other target is a literal.
    pub fn resolve<'t>(&'t self, target: &'t str) -> Option<Cow<'t, str>> {
        let text: &str = match target {
            IDS => &self.instance.id,
            "${device.vendor}" => &self.group.vendor,
            "${device.type}" => &self.group.kind,
            "${device.model}" => &self.group.name,
            _ => match attribute_name(target) {
                Some(name) => {
                    return attribute_text(self.group.attributes.get(name)?).map(Cow::Owned);
                }
                None => constraint::resolve(target, self.node)?,
            },
        };
        Some(Cow::Borrowed(text))
    }
}

fn attribute_name(target: &str) -> Option<&str> {
    target.strip_prefix("${device.attr.")?.strip_suffix('}')
}

/// Parses a number with an optional unit. Returns its value in the base unit, and that unit.
fn quantity(text: &str) -> Option<(f64, &'static str)> {
    const PREFIXES: [&str; 6] = ["K", "M", "G", "T", "P", "E"];
    let text = text.trim();
    if let Some(hex) = text.strip_prefix("0x") {
        return u32::from_str_radix(hex, 16).ok().map(|number| (f64::from(number), ""));
    }
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c == '/');
    let (number, unit) = (digits.trim().parse::<f64>().ok()?, &text[digits.len()..]);
    let base = ["B/s", "B", "Hz", "W", "C", ""].into_iter().find(|base| unit.ends_with(base))?;
    let prefix = unit.strip_suffix(base)?;
    let (letter, step) = prefix.strip_suffix('i').map_or((prefix, 1000_f64), |rest| (rest, 1024.0));
    let value = match (letter, base) {
        ("", _) => number,
        (_, "") => return None,
        ("m", "W") => number / 1000.0,
        _ => {
            let mut powers = PREFIXES.iter().zip(1..);
            number * step.powi(powers.find(|(name, _)| name.eq_ignore_ascii_case(letter))?.1)
        }
    };
    Some((value, base))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_compare_across_units_of_one_dimension() {
        let group = serde_json::from_value(json!({
            "Vendor": "nvidia", "Type": "gpu", "Name": "T4",
            "Attributes": {
                "memory": {"Int": 8192, "Unit": "MiB"},
                "clock": {"Int": 1500, "Unit": "MHz"},
                "vendor_id": {"Int": 6790},
                "driver_version": {"String": "550.54.14"},
            },
        }))
        .unwrap();
        let instance = Instance { id: "GPU-a".to_owned(), ..Instance::default() };
        let device = Located { node: &Node::default(), group: &group, instance };
        for (left, operator, right, expected) in [
            ("attr.memory", ">=", "8 GiB", true),
            ("attr.memory", "=", "8GiB", true),
            ("attr.memory", ">", "8.5 GB", true),
            ("attr.memory", ">=", "10 GiB", false),
            ("attr.memory", ">=", "4", false),
            ("attr.memory", ">=", "1 MHz", false),
            ("attr.memory", ">=", "0 furlongs", false),
            ("attr.clock", "=", "1.5 GHz", true),
            ("attr.vendor_id", "=", "0x1a86", true),
            ("attr.vendor_id", "!=", "6790", false),
            ("attr.driver_version", "version", ">= 535", true),
            ("attr.power", "is_set", "", false),
            ("ids", "set_contains", "GPU-b,GPU-a", true),
            ("ids", "!=", "GPU-a", false),
            ("model", "regexp", "^T", true),
        ] {
            let left = format!("${{device.{left}}}");
            let found = device.holds([&left, operator, right], &mut ConstraintCache::default());
            assert_eq!(found, expected, "{left} {operator} {right}");
        }
    }
}
