//! Reads the warnings that flynn-init logs for a job, such as that it listens on the wrong port.

use flynn_http_client::{ClientError, path_segment};
use futures_util::StreamExt as _;
use serde::Deserialize;

use crate::Client;

/// flynn-init logs little, so the last lines are enough.
const QUERY: &str = "stream_types=init&lines=100&job_id=";

/// A line of an app's log.
#[derive(Deserialize)]
struct Line {
    #[serde(default)]
    msg: String,
}

impl Client {
    /// Returns the warnings of the container's init, oldest first.
    pub async fn startup_warnings(&self, app: &str, job: &str) -> Result<Vec<String>, ClientError> {
        let mut log = self.log(app, &format!("{QUERY}{}", path_segment(job))).await?;
        let mut text = Vec::new();
        while let Some(chunk) = log.bytes.next().await.transpose()? {
            text.extend_from_slice(&chunk);
        }
        let lines = text.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice::<Line>(line).ok());
        Ok(lines.filter_map(|line| warning(&line.msg)).collect())
    }
}

/// Extracts the message from `lvl=warn msg="…" component=flynn-init`.
fn warning(line: &str) -> Option<String> {
    let quoted = line.strip_prefix("lvl=warn msg=")?.strip_suffix(" component=flynn-init")?;
    serde_json::from_str(quoted).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_init_warnings_are_extracted() {
        for (line, expected) in [
            (r#"lvl=warn msg="service \"web\" is down" component=flynn-init"#, Some(r#"service "web" is down"#)),
            (r#"lvl=info msg="registered" component=flynn-init"#, None),
            ("lvl=warn something else", None),
        ] {
            assert_eq!(warning(line).as_deref(), expected, "{line}");
        }
    }
}
