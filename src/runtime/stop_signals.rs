//! The signals that ask a process to stop: Ctrl-C, SIGTERM, and the SIGHUP of a closed terminal.

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

static HAS_ARRIVED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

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

/// Lets [`has_arrived`] report the signals. Call it after [`on_stop_signal`], whose handler still runs.
pub(crate) fn note_arrivals() -> std::io::Result<()> {
    let signals: &[std::ffi::c_int] = if ignores_hangup() { &[SIGINT, SIGTERM] } else { &[SIGINT, SIGTERM, SIGHUP] };
    signals.iter().try_for_each(|signal| signal_hook::flag::register(*signal, HAS_ARRIVED.clone()).map(drop))
}

/// Returns whether a signal has arrived. On a busy machine, its handler's thread may run much later.
pub(crate) fn has_arrived() -> bool {
    HAS_ARRIVED.load(Ordering::SeqCst)
}

fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|signals| signals & 1 == 1)
}

#[expect(unsafe_code, reason = "no library wraps this call safely")]
fn ignore_hangup() {
    const SIG_IGN: usize = 1;
    unsafe extern "C" {
        fn signal(number: std::ffi::c_int, handler: usize) -> usize;
    }
    // SAFETY: this is the signature in `signal.h`, and an ignored signal runs no code.
    unsafe { signal(SIGHUP, SIG_IGN) };
}
