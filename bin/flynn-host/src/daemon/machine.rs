//! Queries systemd for the machine's state.

/// Whether the machine is shutting down, in which case jobs must be stopped.
pub(super) async fn machine_is_stopping() -> bool {
    if !std::path::Path::new("/run/systemd/system").is_dir() {
        return false;
    }
    let query = tokio::process::Command::new("systemctl").arg("is-system-running").kill_on_drop(true).output();
    match tokio::time::timeout(std::time::Duration::from_secs(5), query).await {
        Ok(Ok(output)) => output.stdout.trim_ascii() == b"stopping",
        Ok(Err(_)) | Err(_) => false,
    }
}
