//! Progress bars, on standard error.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// Returns a bar that is drawn by `template`. It shows only on a terminal, and only unless it `is_hidden`.
pub(super) fn styled_bar(total: Option<u64>, template: &str, is_hidden: bool) -> ProgressBar {
    let style = ProgressStyle::with_template(template);
    debug_assert!(style.is_ok(), "each template is a constant: {template}");
    let target = if is_hidden { ProgressDrawTarget::hidden() } else { ProgressDrawTarget::stderr() };
    ProgressBar::with_draw_target(total, target).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}
