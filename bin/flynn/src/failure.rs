//! How commands fail.

use std::sync::atomic::Ordering;

use flynn_controller_client::ClientError;
use flynn_types::error::{ErrorCode, with_causes};

use crate::context::{self, TOKEN_VARIABLE, USES_TOKEN};
use crate::local::{AppSelectionError, ClusterSelectionError, Conflict, FileError, GitError};
use crate::oauth::OauthError;

/// Scripts look for these words.
const NOT_FOUND: &str = "controller: resource not found";

/// Why a command failed.
#[derive(Debug)]
pub(crate) enum Failure {
    Message {
        /// Matches the Go client where that has a message, because scripts compare it.
        text: String,
        /// A suggested next step, shown only on terminals.
        hint: Option<String>,
    },
    /// The process exits with this status and prints nothing more.
    Exit(u8),
}

impl Failure {
    /// Names what is missing, after the words that scripts look for.
    pub(crate) fn not_found(detail: impl std::fmt::Display) -> Self {
        Self::new(format!("{NOT_FOUND}: {detail}"))
    }

    /// The controller lacks the endpoint for an activity such as `list logins`.
    pub(crate) fn outdated_cluster(activity: &str) -> Self {
        Self::new(format!("this cluster cannot {activity}: update it"))
    }

    pub(crate) fn new(text: impl Into<String>) -> Self {
        Self::Message { text: text.into(), hint: None }
    }

    #[must_use]
    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        match self {
            Self::Message { text, hint: None } => Self::Message { text, hint: Some(hint.into()) },
            other => other,
        }
    }
}

/// Returns a message without the error codes of the API, which only scripts need.
pub(crate) fn for_people(text: &str) -> String {
    if text == NOT_FOUND {
        return "not found: it does not exist, or you have no access to it".to_owned();
    }

    // Later lines may be an app's output, which stays as it is.
    let (first_line, rest) = text.split_at(text.find('\n').unwrap_or(text.len()));
    let first_line = first_line.replacen(&format!("{NOT_FOUND}: "), "", 1);
    let mut message = String::new();
    for part in first_line.split_inclusive(": ") {
        let code = part.strip_suffix(": ").and_then(|word| serde_json::from_value(word.into()).ok());
        if matches!(code, None | Some(ErrorCode::Other(_))) {
            message += part;
        }
    }
    message + rest
}

/// Formats API errors as existing clients do.
impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Status { status: 401, .. } if USES_TOKEN.load(Ordering::Relaxed) => {
                Self::new(match context::variable(TOKEN_VARIABLE) {
                    Some(_) => "unauthorized: the token in FLYNN_TOKEN is wrong, has expired, or was revoked",
                    None => "unauthorized: your login has ended. Run `flynn login` to get new credentials.",
                })
            }
            ClientError::Status { status: 401, .. } => Self::new("unauthorized: the cluster does not accept the key")
                .hint("`flynn-host cli-add-command` on a host of the cluster prints the line that sets the right one"),
            // The response had no JSON body, so its message is not the controller's.
            ClientError::Status { status: 404, error } if error.code == ErrorCode::NotFound => {
                Self::new(NOT_FOUND)
            }
            ClientError::Status { error, .. } => {
                let text = format!("{}: {}", error.code.as_str(), error.message);
                match error.detail.as_ref().and_then(|detail| detail["reason"].as_str()) {
                    Some(reason) => Self::new(format!("{text}: {reason}")),
                    None => Self::new(text),
                }
            }
            ClientError::Connect { reason, .. } if reason.starts_with("pinned: ") => Self::new(reason).hint(
                "the cluster has another certificate than the one you trusted; if that is right, run `flynn cluster update-pin`, with `--clear` if it now has automatic certificates",
            ),
            ClientError::Connect { ref reason, .. } if reason.contains("certificate") => Self::new(error.to_string()).hint(
                "the cluster's certificate is not trusted: `flynn-host cli-add-command` on one of its hosts prints the line with its pin",
            ),
            error => Self::new(error.to_string()),
        }
    }
}

impl From<OauthError> for Failure {
    fn from(error: OauthError) -> Self {
        let text = with_causes(&error);
        if matches!(error, OauthError::Request(_)) && text.contains("certificate") {
            return Self::new(text).hint("log in with a browser, and copy the command with --tls-pin from that page");
        }
        // Not a hint, because existing clients print it for scripts too.
        Self::new(if error.needs_login() {
            format!("{text}\nReauthentication required. Run `flynn login` to get new credentials.")
        } else {
            text
        })
    }
}

impl From<flynn_oci::Error> for Failure {
    fn from(error: flynn_oci::Error) -> Self {
        Self::new(with_causes(&error))
    }
}

macro_rules! impl_from_errors {
    ($($error:ty),*) => {
        $(impl From<$error> for Failure {
            fn from(error: $error) -> Self {
                Self::new(error.to_string())
            }
        })*
    };
}
impl_from_errors!(
    flynn_archive::ArchiveError,
    flynn_backup::BackupError,
    FileError,
    GitError,
    Conflict,
    flynn_types::access::UnknownName,
    flynn_types::resource::InvalidResource,
    std::io::Error
);

impl From<ClusterSelectionError> for Failure {
    fn from(error: ClusterSelectionError) -> Self {
        let hint = match error {
            ClusterSelectionError::None => "`flynn-host bootstrap` ends with the line that adds its cluster here",
            ClusterSelectionError::Unknown(_) => "`flynn cluster` lists the configured clusters",
        };
        Self::new(error.to_string()).hint(hint)
    }
}

impl From<AppSelectionError> for Failure {
    fn from(error: AppSelectionError) -> Self {
        Self::new(error.to_string()).hint("`flynn apps` lists all apps; `flynn -a NAME …` is for one of them")
    }
}

#[cfg(test)]
mod tests {
    use super::for_people;

    #[test]
    fn people_read_errors_without_the_codes_of_the_api() {
        for (text, shown) in [
            ("validation_error: name is too long: use 63 letters", "name is too long: use 63 letters"),
            ("import shop: object_exists: the route exists", "import shop: the route exists"),
            ("controller: resource not found: shop has no resource db", "shop has no resource db"),
            ("unknown_error: web failed\nconflict: a line of the app", "web failed\nconflict: a line of the app"),
            ("my_file: conflict", "my_file: conflict"),
        ] {
            assert_eq!(for_people(text), shown);
        }
    }
}
