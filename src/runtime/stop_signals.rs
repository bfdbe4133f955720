//! The signals that ask a process to stop: Ctrl-C, SIGTERM, and the SIGHUP of a closed terminal.
//!
//! Little is allowed inside a signal handler. So each signal only stores its number and writes one byte into a pipe. A
//! thread reads the pipe, and calls the process's handler once for each byte.

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use std::ffi::c_int;
use std::io::{self, Read};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Time limit for the warning of [`before_death`]. Its output may be a full pipe.
const WARNING_TIMEOUT: Duration = Duration::from_secs(1);

/// The number of the latest signal, or 0.
static LAST_SIGNAL: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);
/// `None` until the signals are caught. Locked, because [`on_stop_signal`] may replace the handler of [`before_death`].
static HANDLER: Mutex<Option<Handler>> = Mutex::new(None);

struct Handler {
    call: Arc<dyn Fn() + Send + Sync>,
    is_replaceable: bool,
}

/// Calls `handler` on a thread of its own, for each signal. An ignored SIGHUP stays ignored, so `nohup` works.
///
/// # Errors
/// The process has called this function before, or the system refuses a pipe or a thread.
pub(crate) fn on_stop_signal(handler: impl Fn() + Send + Sync + 'static) -> io::Result<()> {
    install(Handler { call: Arc::new(handler), is_replaceable: false })
}

/// Calls `warn` before a signal kills the process, until [`on_stop_signal`] is called. Does nothing in a process that
/// ignores Ctrl-C or SIGTERM, such as a script's job in the background.
///
/// # Errors
/// As [`on_stop_signal`].
pub(crate) fn before_death(warn: fn()) -> io::Result<()> {
    if is_ignored(SIGINT) || is_ignored(SIGTERM) {
        return Ok(());
    }
    let warn_and_die = move || {
        let (finished, is_finished) = flume::bounded::<()>(1);
        let _ = std::thread::Builder::new().spawn(move || (warn(), drop(finished)));
        let _ = is_finished.recv_timeout(WARNING_TIMEOUT);
        // A shell aborts a loop or script on Ctrl-C only if the signal has killed the command. So die of the signal
        // instead of exiting.
        let _ = signal_hook::low_level::emulate_default_handler(LAST_SIGNAL.load(Ordering::SeqCst) as c_int);
    };
    install(Handler { call: Arc::new(warn_and_die), is_replaceable: true })
}

/// Returns whether a caught signal has arrived. On a busy machine, the handler's thread may run much later.
pub(crate) fn has_arrived() -> bool {
    LAST_SIGNAL.load(Ordering::SeqCst) != 0
}

fn current_handler() -> MutexGuard<'static, Option<Handler>> {
    HANDLER.lock().unwrap_or_else(PoisonError::into_inner)
}

fn install(handler: Handler) -> io::Result<()> {
    let mut current = current_handler();
    match &*current {
        None => catch_signals()?,
        Some(Handler { is_replaceable: true, .. }) => {}
        Some(_) => return Err(io::Error::new(io::ErrorKind::AlreadyExists, "this process handles Ctrl-C already")),
    }
    *current = Some(handler);
    Ok(())
}

fn catch_signals() -> io::Result<()> {
    let (mut reader, writer) = io::pipe()?;
    // Create the descriptors and the thread, which can fail, before any handler is registered. A signal that is caught
    // while no thread reads the pipe would be lost.
    let signals = [SIGINT, SIGTERM].into_iter().chain((!is_ignored(SIGHUP)).then_some(SIGHUP));
    let writers: Vec<_> = signals.map(|signal| Ok((signal, writer.try_clone()?))).collect::<io::Result<_>>()?;
    std::thread::Builder::new().name("ctrl-c".into()).spawn(move || {
        while reader.read_exact(&mut [0]).is_ok() {
            let call = current_handler().as_ref().map(|handler| handler.call.clone());
            if let Some(call) = call {
                call();
            }
        }
    })?;
    for (signal, writer) in writers {
        // The actions of a signal run in this order, so the thread never wakes before the number is stored.
        signal_hook::flag::register_usize(signal, LAST_SIGNAL.clone(), signal as usize)?;
        signal_hook::low_level::pipe::register(signal, writer)?;
    }
    Ok(())
}

#[expect(unsafe_code, reason = "no library wraps this call safely")]
fn is_ignored(signal: c_int) -> bool {
    // SAFETY: zeros are a valid `sigaction`. Without a new action, the call only writes the present one into it.
    unsafe {
        let mut present: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, std::ptr::null(), &raw mut present) == 0 && present.sa_sigaction == libc::SIG_IGN
    }
}
