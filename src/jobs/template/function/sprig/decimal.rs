//! Exact decimal arithmetic, in which 0.1 + 0.2 is 0.3. Pure: no I/O, clock or randomness.

use num_bigint::BigInt;

use crate::go::format_float;

/// A decimal number: its digits and the number of decimal places.
struct Decimal {
    digits: BigInt,
    places: u32,
}

impl Decimal {
    fn of(value: f64) -> Option<Self> {
        let text = format_float(value, 'f', None);
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        let digits = format!("{whole}{fraction}").parse().ok()?;
        Some(Self { digits, places: u32::try_from(fraction.len()).ok()? })
    }

    fn with_places(&self, places: u32) -> BigInt {
        &self.digits * BigInt::from(10).pow(places - self.places)
    }

    fn value(&self) -> f64 {
        format!("{}e-{}", self.digits, self.places).parse().unwrap_or(f64::NAN)
    }
}

fn calculate(a: f64, b: f64, of: impl Fn(&Decimal, &Decimal) -> Decimal) -> Option<f64> {
    Some(of(&Decimal::of(a)?, &Decimal::of(b)?).value())
}

fn aligned(a: &Decimal, b: &Decimal, of: impl Fn(BigInt, BigInt) -> BigInt) -> Decimal {
    let places = a.places.max(b.places);
    Decimal { digits: of(a.with_places(places), b.with_places(places)), places }
}

pub(super) fn add(a: f64, b: f64) -> f64 {
    calculate(a, b, |a, b| aligned(a, b, |a, b| a + b)).unwrap_or(a + b)
}

pub(super) fn subtract(a: f64, b: f64) -> f64 {
    calculate(a, b, |a, b| aligned(a, b, |a, b| a - b)).unwrap_or(a - b)
}

pub(super) fn multiply(a: f64, b: f64) -> f64 {
    let product = |a: &Decimal, b: &Decimal| Decimal {
        digits: &a.digits * &b.digits,
        places: a.places + b.places,
    };
    calculate(a, b, product).unwrap_or(a * b)
}
