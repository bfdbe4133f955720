//! Benchmark results and their output formats.

use nodewright::cli::terminal::{Colour, Terminal};
use serde::Serialize;

/// A benchmark result with its baseline from the same run. Fields that do not apply are omitted from the JSON.
#[derive(Serialize, Clone, Debug, Default)]
pub struct Measurement {
    pub figure: String,
    /// In `unit`: the median of the rounds.
    pub value: f64,
    /// `1/s`, `B/s`, `us`, `ms`, `B`, `kB`, `MiB`, `times`, or `%` of one core.
    pub unit: &'static str,
    /// The baseline, in the same unit: the median of the rounds.
    pub roofline: f64,
    /// The median of the per-round ratios of value to baseline.
    pub ratio: f64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_us: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<f64>,
    /// That of the baseline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roofline_p99_us: Option<f64>,
    /// The highest peak resident memory of all measured nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rss_bytes_max: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clients: Option<usize>,
    /// Paired rounds.
    pub runs: usize,
}

impl Measurement {
    pub fn heading(terminal: &Terminal) {
        let text = format!("{:<22} {:>14} {:>14} {:>6}  rest", "figure", "value", "roofline", "ratio");
        terminal.line(&terminal.paint(Colour::Dim, &text));
    }

    /// Prints the result as a table row or as a JSON object.
    pub fn show(&self, terminal: &Terminal, json: bool) {
        if json {
            return terminal.json(self);
        }
        let mut rest = Vec::new();
        if let (Some(p50), Some(p99)) = (self.p50_us, self.p99_us) {
            rest.push(format!("p50 {p50:.1} us, p99 {p99:.1} us"));
        }
        if let Some(rss) = self.rss_bytes_max {
            rest.push(format!("{:.0} MiB", rss as f64 / (1 << 20) as f64));
        }
        if let Some(nodes) = self.nodes {
            rest.push(format!("{nodes} nodes"));
        }
        rest.push(format!("{} rounds", self.runs));
        terminal.line(&format!(
            "{:<22} {:>14} {:>14} {:>6.3}  {}",
            self.figure,
            quantity(self.value, self.unit),
            quantity(self.roofline, self.unit),
            self.ratio,
            rest.join(", ")
        ));
    }
}

/// `12.34 M/s`, `45.6 us`.
fn quantity(value: f64, unit: &str) -> String {
    let (scaled, prefix) = match value {
        v if unit.ends_with("/s") && v >= 1e9 => (v / 1e9, "G"),
        v if unit.ends_with("/s") && v >= 1e6 => (v / 1e6, "M"),
        v if unit.ends_with("/s") && v >= 1e3 => (v / 1e3, "k"),
        v => (v, ""),
    };
    format!("{scaled:.2} {prefix}{}", unit.trim_start_matches('1'))
}

/// Returns the median. For an even number of values, returns the higher of the two middle values.
pub fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

/// Returns the `q` quantile (0 to 1) of the sorted samples.
pub fn quantile(sorted: &[u64], q: f64) -> u64 {
    let at = ((sorted.len() as f64 * q) as usize).min(sorted.len().saturating_sub(1));
    sorted.get(at).copied().unwrap_or(0)
}
