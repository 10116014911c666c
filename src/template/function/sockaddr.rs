//! `sockaddr`: selects host addresses with a nested go-sockaddr template, such as `{{sockaddr
//! "GetAllInterfaces | include \"name\" \"^wg0$\" | attr \"address\""}}`.
//! Pure: no I/O, clock or randomness.

use std::net::IpAddr;

use super::{Function, Outcome, checked_join, checked_text, regex, variadic};
use crate::data_source::InterfaceAddress;
use crate::dependency::Dependency;
use crate::go::Type::{self, Int, Text};
use crate::go::{
    Fuel, Library, Limits, List, Object, Options, Signature, Template, TemplateError, Value,
};

const ADDRESSES: Type = Type::List(&Type::Object("sockaddr.IfAddr"));

/// Fuel limit of the nested template. The calling template is charged the full amount.
const MAX_STEPS: usize = 100_000;
/// Fuel cost of compiling a pattern.
const PATTERN_COST: usize = 10_000;

pub(super) const FUNCTIONS: &[Function] = &[variadic(&["sockaddr"], &[], Text, |call| {
    call.fuel.spend(MAX_STEPS)?;
    let words: Result<Vec<&str>, String> = (0..call.values.len()).map(|at| call.text(at)).collect();
    let answer = call.functions.source.addresses();
    let known = call.functions.read(Dependency::Addresses, answer)?.unwrap_or_default();
    let text = format!("{{{{{}}}}}", words?.join(" "));
    checked_text(find("sockaddr", &text, known).map_err(|error| error.message)?)
})];

/// Executes a template that has only the go-sockaddr functions, over the given addresses.
pub(crate) fn find(
    name: &str,
    text: &str,
    known: Vec<InterfaceAddress>,
) -> Result<Vec<u8>, TemplateError> {
    let mut finder = Finder { known };
    let limits = Limits { steps: MAX_STEPS as u64, ..Limits::default() };
    let options = Options { limits, ..Options::default() };
    let template = Template::parse(name, text, ("", ""), &finder)?;
    template.execute(Value::Absent, &mut finder, options)
}

/// The go-sockaddr function library.
struct Finder {
    known: Vec<InterfaceAddress>,
}

type Find = fn(&Finder, &[Value]) -> Outcome;

const fn takes(takes: &'static [Type]) -> Signature {
    Signature { takes, rest: None }
}

const FILTER: Signature = takes(&[Text, Text, ADDRESSES]);

const FINDERS: &[(&str, Signature, Find)] = &[
    ("GetAllInterfaces", takes(&[]), |finder, _| finder.list(|_| true)),
    ("GetDefaultInterfaces", takes(&[]), |finder, _| finder.list(|one| one.is_default)),
    ("GetPrivateInterfaces", takes(&[]), |finder, _| finder.list(is_private)),
    ("GetPublicInterfaces", takes(&[]), |finder, _| finder.list(is_public)),
    ("GetPrivateIP", takes(&[]), |finder, _| finder.first(is_private)),
    ("GetPublicIP", takes(&[]), |finder, _| finder.first(is_public)),
    ("GetPrivateIPs", takes(&[]), |finder, _| finder.all(is_private)),
    ("GetPublicIPs", takes(&[]), |finder, _| finder.all(is_public)),
    ("GetInterfaceIP", takes(&[Text]), |finder, values| {
        let name = text(&values[0]);
        finder.first(|one| one.interface == name && is_forwardable(one))
    }),
    ("GetInterfaceIPs", takes(&[Text]), |finder, values| {
        let name = text(&values[0]);
        finder.all(|one| one.interface == name && is_forwardable(one))
    }),
    ("include", FILTER, |_, values| filter(values, true)),
    ("exclude", FILTER, |_, values| filter(values, false)),
    ("sort", takes(&[Text, ADDRESSES]), |_, values| sort(&text(&values[0]), items(&values[1]))),
    ("limit", takes(&[Int, ADDRESSES]), |_, values| {
        let count = usize::try_from(values[0].whole().unwrap_or(0)).unwrap_or(0);
        list(items(&values[1]).iter().take(count).cloned().collect())
    }),
    ("offset", takes(&[Int, ADDRESSES]), |_, values| {
        let count = usize::try_from(values[0].whole().unwrap_or(0)).unwrap_or(0);
        list(items(&values[1]).iter().skip(count).cloned().collect())
    }),
    ("attr", takes(&[Text, ADDRESSES]), |_, values| match items(&values[1]).first() {
        Some(one) => checked_text(Attribute::of(one, &text(&values[0]))?.text()),
        None => checked_text(""),
    }),
    ("join", takes(&[Text, Text, ADDRESSES]), |_, values| {
        let name = text(&values[0]);
        let all: Result<Vec<String>, String> =
            items(&values[2]).iter().map(|one| Ok(Attribute::of(one, &name)?.text())).collect();
        checked_join(&all?, text(&values[1]).as_bytes())
    }),
];

impl Library for Finder {
    fn signature(&self, name: &str) -> Option<Signature> {
        FINDERS.iter().find(|(known, ..)| *known == name).map(|(_, signature, _)| *signature)
    }

    fn call(&mut self, name: &str, values: &[Value], fuel: &mut Fuel) -> Outcome {
        if matches!(name, "include" | "exclude") {
            fuel.spend(PATTERN_COST)?;
        }
        let (.., find) =
            FINDERS.iter().find(|(known, ..)| *known == name).ok_or("function is not defined")?;
        find(self, values)
    }
}

