//! The signals that ask a process to stop: Ctrl-C, SIGTERM, and the SIGHUP of a closed terminal.

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::ffi::c_int;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

/// Time for the last words. Their output may be a full pipe.
const LAST_WORDS_TIMEOUT: Duration = Duration::from_secs(1);

type Handler = Box<dyn FnMut() + Send>;

static HAS_ARRIVED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);
/// While the process has last words: the way for a handler to take their place.
static SUCCESSOR: Mutex<Option<flume::Sender<Handler>>> = Mutex::new(None);

/// Calls `handler` on a thread of its own, for each signal. An ignored SIGHUP stays ignored, so `nohup` works.
///
/// # Errors
/// The process handles these signals already.
pub(crate) fn on_stop_signal(handler: impl FnMut() + Send + 'static) -> Result<(), ctrlc::Error> {
    if let Some(successor) = SUCCESSOR.lock().unwrap_or_else(PoisonError::into_inner).take() {
        return successor.send(Box::new(handler)).map_err(|_| ctrlc::Error::MultipleHandlers);
    }
    let outlives_terminal = is_ignored(SIGHUP);
    ctrlc::set_handler(handler)?;
    if outlives_terminal {
        ignore_hangup();
    }
    Ok(())
}

/// Calls `last_words` before a signal kills the process, until [`on_stop_signal`] is called. Does nothing in a process that
/// ignores Ctrl-C or SIGTERM, such as a script's job in the background.
///
/// # Errors
/// The process handles these signals already.
pub(crate) fn before_death(last_words: fn()) -> Result<(), ctrlc::Error> {
    if is_ignored(SIGINT) || is_ignored(SIGTERM) {
        return Ok(());
    }
    let arrived: Arc<AtomicUsize> = Arc::default();
    let (successor, successors) = flume::bounded::<Handler>(1);
    let (signal, mut handler): (Arc<AtomicUsize>, Option<Handler>) = (arrived.clone(), None);
    on_stop_signal(move || {
        handler = handler.take().or_else(|| successors.try_recv().ok());
        if let Some(handler) = &mut handler {
            return handler();
        }
        let (said, is_said) = flume::bounded::<()>(1);
        let _ = std::thread::Builder::new().spawn(move || (last_words(), drop(said)));
        let _ = is_said.recv_timeout(LAST_WORDS_TIMEOUT);
        // The thread that got the signal wakes this one before it notes the number.
        let mut numbers = (0..1000).map(|_| {
            std::thread::sleep(Duration::from_millis(1));
            signal.load(Ordering::SeqCst) as c_int
        });
        let number: c_int = numbers.find(|number| *number != 0).unwrap_or(SIGINT);
        // A shell ends its loop only if the command has died of the signal.
        let _ = signal_hook::low_level::emulate_default_handler(number);
    })?;
    *SUCCESSOR.lock().unwrap_or_else(PoisonError::into_inner) = Some(successor);
    let note = |it: &c_int| signal_hook::flag::register_usize(*it, arrived.clone(), *it as usize).map(drop);
    handled().iter().try_for_each(note).map_err(ctrlc::Error::System)
}

/// Lets [`has_arrived`] report the signals. Call it after [`on_stop_signal`], whose handler still runs.
pub(crate) fn note_arrivals() -> std::io::Result<()> {
    handled().iter().try_for_each(|signal| signal_hook::flag::register(*signal, HAS_ARRIVED.clone()).map(drop))
}

/// Returns whether a signal has arrived. On a busy machine, its handler's thread may run much later.
pub(crate) fn has_arrived() -> bool {
    HAS_ARRIVED.load(Ordering::SeqCst)
}

fn handled() -> &'static [c_int] {
    if is_ignored(SIGHUP) { &[SIGINT, SIGTERM] } else { &[SIGINT, SIGTERM, SIGHUP] }
}

fn is_ignored(signal: c_int) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    ignored.is_some_and(|signals| signals >> (signal - 1) & 1 == 1)
}

#[expect(unsafe_code, reason = "no library wraps this call safely")]
fn ignore_hangup() {
    const SIG_IGN: usize = 1;
    unsafe extern "C" {
        fn signal(number: c_int, handler: usize) -> usize;
    }
    // SAFETY: this is the signature in `signal.h`, and an ignored signal runs no code.
    unsafe { signal(SIGHUP, SIG_IGN) };
}
