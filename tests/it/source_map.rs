//! The pages for contributors name files of `src`. A move must not leave them pointing nowhere.

use std::fs;
use std::path::Path;

/// Returns the code spans of `text` that look like a path below one of the folders of `src`.
fn named_paths<'a>(text: &'a str, src: &Path) -> Vec<&'a str> {
    let is_path = |span: &&str| {
        let is_plain = span.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "_/.".contains(c));
        is_plain && span.split_once('/').is_some_and(|(folder, _)| !folder.is_empty() && src.join(folder).is_dir())
    };
    text.split('`').skip(1).step_by(2).filter(is_path).collect()
}

#[test]
fn the_pages_for_contributors_name_files_that_exist() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    for page in ["README.md", "DECISIONS.md"] {
        let text = fs::read_to_string(src.join(page)).expect("the page exists");
        let mut paths = named_paths(&text, &src);
        assert!(!paths.is_empty(), "no path was found in src/{page}, so nothing was checked");
        paths.retain(|path| !src.join(path).exists());
        assert!(paths.is_empty(), "src/{page} names files that do not exist: {paths:#?}");
    }
}
