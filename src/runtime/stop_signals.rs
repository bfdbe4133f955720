//! The signals that ask a process to stop: Ctrl-C, SIGTERM, and the SIGHUP of a closed terminal.

/// Calls `handler` on a thread of its own, for each signal. An ignored SIGHUP stays ignored, so `nohup` works.
///
/// # Errors
/// The process handles these signals already.
pub(crate) fn on_stop_signal(handler: impl FnMut() + Send + 'static) -> Result<(), ctrlc::Error> {
    let outlives_terminal = ignores_hangup();
    ctrlc::set_handler(handler)?;
    if outlives_terminal {
        ignore_hangup();
    }
    Ok(())
}

fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|signals| signals & 1 == 1)
}

#[expect(unsafe_code, reason = "no library wraps this call safely")]
fn ignore_hangup() {
    const SIGHUP: std::ffi::c_int = 1;
    const SIG_IGN: usize = 1;
    unsafe extern "C" {
        fn signal(number: std::ffi::c_int, handler: usize) -> usize;
    }
    // SAFETY: this is the signature in `signal.h`, and an ignored signal runs no code.
    unsafe { signal(SIGHUP, SIG_IGN) };
}
