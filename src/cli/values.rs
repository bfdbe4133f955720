//! Values that people write on the command line: durations, sizes, faults.

use std::str::FromStr;
use std::time::Duration;

/// Reads `500ms`, `20s`, `1.5s`, `10m`, `2h`, `7d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    crate::base::settings::duration(text)
        .ok_or_else(|| format!("'{text}' is not a duration: write 500ms, 20s, 1.5s, 10m or 2h"))
}

/// Reads a size in bytes: `4096`, `64KiB`, `1.5GiB`, `2GB`.
pub fn size<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let bytes = crate::base::settings::size(text).and_then(|bytes| T::try_from(bytes).ok());
    bytes.ok_or_else(|| format!("'{text}' is not a size: write 4096, 64KiB, 1.5GiB or 2GB"))
}

/// Reads a [`size`] other than 0.
pub fn positive_size(text: &str) -> Result<u64, String> {
    size(text).and_then(|bytes| if bytes > 0 { Ok(bytes) } else { Err("the size must be at least 1".into()) })
}

/// Parses a rate per second, such as `100` or `0.25`.
pub fn rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (0.0..=1e6).contains(rate) && (*rate == 0.0 || *rate >= 1e-3));
    rate.ok_or_else(|| format!("'{text}' is not a rate: write a number from 0.001 to 1000000, or 0 for none"))
}

/// Formats a duration for display.
pub fn show(duration: Duration) -> String {
    let seconds = duration.as_secs_f64();
    match seconds {
        s if s < 1.0 => format!("{:.0}ms", s * 1000.0),
        s if s < 120.0 && s.fract() < 0.05 => format!("{s:.0}s"),
        s if s < 120.0 => format!("{s:.1}s"),
        s => format!("{:.0}m{:02.0}s", (s.round() / 60.0).floor(), s.round() % 60.0),
    }
}

/// A node and a time in the run: `2@5s`.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub struct NodeTime {
    /// The node, counted from 1.
    pub node: usize,
    /// When, from the start of the run.
    pub when: Duration,
}

impl FromStr for NodeTime {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (node, when) = text.split_once('@').ok_or_else(|| format!("'{text}' is not NODE@TIME, as in 2@5s"))?;
        Ok(NodeTime { node: node_number(node)?, when: duration(when)? })
    }
}

/// A node and a time span in the run: `3@6s..9s`.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The node, counted from 1.
    pub node: usize,
    /// Start of the span.
    pub from: Duration,
    /// End of the span.
    pub until: Duration,
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("'{text}' is not NODE@FROM..UNTIL, as in 3@6s..9s");
        let (node, span) = text.split_once('@').ok_or_else(wrong)?;
        let (from, until) = span.split_once("..").ok_or_else(wrong)?;
        let span = Span { node: node_number(node)?, from: duration(from)?, until: duration(until)? };
        if span.from >= span.until {
            return Err(format!("'{text}' ends before it begins"));
        }
        Ok(span)
    }
}

fn node_number(text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|n| *n > 0).ok_or_else(|| format!("'{text}' is not a node number: nodes count from 1"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_written() {
        assert_eq!(
            <Duration as crate::base::settings::Setting>::read(&"1d".into()),
            duration("24h").ok(),
            "also in a file"
        );
        assert_eq!(duration("500ms"), Ok(Duration::from_millis(500)));
        assert_eq!(duration("1.5s"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("10m"), Ok(Duration::from_secs(600)));
        for wrong in ["", "5", "s", "-1s", "1e400s", "5 parsecs", "infs"] {
            assert!(duration(wrong).is_err(), "{wrong}");
        }
        assert_eq!(show(Duration::from_millis(500)), "500ms");
        assert_eq!(show(Duration::from_secs(20)), "20s");
        assert_eq!(show(Duration::from_secs(605)), "10m05s");
    }

    #[test]
    fn rates_are_finite_and_not_negative() {
        assert_eq!(rate("0.25"), Ok(0.25));
        assert_eq!(rate("0"), Ok(0.0));
        for wrong in ["", "-1", "nan", "inf", "1e9", "1e-9", "fast"] {
            assert!(rate(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn faults_read_as_written() {
        assert_eq!("2@5s".parse(), Ok(NodeTime { node: 2, when: Duration::from_secs(5) }));
        assert_eq!(
            "3@6s..9s".parse(),
            Ok(Span { node: 3, from: Duration::from_secs(6), until: Duration::from_secs(9) })
        );
        assert!("0@5s".parse::<NodeTime>().is_err());
        assert!("2".parse::<NodeTime>().is_err());
        assert!("3@9s..6s".parse::<Span>().is_err());
        assert!("3@9s".parse::<Span>().is_err());
    }
}
