//! `flynn cluster build-env`

use std::collections::BTreeMap;

use flynn_types::build::{BUILD_ENV_APP, BUILD_ENV_PREFIX, CA_CERTIFICATE};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;

use crate::commands::env::apply_changes;
use crate::context::Context;
use crate::failure::Failure;
use crate::usage::Arguments;
use crate::{deploy, output, text_file};

/// Linux starts no program with a variable above 128 KiB.
const MAX_VALUE_BYTES: usize = 100 << 10;

pub(super) async fn run(context: &Context, arguments: &Arguments) -> Result<(), Failure> {
    let changes = match arguments.command()[1..] {
        ["set"] => settings(arguments)?,
        ["unset"] => arguments.values("<var>").into_iter().map(|name| (name.to_owned(), None)).collect(),
        _ => return list(context, arguments.has("--json")).await,
    };
    let controller = context.controller().await?;
    let mut release = deploy::base(&controller, BUILD_ENV_APP).await?;
    let changes = changes.into_iter().map(|(name, value)| (format!("{BUILD_ENV_PREFIX}{name}"), value));
    apply_changes(&mut release.env, changes);
    deploy::create(&controller, BUILD_ENV_APP, release).await?;
    output::message("The next builds of all apps use these settings.");
    Ok(())
}

fn settings(arguments: &Arguments) -> Result<Vec<(String, Option<String>)>, Failure> {
    let mut settings = Vec::new();
    for text in arguments.values("<var>=<val>") {
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
        let pair = text.split_once('=').filter(|(name, _)| is_name(name));
        let (name, value) = pair.ok_or_else(|| Failure::new(format!("{text:?} is not of the form NAME=VALUE")))?;
        settings.push((name.to_owned(), value.to_owned()));
    }
    if let Some(path) = arguments.value("--ca-cert") {
        let text = text_file::read_pem(path).map_err(|err| Failure::new(format!("{path}: {err}")))?;
        settings.push((CA_CERTIFICATE.to_owned(), text));
    }
    settings.into_iter().map(|(name, value)| check(&name, &value).map(|()| (name, Some(value)))).collect()
}

fn check(name: &str, value: &str) -> Result<(), Failure> {
    if value.len() > MAX_VALUE_BYTES {
        let failure = Failure::new(format!("{name} is longer than the limit of {} KiB", MAX_VALUE_BYTES >> 10));
        return Err(failure.hint("public certificate authorities are trusted anyway: give only your own"));
    }
    if name == CA_CERTIFICATE && value.contains("PRIVATE KEY-----") {
        return Err(Failure::new("the certificate comes with a private key, which every build could read: remove it"));
    }
    if name == CA_CERTIFICATE && CertificateDer::from_pem_slice(value.as_bytes()).is_err() {
        let failure = Failure::new("the certificate is not in PEM format");
        return Err(failure.hint("openssl x509 -in FILE -out ca.pem converts it"));
    }
    Ok(())
}

async fn list(context: &Context, as_json: bool) -> Result<(), Failure> {
    let controller = context.controller().await?;
    let release = deploy::current_with(&controller, BUILD_ENV_APP, |name| name.starts_with(BUILD_ENV_PREFIX)).await?;
    let settings = release.env.iter().filter_map(|(name, value)| Some((name.strip_prefix(BUILD_ENV_PREFIX)?, value)));
    if as_json {
        return output::print_json(&settings.collect::<BTreeMap<_, _>>());
    }
    output::print(&settings.map(|(name, value)| format!("{name}={}\n", value.trim_end())).collect::<String>())
}
