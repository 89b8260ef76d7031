//! Configures git for pushing to a cluster.

use std::path::PathBuf;

use crate::context::Context;
use crate::failure::Failure;
use crate::local::Cluster;

/// Returns where the cluster's CA certificate is stored for git.
fn ca_cert_path(name: &str) -> PathBuf {
    let name = crate::local::file_name(name);
    Context::directory().join("ca-certs").join(format!("{name}.pem"))
}

/// Makes git trust the cluster and use this program as its credential helper. With an empty `ca_cert`, git relies on
/// the system's certificate authorities.
pub(in crate::commands) fn set_up(context: &Context, cluster: &Cluster, ca_cert: &str) -> Result<(), Failure> {
    let path = ca_cert_path(&cluster.name);
    let has_ca_cert = !ca_cert.trim().is_empty();
    if has_ca_cert {
        let written =
            std::fs::create_dir_all(path.parent().unwrap_or(&path)).and_then(|()| std::fs::write(&path, ca_cert));
        written.map_err(|err| Failure::new(format!("Error writing CA certificate: {}: {err}", path.display())))?;
    }
    if cluster.git_url.is_empty() {
        return Ok(());
    }
    let url = &cluster.git_url;
    let set = |key: String, value: &str| {
        let done = context.git.run(["config", "--global", &key, value]);
        done.map(drop).map_err(|err| {
            if err.is_missing() {
                Failure::new("Executable 'git' was not found. Use --no-git to skip git configuration")
            } else {
                err.into()
            }
        })
    };
    if has_ca_cert {
        set(format!("http.{url}.sslCAInfo"), &path.to_string_lossy().replace('\\', "/"))?;
    }
    context.git.erase_credentials(url);
    set(format!("credential.{url}.helper"), &helper()?)
}

/// Returns the credential helper command.
fn helper() -> Result<String, Failure> {
    let program = std::env::current_exe().map_err(|err| Failure::new(format!("find this program: {err}")))?;
    let program = program.to_string_lossy().replace('\\', "/");
    let plain = program.chars().all(|c| c.is_alphanumeric() || "/._-+:".contains(c));
    // Other paths must be quoted for the shell that git starts.
    Ok(if plain {
        format!("{program} git-credentials")
    } else {
        format!("!'{}' git-credentials", program.replace('\'', r"'\''"))
    })
}

/// Undoes [`set_up`]. Missing settings are ignored.
pub(super) fn remove_config(context: &Context, cluster: &Cluster) {
    if cluster.git_url.is_empty() {
        return;
    }
    for part in ["http", "credential"] {
        let section = format!("{part}.{}", cluster.git_url);
        let _ = context.git.run(["config", "--global", "--remove-section", &section]);
    }
    context.git.erase_credentials(&cluster.git_url);
}
