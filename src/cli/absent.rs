//! Commands that are missing from this build, because they need another Cargo feature.

/// Optional commands: the name, whether this build contains the command, and its feature.
const OPTIONAL: [(&str, bool, &str); 10] = [
    ("actors", cfg!(feature = "actors"), "actors"),
    ("cloud", cfg!(feature = "cloud"), "cloud"),
    ("cluster", cfg!(feature = "ring"), "ring"),
    ("demo", cfg!(feature = "cloud"), "cloud"),
    ("peer", cfg!(feature = "cloud"), "cloud"),
    ("docs", cfg!(feature = "http"), "http"),
    ("ring", cfg!(feature = "ring"), "ring"),
    ("run", cfg!(feature = "ring"), "ring"),
    ("set-network", cfg!(feature = "ring"), "ring"),
    ("stego", cfg!(feature = "stego"), "stego"),
];

/// Returns how to get the command `name`, if another build contains the command.
pub(super) fn explain(name: &str) -> Option<String> {
    let (_, _, feature) = OPTIONAL.iter().find(|(command, contained, _)| *command == name && !contained)?;
    Some(format!(
        "this small build has no command '{name}'. Run ./Build.sh for all commands, then \
         target/image/nodewright {name}. (The command needs the feature `{feature}`.)"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_commands_that_are_not_compiled_are_explained() {
        for (name, contained, feature) in OPTIONAL {
            let answer = explain(name);
            assert_eq!(answer.is_none(), contained, "{name}");
            assert!(answer.is_none_or(|text| text.contains("./Build.sh") && text.contains(feature)), "{name}");
        }
        assert_eq!(explain("mesh"), None);
        assert_eq!(explain("no-such-command"), None);
    }
}
