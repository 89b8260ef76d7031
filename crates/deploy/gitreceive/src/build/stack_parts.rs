//! Chooses the parts of the stack that a build gets, and has the hosts download them.

use std::collections::BTreeMap;
use std::time::Duration;

use flynn_controller_client::ClientError;
use flynn_types::error::with_causes;
use flynn_types::image::Artifact;
use flynn_types::parts::{self, NewDownload, Parts};
use tokio::time::Instant;

use crate::build::run_job::BuildContext;
use crate::build::stack_images::Stack;
use crate::error::ReceiveError;

/// The environment variable that names parts besides those that the build finds necessary.
pub(crate) const PARTS_VAR: &str = "FLYNN_STACK_PARTS";
const ALL: &str = "all";
/// Each report is a line of the build's log.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stack has no part {name:?}: set {PARTS_VAR} to {ALL}, or to some of {offered}")]
pub struct UnknownPart {
    name: String,
    offered: String,
}

/// Returns the parts with which a build starts. `None` stands for the whole stack.
///
/// An app never loses a part unless its variable names others, because its code may use the part in ways that no build sees.
pub(crate) fn initial(
    offered: &Parts,
    env: &BTreeMap<String, String>,
    last_slug: Option<&Artifact>,
) -> Result<Option<Parts>, UnknownPart> {
    if offered.is_empty() {
        return Ok(None);
    }

    let named = env.get(PARTS_VAR).map(|list| parts::parse(list)).unwrap_or_default();
    if named.contains(ALL) {
        return Ok(None);
    }
    if let Some(name) = named.difference(offered).next() {
        return Err(UnknownPart { name: name.clone(), offered: to_text(offered) });
    }

    match last_slug {
        Some(slug) if named.is_empty() => Ok(parts::chosen_by(std::slice::from_ref(slug))),
        _ => Ok(Some(named)),
    }
}

/// Waits until all hosts have these parts of the stack's images. Messages name those in `new`.
pub(crate) async fn download(
    context: &BuildContext<'_>,
    stack: &Stack,
    chosen: Option<&Parts>,
    new: &Parts,
) -> Result<(), ReceiveError> {
    let what = match new.len() {
        0 => format!("the stack {}", stack.name),
        1 => format!("the stack's part {}", to_text(new)),
        _ => format!("the stack's parts {}", to_text(new)),
    };
    let request = NewDownload {
        artifacts: vec![stack.builder.to_string(), stack.runner.to_string()],
        parts: chosen.map(|parts| parts.iter().cloned().collect()),
        ..NewDownload::default()
    };

    let out = context.out;
    let mut reported_at = None::<Instant>;
    let report = |download| {
        if reported_at.is_none() {
            out.print_line(&format!("-----> Downloading {what}, which this cluster uses for the first time"));
        }
        if reported_at.is_none_or(|time| time.elapsed() >= REPORT_INTERVAL) {
            out.print_line(&format!("       {download}"));
            reported_at = Some(Instant::now());
        }
    };

    out.waits_for(&format!("the download of {what}"));
    let downloaded = context.config.controller.download(&context.app.id, &request, report).await;
    downloaded.map_err(|err| match err {
        ClientError::Status { error, .. } => ReceiveError::Download { what, reason: error.message },
        err => ReceiveError::Download { what, reason: with_causes(&err) },
    })
}

pub(crate) fn to_text(parts: &Parts) -> String {
    parts::to_list(parts).replace(',', ", ")
}

#[cfg(test)]
mod tests {
    use flynn_types::image::ImageManifest;

    use super::*;

    #[test]
    fn a_new_app_starts_without_parts_and_an_existing_app_keeps_its_own() {
        let slug = |list: Option<&str>| {
            let meta = list.map(|list| (parts::PARTS.to_owned(), list.to_owned())).into_iter().collect();
            Artifact { manifest: Some(ImageManifest { meta, ..ImageManifest::default() }), ..Artifact::default() }
        };

        for (named, last_slug, expected) in [
            ("", None, ""),
            ("", Some(slug(None)), ALL),
            ("", Some(slug(Some("c,python"))), "c, python"),
            ("python", Some(slug(None)), "python"),
            ("c, all", Some(slug(Some("c"))), ALL),
            ("node", None, r#"the stack has no part "node": set FLYNN_STACK_PARTS to all, or to some of c, python"#),
        ] {
            let env = [(PARTS_VAR.to_owned(), named.to_owned())].into();
            let actual = match initial(&parts::parse("c,python"), &env, last_slug.as_ref()) {
                Ok(chosen) => chosen.as_ref().map_or(ALL.to_owned(), to_text),
                Err(err) => err.to_string(),
            };
            assert_eq!(actual, expected);
        }
    }
}
