//! Opens the user's browser.

use std::process::{Command, Stdio};

/// The program that opens URLs on this operating system.
const OPENER: (&str, &[&str]) = if cfg!(target_os = "macos") {
    ("open", &[])
} else if cfg!(windows) {
    ("rundll32", &["url.dll,FileProtocolHandler"])
} else {
    ("xdg-open", &[])
};

/// Opens a URL in the browser and returns whether that succeeded.
pub(crate) fn open(url: &str) -> bool {
    let mut opener = Command::new(OPENER.0);
    opener.args(OPENER.1).arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    opener.status().is_ok_and(|status| status.success())
}
