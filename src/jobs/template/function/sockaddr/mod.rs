//! go-sockaddr templates, which select host addresses. The agent configuration uses them directly,
//! and task templates through `sockaddr`, as in `{{sockaddr "GetAllInterfaces | include \"name\"
//! \"^wg0$\" | attr \"address\""}}`.
//! Pure: no I/O, clock or randomness.

mod address;
mod ranges;
mod select;
#[cfg(test)]
mod tests;

use stead_sys::sort::Order as _;

use super::{Function, Outcome, checked_join, checked_text, regex, variadic};
use crate::data_source::InterfaceAddress;
use crate::dependency::Dependency;
use crate::go::Type::{self, Any, Int, Text};
use crate::go::{Fuel, Library, Limits, List, Options, Signature, Template, TemplateError, Value};

const ADDRESS: Type = Type::Object("sockaddr.IfAddr");
const ADDRESSES: Type = Type::List(&ADDRESS);

/// Fuel limit of the nested template. The calling template is charged the full amount.
const MAX_STEPS: usize = 200_000;
/// Fuel cost of compiling a pattern.
const PATTERN_COST: usize = 10_000;
/// Maximum length of a selector, sort order or other string argument.
const MAX_ARGUMENT_BYTES: usize = 1024;

pub(super) const FUNCTIONS: &[Function] = &[variadic(&["sockaddr"], &[], Text, |call| {
    call.fuel.spend(MAX_STEPS)?;
    let words: Result<Vec<&str>, String> = (0..call.values.len()).map(|at| call.text(at)).collect();
    let answer = call.functions.source.addresses();
    let known = call.functions.read(Dependency::Addresses, answer)?.unwrap_or_default();
    let text = format!("{{{{{}}}}}", words?.join(" "));
    checked_text(find("sockaddr", &text, known).map_err(|error| error.message)?)
})];

/// Executes a template that has only the go-sockaddr functions. The dot is the list of `known`
/// addresses, grouped by interface.
pub(crate) fn find(
    name: &str,
    text: &str,
    mut known: Vec<InterfaceAddress>,
) -> Result<Vec<u8>, TemplateError> {
    let names: Vec<String> = known.iter().map(|one| one.interface.clone()).collect();
    known.order_by_cached_key(|one| names.iter().position(|name| *name == one.interface));
    let dot = list(known.clone()).unwrap_or(Value::Absent);
    let mut finder = Finder { known };
    let limits = Limits { steps: MAX_STEPS as u64, ..Limits::default() };
    let options = Options { limits, ..Options::default() };
    let template = Template::parse(name, text, ("", ""), &finder)?;
    template.execute(dot, &mut finder, options)
}

/// The go-sockaddr function library.
struct Finder {
    known: Vec<InterfaceAddress>,
}

type Find = fn(&Finder, &[Value]) -> Outcome;

const fn takes(takes: &'static [Type]) -> Signature {
    Signature { takes, rest: None }
}

const TWO_TEXTS_AND_LIST: Signature = takes(&[Text, Text, ADDRESSES]);

const FINDERS: &[(&str, Signature, Find)] = &[
    ("GetAllInterfaces", takes(&[]), |finder, _| list(finder.known.clone())),
    ("GetDefaultInterfaces", takes(&[]), |finder, _| list(finder.matching(|one| one.is_default))),
    ("GetPrivateInterfaces", takes(&[]), |finder, _| list(finder.usable(ranges::is_private))),
    ("GetPublicInterfaces", takes(&[]), |finder, _| list(finder.usable(ranges::is_public))),
    ("GetPrivateIP", takes(&[]), |finder, _| first_ip(&finder.usable(ranges::is_private))),
    ("GetPublicIP", takes(&[]), |finder, _| first_ip(&finder.usable(ranges::is_public))),
    ("GetPrivateIPs", takes(&[]), |finder, _| {
        all_ips(finder.matching(|one| ranges::is_private(one.address)))
    }),
    ("GetPublicIPs", takes(&[]), |finder, _| {
        all_ips(finder.matching(|one| ranges::is_public(one.address)))
    }),
    ("GetInterfaceIP", takes(&[Text]), |finder, values| {
        let mut found = finder.named(&text(&values[0]))?;
        found.retain(|one| ranges::is_forwardable(one.address));
        first_ip(&found)
    }),
    ("GetInterfaceIPs", takes(&[Text]), |finder, values| {
        let mut found = finder.named(&text(&values[0]))?;
        // A link-local address cannot be bound without a zone.
        found.retain(|one| !ranges::is_link_local(one.address) || one.address.is_ipv4());
        all_ips(found)
    }),
    ("include", TWO_TEXTS_AND_LIST, |_, values| filter(values, true)),
    ("exclude", TWO_TEXTS_AND_LIST, |_, values| filter(values, false)),
    ("sort", takes(&[Text, ADDRESSES]), |_, values| {
        list(select::sort(&text(&values[0]), addresses(&values[1])?)?)
    }),
    ("unique", takes(&[Text, ADDRESSES]), |_, values| {
        list(select::unique(&text(&values[0]), addresses(&values[1])?)?)
    }),
    ("limit", takes(&[Int, ADDRESSES]), |_, values| {
        let count = usize::try_from(values[0].whole().unwrap_or(0)).unwrap_or(0);
        list(addresses(&values[1])?.into_iter().take(count).collect())
    }),
    ("offset", takes(&[Any, ADDRESSES]), |_, values| {
        let offset = values[0].whole().or_else(|| text(&values[0]).parse().ok());
        let offset = offset.ok_or("invalid offset: expected an integer")?;
        let all = addresses(&values[1])?;
        let count = usize::try_from(offset.unsigned_abs()).unwrap_or(usize::MAX);
        let skipped = if offset < 0 { all.len().saturating_sub(count) } else { count };
        list(all.into_iter().skip(skipped).collect())
    }),
    ("math", TWO_TEXTS_AND_LIST, |_, values| {
        let (operation, operand) = (text(&values[0]), text(&values[1]));
        let apply = |one| address::math(&operation, &operand, one);
        list(addresses(&values[2])?.into_iter().map(apply).collect::<Result<_, _>>()?)
    }),
    ("attr", takes(&[Text, Any]), first_attribute),
    ("Attr", takes(&[Text, Any]), first_attribute),
    ("join", TWO_TEXTS_AND_LIST, |_, values| {
        let name = text(&values[0]);
        let all: Result<Vec<String>, String> =
            addresses(&values[2])?.iter().map(|one| address::attribute(one, &name)).collect();
        checked_join(&all?, text(&values[1]).as_bytes())
    }),
];

