//! The ACME account, which all routers share.

use instant_acme::{Account as Client, AccountBuilder, ExternalAccountKey, Key, NewAccount};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tracing::info;

use super::order::Context;
use super::{OrderError, Transport};
use crate::record::KeyPem;
use crate::store::{Account, ExternalAccount};

/// Returns the account. Registers it and updates its e-mail address if needed.
pub(super) async fn account(context: &Context<'_>, transport: &Transport) -> Result<Client, OrderError> {
    // Concurrent orders must not each create an account.
    let _one_at_a_time = context.accounts.lock().await;
    let directory = &context.settings.directory;
    let mut account = match context.lease.account(directory).await? {
        Some(account) => account,
        None => {
            let key = KeyPem::new(KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem());
            let account = Account { directory: directory.clone(), key, url: None, email: None };
            context.lease.put_account(&account).await?;
            account
        }
    };
    let client = match &account.url {
        Some(url) => load(&account, url, transport).await?,
        None => match context.lease.external_account().await? {
            Some(external) => register_bound(context, &mut account, &external, transport).await?,
            None => register(context, &mut account, transport).await?,
        },
    };
    if account.email != context.settings.email {
        update_contact(context, &mut account, &client).await?;
    }
    Ok(client)
}

/// Marks the account as unregistered, after the certificate authority has lost it.
pub(crate) async fn reset_account(context: &Context<'_>) -> Result<(), OrderError> {
    if let Some(account) = context.lease.account(&context.settings.directory).await? {
        context.lease.put_account(&Account { url: None, email: None, ..account }).await?;
    }
    Ok(())
}

fn builder(transport: &Transport) -> AccountBuilder {
    Client::builder_with_http(Box::new(transport.clone()))
}

fn pkcs8(account: &Account) -> Result<PrivatePkcs8KeyDer<'static>, OrderError> {
    let key = KeyPair::from_pem(account.key.expose())?;
    Ok(PrivatePkcs8KeyDer::from(key.serialize_der()))
}

async fn load(account: &Account, url: &str, transport: &Transport) -> Result<Client, OrderError> {
    let directory = account.directory.clone();
    let client = builder(transport).from_parts(url.to_owned(), pkcs8(account)?, directory).await;
    client.map_err(|err| OrderError::at("get the directory", &account.directory, err))
}

async fn register(context: &Context<'_>, account: &mut Account, transport: &Transport) -> Result<Client, OrderError> {
    let failed = |err| OrderError::at("register an account", &context.settings.directory, err);
    let der = pkcs8(account)?;
    let key = Key::from_pkcs8_der(der.clone_key()).map_err(failed)?;
    // Idempotent: a key that already has an account gets that account.
    let registered = builder(transport).create_from_key((key, der.into()), account.directory.clone()).await;
    let (client, _credentials) = registered.map_err(failed)?;
    account.url = Some(client.id().to_owned());
    context.lease.put_account(account).await?;
    info!(directory = account.directory, account = client.id(), "account with the certificate authority is registered");
    Ok(client)
}

/// Registers an account with an external account binding. The library generates its key, so it is stored afterwards.
async fn register_bound(
    context: &Context<'_>,
    account: &mut Account,
    external: &ExternalAccount,
    transport: &Transport,
) -> Result<Client, OrderError> {
    // Google's authority refuses an account without an address.
    let contact = contact(context);
    let contacts = Vec::from_iter(contact.as_deref());
    let new = NewAccount { contact: &contacts, terms_of_service_agreed: true, only_return_existing: false };
    let binding = ExternalAccountKey::new(external.kid.clone(), external.hmac_key());
    let registered = builder(transport).create(&new, account.directory.clone(), Some(&binding)).await;
    let (client, credentials) = registered
        .map_err(|err| OrderError::at("register an account for the external one", &account.directory, err))?;
    let key = KeyPair::from_pkcs8_der_and_sign_algo(credentials.private_key(), &PKCS_ECDSA_P256_SHA256)?;
    (account.key, account.url) = (KeyPem::new(key.serialize_pem()), Some(client.id().to_owned()));
    account.email.clone_from(&context.settings.email);
    context.lease.put_account(account).await?;
    let directory = &account.directory;
    let kid = &external.kid;
    info!(directory, account = client.id(), kid, "account with the certificate authority is registered and bound");
    Ok(client)
}

fn contact(context: &Context<'_>) -> Option<String> {
    context.settings.email.as_ref().map(|email| format!("mailto:{email}"))
}

async fn update_contact(context: &Context<'_>, account: &mut Account, client: &Client) -> Result<(), OrderError> {
    let contact = contact(context);
    let contacts = Vec::from_iter(contact.as_deref());
    let result = client.update_contacts(&contacts).await;
    result.map_err(|err| OrderError::at("update the e-mail address", &account.directory, err))?;
    account.email.clone_from(&context.settings.email);
    context.lease.put_account(account).await?;
    Ok(())
}
