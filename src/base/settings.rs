//! One declaration for each setting.
//!
//! The macro [`settings!`] makes from one declaration: a struct with its defaults, the builder calls, the keys of a
//! configuration file, the environment variables, and the text of `nodewright config --example`.

use std::path::PathBuf;
use std::time::Duration;
use toml::Value;

/// A type that can be the value of a setting.
pub(crate) trait Setting: Sized {
    /// Whether the value names a file or a folder.
    const IS_PATH: bool = false;

    /// Describes the accepted values, for error messages.
    fn accepts() -> String;

    /// Reads a value of a configuration file.
    fn read(value: &Value) -> Option<Self>;

    /// Formats the value as TOML. Returns `None` if the key should be omitted from the file.
    fn write(&self) -> Option<String>;

    /// Converts the text of an environment variable into a TOML value.
    fn variable(text: &str) -> Value {
        toml_value(text)
    }
}

/// Parses `text` as a single TOML value. Any other text becomes a string.
pub(crate) fn toml_value(text: &str) -> Value {
    let table: Option<toml::Table> = format!("value = {text}").parse().ok();
    let mut entries = table.into_iter().flatten();
    // Nothing may follow the value: a line break in a variable would begin another key.
    let value = entries.next().filter(|_| entries.next().is_none());
    value.map_or_else(|| Value::String(text.into()), |(_, value)| value)
}

/// A setting of the section `S`.
pub(crate) struct Key<S> {
    pub(crate) name: &'static str,
    /// The lines of the comment in the declaration.
    pub(crate) about: &'static [&'static str],
    /// A value for the example file if the setting has no default; else empty.
    pub(crate) example: &'static str,
    pub(crate) is_path: bool,
    pub(crate) accepts: fn() -> String,
    pub(crate) variable: fn(&str) -> Value,
    /// Stores a value; returns false if the value is not accepted.
    pub(crate) set: fn(&mut S, &Value) -> bool,
    /// See [`Setting::write`].
    pub(crate) write: fn(&S) -> Option<String>,
}

/// The settings of one part of a node.
pub(crate) trait Section: Sized + 'static {
    /// The name of the table in a file; empty for the keys outside of tables.
    const NAME: &'static str;
    /// The lines of the comment in the declaration.
    const ABOUT: &'static [&'static str];
    /// All settings. In a table, the first one decides whether the node has this part.
    const KEYS: &'static [Key<Self>];
}

/// A setting with a wrong value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Wrong {
    /// The builder call that has set the wrong value, as text.
    pub(crate) call: String,
    pub(crate) problem: String,
    /// An example call with a valid value.
    pub(crate) fix: String,
}

impl Wrong {
    pub(crate) fn new(call: impl Into<String>, problem: impl ToString, fix: impl Into<String>) -> Self {
        Wrong { call: call.into(), problem: problem.to_string(), fix: fix.into() }
    }
}

/// Declares the settings of one part of a node; see [`self`].
///
/// Each builder call takes the type of its setting, unless `from` names another type and the conversion. `as` gives a
/// value for the example file where the default is to leave the key out.
macro_rules! settings {
    ($(#[doc = $what:literal])+ $section:ident = $name:literal {$(
        $(#[doc = $about:literal])+
        $key:ident: $type:ty = $default:expr $(, from |$given:ident: $from:ty| $into:expr)? $(, as $example:literal)?;
    )*}) => {
        $(#[doc = $what])+
        #[derive(Clone, PartialEq, Debug)]
        #[must_use]
        pub struct $section { $(pub(crate) $key: $type,)* }

        impl Default for $section {
            fn default() -> Self {
                $section { $($key: $default,)* }
            }
        }

        impl $section {
            $($crate::base::settings::builder_call! { [$($about)+] $key: $type $(, $given: $from, $into)? })*
        }

        impl $crate::base::settings::Section for $section {
            const NAME: &'static str = $name;
            const ABOUT: &'static [&'static str] = &[$($what),+];
            const KEYS: &'static [$crate::base::settings::Key<Self>] = &[$($crate::base::settings::key! {
                [$($about)+] $key: $type, concat!("" $(, $example)?), |section| section.$key
            }),*];
        }
    };
}