impl Library for Finder {
    fn signature(&self, name: &str) -> Option<Signature> {
        FINDERS.iter().find(|(known, ..)| *known == name).map(|(_, signature, _)| *signature)
    }

    fn call(&mut self, name: &str, values: &[Value], fuel: &mut Fuel) -> Outcome {
        let is_long =
            |value: &Value| matches!(value, Value::Text(t) if t.len() > MAX_ARGUMENT_BYTES);
        if values.iter().any(is_long) {
            return Err(format!("argument is longer than {MAX_ARGUMENT_BYTES} bytes"));
        }
        if matches!(name, "include" | "exclude" | "GetInterfaceIP" | "GetInterfaceIPs") {
            fuel.spend(PATTERN_COST)?;
        }
        fuel.spend(self.known.len())?;
        let (.., find) =
            FINDERS.iter().find(|(known, ..)| *known == name).ok_or("function is not defined")?;
        find(self, values)
    }
}

impl Finder {
    fn matching(&self, selector: impl Fn(&InterfaceAddress) -> bool) -> Vec<InterfaceAddress> {
        self.known.iter().filter(|one| selector(one)).cloned().collect()
    }

    /// Returns the addresses of a class on interfaces that are up: those of the default route
    /// first, then IPv4, then larger networks.
    fn usable(&self, class: fn(std::net::IpAddr) -> bool) -> Vec<InterfaceAddress> {
        let mut found = self.matching(|one| one.flags.contains(&"up") && class(one.address));
        found.order_by_key(|one| (!one.is_default, one.address.is_ipv6(), one.prefix));
        found
    }

    /// Returns the addresses of the interface `name`, IPv4 and larger networks first. If there is
    /// no such interface, `name` is a regular expression.
    fn named(&self, name: &str) -> Result<Vec<InterfaceAddress>, String> {
        let mut found = self.matching(|one| one.interface == name);
        if found.is_empty() {
            let pattern = regex::read(name)?;
            found = self.matching(|one| pattern.is_match(&one.interface));
        }
        found.order_by_key(|one| (one.address.is_ipv6(), one.prefix));
        Ok(found)
    }
}

fn first_ip(found: &[InterfaceAddress]) -> Outcome {
    checked_text(found.first().map(|one| one.address.to_string()).unwrap_or_default())
}

/// Joins the addresses with spaces, IPv4 and larger networks first.
fn all_ips(mut found: Vec<InterfaceAddress>) -> Outcome {
    found.order_by_key(|one| (one.address.is_ipv6(), one.prefix));
    checked_join(&found.iter().map(|one| one.address.to_string()).collect::<Vec<_>>(), b" ")
}

fn first_attribute(_: &Finder, values: &[Value]) -> Outcome {
    match addresses(&values[1])?.first() {
        Some(one) => checked_text(address::attribute(one, &text(&values[0]))?),
        None => checked_text(""),
    }
}

fn filter(values: &[Value], keeps: bool) -> Outcome {
    let is_selected = select::selector(&text(&values[0]), &text(&values[1]))?;
    list(addresses(&values[2])?.into_iter().filter(|one| is_selected(one) == keeps).collect())
}

fn text(value: &Value) -> String {
    match value {
        Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
        _ => String::new(),
    }
}

/// Returns the addresses in a list, or a single address as a list.
fn addresses(value: &Value) -> Result<Vec<InterfaceAddress>, String> {
    let items: &[Value] = match value {
        Value::List(list) => list,
        Value::Absent | Value::Nil => &[],
        single => std::slice::from_ref(single),
    };
    let all = items.iter().map(|item| item.downcast::<InterfaceAddress>().cloned());
    all.collect::<Option<_>>().ok_or_else(|| "argument is not an address".to_owned())
}

fn list(addresses: Vec<InterfaceAddress>) -> Outcome {
    Ok(Value::List(List::new(&ADDRESS, addresses.into_iter().map(Value::object).collect())?))
}
