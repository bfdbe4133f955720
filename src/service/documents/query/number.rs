//! Arithmetic on JSON numbers. Integers stay exact.

use crate::service::documents::json::integer;
use serde_json::Number;

/// Adds two numbers. Returns `None` on overflow.
pub(crate) fn sum(a: &Number, b: &Number) -> Option<Number> {
    match (a.as_i128(), b.as_i128()) {
        (Some(a), Some(b)) => integer(a + b),
        _ => Number::from_f64(a.as_f64()? + b.as_f64()?),
    }
}

/// Multiplies two numbers. Returns `None` on overflow.
pub(super) fn product(a: &Number, b: &Number) -> Option<Number> {
    match (a.as_i128(), b.as_i128()) {
        (Some(a), Some(b)) => integer(a.checked_mul(b)?),
        _ => Number::from_f64(a.as_f64()? * b.as_f64()?),
    }
}

/// The sum of many numbers. Rounding errors are compensated (Neumaier, 1974), so the order hardly matters.
#[derive(Default, Clone)]
pub(super) struct Total {
    count: u64,
    integers: i128,
    floats: Option<f64>,
    rounding_error: f64,
}

impl Total {
    pub(super) fn add(&mut self, number: &Number) {
        self.count += 1;
        if let Some(integer) = number.as_i128() {
            self.integers += integer;
            return;
        }
        let (old, new) = (self.floats.unwrap_or(0.0), number.as_f64().unwrap_or(0.0));
        let (large, small) = if old.abs() >= new.abs() { (old, new) } else { (new, old) };
        self.rounding_error += (large - (old + new)) + small;
        self.floats = Some(old + new);
    }

    fn float(&self) -> f64 {
        self.integers as f64 + self.floats.unwrap_or(0.0) + self.rounding_error
    }

    /// Returns the sum, or `None` beyond the range of floats. A sum beyond 64 bits becomes a float.
    pub(super) fn sum(&self) -> Option<Number> {
        integer(self.integers).filter(|_| self.floats.is_none()).or_else(|| Number::from_f64(self.float()))
    }

    /// Returns the average, or `None` without numbers.
    pub(super) fn average(&self) -> Option<Number> {
        Number::from_f64(self.float() / self.count as f64)
    }
}