impl Finder {
    /// Returns the matching addresses: default-route interfaces first, then IPv4, then larger
    /// networks.
    fn found(&self, selector: impl Fn(&InterfaceAddress) -> bool) -> Vec<InterfaceAddress> {
        let mut found: Vec<_> = self.known.iter().filter(|one| selector(one)).cloned().collect();
        found.sort_by_key(|one| (!one.is_default, one.address.is_ipv6(), one.prefix));
        found
    }

    fn list(&self, selector: impl Fn(&InterfaceAddress) -> bool) -> Outcome {
        list(self.found(selector).into_iter().map(Value::object).collect())
    }

    fn first(&self, selector: impl Fn(&InterfaceAddress) -> bool) -> Outcome {
        let found = self.found(selector);
        checked_text(found.first().map(|one| one.address.to_string()).unwrap_or_default())
    }

    fn all(&self, selector: impl Fn(&InterfaceAddress) -> bool) -> Outcome {
        let found = self.found(selector);
        checked_text(found.iter().map(|one| one.address.to_string()).collect::<Vec<_>>().join(" "))
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Text(text) => String::from_utf8_lossy(text).into_owned(),
        _ => String::new(),
    }
}

fn items(value: &Value) -> &[Value] {
    match value {
        Value::List(list) => list,
        _ => &[],
    }
}

fn list(items: Vec<Value>) -> Outcome {
    Ok(Value::List(List::new(&Type::Object("sockaddr.IfAddr"), items)?))
}

/// Whether the address is routable from other hosts.
fn is_forwardable(one: &InterfaceAddress) -> bool {
    let is_local = match one.address {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast() || ip.is_documentation(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !is_local
        && !one.address.is_loopback()
        && !one.address.is_unspecified()
        && !one.address.is_multicast()
}

fn is_private(one: &InterfaceAddress) -> bool {
    let is_private = match one.address {
        // 100.64.0.0/10 is the carrier-grade NAT range.
        IpAddr::V4(ip) => ip.is_private() || ip.octets()[0] == 100 && ip.octets()[1] & 0xc0 == 64,
        IpAddr::V6(ip) => ip.is_unique_local(),
    };
    is_private && is_forwardable(one)
}

fn is_public(one: &InterfaceAddress) -> bool {
    is_forwardable(one) && !is_private(one)
}

/// A sortable attribute of an address.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Attribute {
    Number(u128),
    Address(IpAddr),
    Text(String),
}

impl Attribute {
    fn of(one: &Value, name: &str) -> Result<Self, String> {
        let address: &InterfaceAddress = one.downcast().ok_or("argument is not an address")?;
        Ok(match name {
            "name" => Self::Text(address.interface.clone()),
            "address" => Self::Address(address.address),
            "type" if address.address.is_ipv4() => Self::Text("IPv4".to_owned()),
            "type" => Self::Text("IPv6".to_owned()),
            "flags" => Self::Text(address.flags.join("|")),
            "size" => {
                let bits = if address.address.is_ipv4() { 32 } else { 128 };
                let free = bits - u32::from(address.prefix).min(bits);
                Self::Number(1u128.checked_shl(free).unwrap_or(u128::MAX))
            }
            _ => return Err(format!("unknown address attribute {name:?}")),
        })
    }

    fn text(&self) -> String {
        match self {
            Self::Number(number) => number.to_string(),
            Self::Address(address) => address.to_string(),
            Self::Text(text) => text.clone(),
        }
    }
}

/// Implements `include` and `exclude`. The selector is a regular expression, except for `type` and
/// `flags`, which take keywords.
fn filter(values: &[Value], keeps: bool) -> Outcome {
    const FLAGS: [&str; 5] = ["up", "loopback", "broadcast", "multicast", "pointToPoint"];
    let (name, selector) = (text(&values[0]), text(&values[1]));
    let is_word = matches!(name.as_str(), "type" | "flags");
    let pattern = regex::read(&selector)?;
    if name == "flags"
        && let Some(unknown) = selector.split('|').find(|flag| !FLAGS.contains(flag))
    {
        return Err(format!("unknown flag {unknown:?}"));
    }
    let mut kept = Vec::new();
    for one in items(&values[2]) {
        let found = Attribute::of(one, &name)?.text();
        let has = |word: &str| found.split('|').any(|own| own.eq_ignore_ascii_case(word));
        let is_selected =
            if is_word { selector.split('|').all(has) } else { pattern.is_match(&found) };
        if is_selected == keeps {
            kept.push(one.clone());
        }
    }
    list(kept)
}

/// Implements `sort "type,-size"`.
fn sort(keys: &str, addresses: &[Value]) -> Outcome {
    let mut sorted = addresses.to_vec();
    for key in keys.split(',').rev() {
        let name = key.trim_start_matches(['+', '-']);
        let mut keyed = Vec::with_capacity(sorted.len());
        for one in sorted {
            keyed.push((Attribute::of(&one, name)?, one));
        }
        keyed.sort_by(|(a, _), (b, _)| if key.starts_with('-') { b.cmp(a) } else { a.cmp(b) });
        sorted = keyed.into_iter().map(|(_, one)| one).collect();
    }
    list(sorted)
}

impl Object for InterfaceAddress {
    fn type_name(&self) -> &'static str {
        "sockaddr.IfAddr"
    }

    fn member(&self, _: &str, _: &[Value]) -> Option<Outcome> {
        None
    }

    fn text(&self) -> Option<String> {
        Some(format!("{}/{} {}", self.address, self.prefix, self.interface))
    }
}