/// One builder call of a section.
macro_rules! builder_call {
    ([$($about:literal)+] $key:ident: $type:ty) => {
        $(#[doc = $about])+
        pub fn $key(mut self, $key: $type) -> Self {
            self.$key = $key;
            self
        }
    };
    ([$($about:literal)+] $key:ident: $type:ty, $given:ident: $from:ty, $into:expr) => {
        $(#[doc = $about])+
        pub fn $key(mut self, $given: $from) -> Self {
            self.$key = $into;
            self
        }
    };
}

/// A [`Key`] for the field of a struct. The last argument says where the field is.
macro_rules! key {
    ([$($about:literal)+] $key:ident: $type:ty, $example:expr, |$section:ident| $field:expr) => {
        $crate::base::settings::Key {
            name: stringify!($key),
            about: &[$($about),+],
            example: $example,
            is_path: <$type as $crate::base::settings::Setting>::IS_PATH,
            accepts: <$type as $crate::base::settings::Setting>::accepts,
            variable: <$type as $crate::base::settings::Setting>::variable,
            set: |$section, value| {
                <$type as $crate::base::settings::Setting>::read(value).map(|value| $field = value).is_some()
            },
            write: |$section| <$type as $crate::base::settings::Setting>::write(&$field),
        }
    };
}

pub(crate) use {builder_call, key, settings};

impl Setting for bool {
    fn accepts() -> String {
        "true or false".into()
    }

    fn read(value: &Value) -> Option<Self> {
        value.as_bool()
    }

    fn write(&self) -> Option<String> {
        Some(self.to_string())
    }
}

impl Setting for f64 {
    fn accepts() -> String {
        "a number".into()
    }

    fn read(value: &Value) -> Option<Self> {
        value.as_float().or_else(|| value.as_integer().map(|whole| whole as f64))
    }

    fn write(&self) -> Option<String> {
        Some(format!("{self:?}"))
    }
}

/// Whole numbers that fit into their type.
macro_rules! numbers {
    ($($number:ty, $accepts:literal;)*) => {$(
        impl Setting for $number {
            fn accepts() -> String {
                $accepts.into()
            }

            fn read(value: &Value) -> Option<Self> {
                <$number>::try_from(value.as_integer()?).ok()
            }

            fn write(&self) -> Option<String> {
                Some(self.to_string())
            }
        }
    )*};
}

numbers! {
    u8, "a whole number";
    u16, "a port from 0 to 65535";
    usize, "a whole number";
}

/// Reads a size such as `4096`, `1.5GiB` or `2 GB`, in bytes. `GB` is a power of 1,000. `GiB`, `Gi` and `G` are powers
/// of 1,024. A fraction of a byte is dropped.
pub(crate) fn size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic()).unwrap_or(text.len()));
    let factor = match unit.split_at_checked(1) {
        None | Some(("b", "")) => 1,
        Some((prefix, "b")) => 1000u128.pow(1 + "kmgt".find(prefix)? as u32),
        Some((prefix, "" | "i" | "ib")) => 1024u128.pow(1 + "kmgt".find(prefix)? as u32),
        Some(_) => return None,
    };
    let (whole, fraction) = number.trim().split_once('.').unwrap_or((number.trim(), ""));
    // Refuse a decimal point in a plain number of bytes, because `1.000` could mean a thousand.
    if factor == 1 && number.contains('.') {
        return None;
    }
    let scale = 10u128.checked_pow(fraction.len() as u32)?;
    u64::try_from(format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(factor)? / scale).ok()
}

/// `u64` settings are sizes in bytes.
impl Setting for u64 {
    fn accepts() -> String {
        "bytes as a number, \"64KiB\", \"1.5GiB\" or \"2GB\"".into()
    }

