//! Drives a real Chromium for the tests and the benchmark of the pages.
//!
//! The driver speaks the DevTools protocol over `--remote-debugging-pipe`. Chromium exits when the pipe closes, so even
//! a killed test leaves no process behind. All methods panic on failure, and wait for at most 60 s.
//!
//! A test that uses this module has `#[ignore = "needs Chromium"]`, and the word `browser` in its path.
//!
//! | file | content |
//! |---|---|
//! | `connection` | commands, answers and reported errors on the pipe |
//! | `tab` | navigation, scripts, emulation, screenshots |
//! | `input` | mouse, keyboard and file inputs |
//! | `audit` | names of controls, overflow, contrast |

mod audit;
mod connection;
mod input;
mod tab;

pub use audit::Control;
pub use tab::{Colours, Tab};

use connection::Connection;
use serde_json::json;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Longest wait for an answer or a condition.
const PATIENCE: Duration = Duration::from_secs(60);

const FLAGS: [&str; 13] = [
    "--headless",
    "--remote-debugging-pipe",
    // The sandbox does not start for root or in containers. The tests open only their own pages.
    "--no-sandbox",
    "--no-first-run",
    "--no-startup-window",
    "--no-proxy-server",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--disable-extensions",
    // Otherwise each window loads two more pages for its address bar.
    "--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIOmniboxFullPopup",
    "--disable-component-update",
    "--password-store=basic",
    "--hide-scrollbars",
];

/// A headless Chromium with a fresh profile. Dropping the value ends the process and deletes the profile.
pub struct Browser {
    connection: Connection,
    process: Mutex<Child>,
    profile: PathBuf,
}

impl Browser {
    /// Returns the path of the installed Chromium.
    pub fn program() -> Option<PathBuf> {
        let names = ["chromium", "chromium-browser", "google-chrome"];
        let path = std::env::var_os("PATH")?;
        std::env::split_paths(&path).flat_map(|folder| names.map(|name| folder.join(name))).find(|file| file.is_file())
    }

    /// Starts Chromium and waits for its first answer.
    pub fn start() -> Browser {
        static STARTED: AtomicU32 = AtomicU32::new(0);
        let program = Self::program().expect("Chromium is missing: run `apt-get install chromium`");
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let profile = std::env::temp_dir().join(format!("nodewright-browser-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&profile).expect("a folder for the profile");
        let log = profile.join("output.txt");
        let (near, far) = UnixStream::pair().expect("a socket pair");
        // Chromium reads descriptor 3 and writes descriptor 4. A shell can arrange this without unsafe code.
        let process = Command::new("sh")
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&0 </dev/null >&2"#])
            .arg(program)
            .args(FLAGS)
            .arg(format!("--user-data-dir={}", profile.display()))
            .stdin(OwnedFd::from(far))
            .stderr(std::fs::File::create(&log).expect("a log file"))
            .spawn()
            .expect("a shell starts");
        let browser = Browser { connection: Connection::new(near), process: Mutex::new(process), profile };
        if let Err(why) = browser.connection.call(None, "Browser.getVersion", json!({})) {
            panic!("Chromium did not start: {why}\n{}", std::fs::read_to_string(log).unwrap_or_default());
        }
        browser
    }

    /// Opens a blank tab of 1280 by 900 pixels. All tabs are visible, and share their cookies.
    pub fn tab(&self) -> Tab {
        Tab::new(self.connection.clone())
    }

    /// Opens `url` in a new tab, and waits until the page has loaded.
    pub fn open(&self, url: &str) -> Tab {
        let tab = self.tab();
        tab.goto(url);
        tab
    }

    /// Returns the folder in which Chromium stores its cache, cookies and history.
    pub fn profile(&self) -> &Path {
        &self.profile
    }

    /// Ends Chromium in an orderly way, so that the profile on the disk is complete.
    pub fn quit(&self) {
        _ = self.connection.call(None, "Browser.close", json!({}));
        let mut process = self.process.lock().unwrap_or_else(PoisonError::into_inner);
        if poll(|| process.try_wait().transpose()).is_none() {
            _ = process.kill();
            _ = process.wait();
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        self.quit();
        // Chromium's child processes may still write for a moment.
        poll(|| (std::fs::remove_dir_all(&self.profile).is_ok() || !self.profile.exists()).then_some(()));
    }
}

/// Repeats `attempt` until it returns a value. Returns `None` after [`PATIENCE`].
fn poll<T>(mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = attempt();
        if found.is_some() || Instant::now() > deadline {
            return found;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}
