//! Cases that this machine cannot run.

use std::io::Write;

/// Says that the present test has checked less than its name tells. The harness would hide what a passed test prints.
pub(crate) fn not_tested(why: &str) {
    let line = format!("NOT TESTED: {}: {why}\n", std::thread::current().name().unwrap_or("a test"));
    _ = std::io::stderr().write_all(line.as_bytes());
    // The scripts in `.ci` print this file at their end.
    if let Some(Ok(mut summary)) = std::env::var_os("SUMMARY").map(|it| std::fs::File::options().append(true).open(it))
    {
        _ = summary.write_all(line.as_bytes());
    }
}