    fn read(value: &Value) -> Option<Self> {
        if let Some(number) = value.as_integer() {
            return u64::try_from(number).ok();
        }
        size(value.as_str()?)
    }

    fn write(&self) -> Option<String> {
        let unit = [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| {
            let size = 1 << shift;
            *self >= size && self.is_multiple_of(size)
        });
        Some(unit.map_or_else(|| self.to_string(), |(shift, unit)| format!("\"{}{unit}\"", self >> shift)))
    }
}

/// Reads `500ms`, `20s`, `1.5s`, `10m`, `2h`, `7d` or `1h 30m`, for files, variables, options and URLs alike.
pub(crate) fn duration(text: &str) -> Option<Duration> {
    // `humantime` panics if a sum overflows by exactly one second, as in `18446744073709551615s1000ms`. Such texts are
    // longer than this limit, so they never reach the parser.
    const TEXT_BYTES_MAX: usize = 24;
    (text.len() <= TEXT_BYTES_MAX).then(|| humantime::parse_duration(text).ok())?
}

impl Setting for Duration {
    fn accepts() -> String {
        "a duration as \"500ms\", \"5s\", \"2m\" or \"1h\"".into()
    }

    fn read(value: &Value) -> Option<Self> {
        duration(value.as_str()?)
    }

    fn write(&self) -> Option<String> {
        let ms = self.as_millis();
        let unit = [(3_600_000, "h"), (60_000, "m"), (1000, "s")]
            .into_iter()
            .find(|(of, _)| ms >= *of && ms.is_multiple_of(*of));
        let (of, unit) = unit.unwrap_or((1, "ms"));
        Some(format!("\"{}{unit}\"", ms / of))
    }

    fn variable(text: &str) -> Value {
        Value::String(text.into())
    }
}

impl Setting for String {
    fn accepts() -> String {
        "a text in quotes".into()
    }

    fn read(value: &Value) -> Option<Self> {
        value.as_str().map(str::to_string)
    }

    fn write(&self) -> Option<String> {
        Some(Value::String(self.clone()).to_string())
    }

    fn variable(text: &str) -> Value {
        Value::String(text.into())
    }
}

impl Setting for PathBuf {
    const IS_PATH: bool = true;

    fn accepts() -> String {
        String::accepts()
    }

    fn read(value: &Value) -> Option<Self> {
        value.as_str().map(PathBuf::from)
    }

    fn write(&self) -> Option<String> {
        self.display().to_string().write()
    }

    fn variable(text: &str) -> Value {
        String::variable(text)
    }
}

/// A setting that can be left out.
impl<T: Setting> Setting for Option<T> {
    const IS_PATH: bool = T::IS_PATH;

    fn accepts() -> String {
        T::accepts()
    }

    fn read(value: &Value) -> Option<Self> {
        T::read(value).map(Some)
    }

    fn write(&self) -> Option<String> {
        self.as_ref().and_then(T::write)
    }

    fn variable(text: &str) -> Value {
        T::variable(text)
    }
}

/// Commas separate the items in an environment variable.
impl Setting for Vec<String> {
    fn accepts() -> String {
        "a list of texts as [\"..\", \"..\"]".into()
    }

    fn read(value: &Value) -> Option<Self> {
        value.as_array()?.iter().map(String::read).collect()
    }

    fn write(&self) -> Option<String> {
        Some(Value::from(self.clone()).to_string())
    }

    fn variable(text: &str) -> Value {
        // A TOML array is accepted too. A leading bracket does not prove one, because an IPv6 address also begins so.
        if let list @ Value::Array(_) = toml_value(text) {
            return list;
        }
        let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
        Value::Array(items.map(|item| Value::String(item.to_string())).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    settings! {
        /// A part.
        Part = "part" {
            /// Its name.
            name: String = "one".into(), from |name: impl Into<String>| name.into();
            /// How large
            /// the part is.
            size: u64 = 4 << 20;
            /// A pause.
            pause: Option<Duration> = None, as "\"30s\"";
        }
    }

    #[test]
    fn one_declaration_makes_builder_calls_defaults_and_keys() {
        let mut part = Part::default().name("two").size(4 << 20).pause(Some(Duration::from_secs(90)));
        assert_eq!((part.name.as_str(), part.size), ("two", 4 << 20));
        let written: Vec<_> = Part::KEYS.iter().map(|key| (key.name, (key.write)(&part))).collect();
        let text = |text: &str| Some(text.to_string());
        assert_eq!(written, [("name", text("\"two\"")), ("size", text("\"4MiB\"")), ("pause", text("\"90s\""))]);
        assert_eq!((Part::ABOUT, Part::KEYS[1].about), (&[" A part."][..], &[" How large", " the part is."][..]));
        assert_eq!(Part::KEYS[2].example, "\"30s\"");
        let size = &Part::KEYS[1];
        assert!((size.set)(&mut part, &Value::from("64KiB")) && !(size.set)(&mut part, &Value::from(-1)));
        assert_eq!(part.size, 64 << 10);
    }

    #[test]
    fn sizes_read_as_people_write_them() {
        let sizes = [("2GB", 2_000_000_000), ("1.5GiB", 3 << 29), (" 512 m", 512 << 20), ("0.1kB", 100), ("7B", 7)];
        for (text, bytes) in sizes.into_iter().chain([("1Ti", 1 << 40), ("18446744073709551615", u64::MAX)]) {
            assert_eq!(size(text), Some(bytes), "{text}");
        }
        for text in ["", "GB", ".", "1.000", "1,5GB", "-1kB", "1e3", "1.2.3MB", "2 Gbit", "16777216TiB", "1é", "1kä"]
        {
            assert_eq!(size(text), None, "{text}");
        }
        let mut random = fastrand::Rng::with_seed(1);
        for bytes in std::iter::repeat_with(|| random.u64(..1 << 20) << random.u32(..40)).take(1000) {
            assert_eq!(bytes.write().and_then(|text| u64::read(&toml_value(&text))), Some(bytes));
        }
    }

    #[test]
    fn durations_need_a_unit() {
        let short = [("250us", 250), ("500ms", 500_000), ("1.5s", 1_500_000), ("0.1s", 100_000), ("20 s", 20_000_000)];
        for (text, micros) in short {
            assert_eq!(duration(text), Some(Duration::from_micros(micros)), "{text}");
        }
        for (text, minutes) in [("10m", 10), ("10min", 10), ("1.5h", 90), ("1h 30m", 90), ("7d", 7 * 24 * 60)] {
            assert_eq!(duration(text), Some(Duration::from_mins(minutes)), "{text}");
        }
        for text in ["", "5", "s", "-1s", "1,5s", "5x", "18446744073709551615s1000ms"] {
            assert_eq!(duration(text), None, "{text}");
        }
    }

    #[test]
    fn a_value_that_is_written_can_be_read() {
        fn both<T: Setting + PartialEq + std::fmt::Debug>(value: T, text: &str) {
            assert_eq!(value.write().as_deref(), Some(text));
            assert_eq!(T::read(&toml_value(text)).as_ref(), Some(&value), "{text}");
        }
        both(Duration::from_millis(1500), "\"1500ms\"");
        both(Duration::from_secs(600), "\"10m\"");
        both(Duration::from_secs(7200), "\"2h\"");
        both(1000u64, "1000");
        both(3u64 << 30, "\"3GiB\"");
        both("a \"b\"".to_string(), "'a \"b\"'");
        both(vec!["a".to_string(), "b".to_string()], "[\"a\", \"b\"]");
        assert_eq!(Vec::<String>::read(&Vec::<String>::variable("a, b,")), Some(vec!["a".into(), "b".into()]));
        assert_eq!(Vec::<String>::variable("[::1]:1,[::1]:2"), Value::from(vec!["[::1]:1", "[::1]:2"]));
    }
}
