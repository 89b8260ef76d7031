//! Logs in to a server with SCRAM-SHA-256 (RFC 7677), and sends it commands as `OP_MSG`.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, RawDocument, doc};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::error::{MongoError, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
const OP_MSG: u32 = 2013;
/// The length, two ids, the operation and the flags have four bytes each. One more byte says that a document follows.
const HEADER_BYTES: usize = 21;
const MAX_MESSAGE_BYTES: usize = 48_000_000;

/// A connection must be dropped after a command was cancelled, or has failed other than by a refusal.
#[derive(Debug)]
pub struct Connection(TcpStream);

impl Connection {
    /// Logs in as a user of `database`. The name and the password must need no escaping.
    pub async fn open(address: SocketAddr, database: &str, user: &str, password: &str) -> Result<Self> {
        let mut connection = Self(within(CONNECT_TIMEOUT, TcpStream::connect(address)).await?);

        let nonce = hex::encode(rand::random::<[u8; 18]>());
        let greeting = format!("n={user},r={nonce}");
        let start = doc! {
            "saslStart": 1,
            "mechanism": "SCRAM-SHA-256",
            "payload": binary(format!("n,,{greeting}")),
            "options": { "skipEmptyExchange": true },
        };
        let reply = connection.run(database, start).await?;

        // The server is the peer's own child, so its proof of identity is not checked.
        let challenge = String::from_utf8_lossy(reply.get_binary_generic("payload")?);
        let response = respond_to_challenge(&greeting, &challenge, password)
            .ok_or_else(|| MongoError::Connection(io::Error::other("the challenge of the login is invalid")))?;
        let conversation = reply.get_i32("conversationId")?;
        let finish = doc! { "saslContinue": 1, "conversationId": conversation, "payload": binary(response) };
        connection.run(database, finish).await?;
        Ok(connection)
    }

    /// Runs a command. Also fails if one of its writes failed, or did not reach the members that it had to reach.
    pub async fn run(&mut self, database: &str, mut command: Document) -> Result<Document> {
        command.insert("$db", database);
        let bytes = within(COMMAND_TIMEOUT, self.exchange(&command.to_vec()?)).await?;
        parse_reply(&command, &bytes)
    }

    /// Runs `find` or `getMore`. Returns the documents one after the other, and the id of the cursor, which is 0 at its end.
    ///
    /// The documents keep their bytes: parsing would drop repeated keys, and refuse text that is not UTF-8.
    pub(crate) async fn read_batch(&mut self, database: &str, mut command: Document) -> Result<(Vec<u8>, i64)> {
        command.insert("$db", database);
        let bytes = within(COMMAND_TIMEOUT, self.exchange(&command.to_vec()?)).await?;
        let cursor = match RawDocument::from_bytes(&bytes)?.get_document("cursor") {
            Ok(cursor) => cursor,
            Err(err) => return parse_reply(&command, &bytes).and(Err(err.into())),
        };

        let mut documents = Vec::new();
        for value in cursor.get_array("firstBatch").or_else(|_| cursor.get_array("nextBatch"))? {
            documents.extend_from_slice(value?.as_document().map_or(&[], RawDocument::as_bytes));
        }
        Ok((documents, cursor.get_i64("id")?))
    }

    /// Runs a command that opens a cursor, and returns all its documents.
    pub async fn query(&mut self, database: &str, mut command: Document) -> Result<Vec<Document>> {
        if !command.contains_key("$readPreference") {
            command.insert("$readPreference", any_member());
        }

        let mut results = Vec::new();
        loop {
            let reply = self.run(database, command).await?;
            let cursor = reply.get_document("cursor")?;
            results.extend(documents(cursor, "firstBatch").chain(documents(cursor, "nextBatch")).cloned());

            let id = number(cursor, "id");
            if id == 0 {
                return Ok(results);
            }
            let (_, collection) = cursor.get_str("ns")?.split_once('.').unwrap_or_default();
            command = doc! { "getMore": id, "collection": collection };
        }
    }

    /// Runs a command, and waits until a majority has its changes.
    pub(crate) async fn write(&mut self, database: &str, mut command: Document) -> Result<Document> {
        command.insert("writeConcern", doc! { "w": "majority" });
        self.run(database, command).await
    }

    async fn exchange(&mut self, document: &[u8]) -> io::Result<Vec<u8>> {
        let length = u32::try_from(HEADER_BYTES + document.len()).map_err(io::Error::other)?;
        let mut message = [length, 1, 0, OP_MSG, 0].map(u32::to_le_bytes).concat();
        message.push(0);
        message.extend_from_slice(document);
        self.0.write_all(&message).await?;

        let length = self.0.read_u32_le().await? as usize;
        if !(HEADER_BYTES..=MAX_MESSAGE_BYTES).contains(&length) {
            return Err(io::Error::other(format!("a reply claims to have {length} bytes")));
        }
        self.0.read_exact(&mut [0; HEADER_BYTES - 4]).await?;
        let mut reply = vec![0; length - HEADER_BYTES];
        self.0.read_exact(&mut reply).await?;
        Ok(reply)
    }
}

/// Returns the read preference with which a member answers even if it is not the primary.
pub(crate) fn any_member() -> Document {
    doc! { "mode": "primaryPreferred" }
}

fn parse_reply(command: &Document, bytes: &[u8]) -> Result<Document> {
    let reply = Document::from_reader(bytes)?;
    let failure = if number(&reply, "ok") == 1 {
        documents(&reply, "writeErrors").next().or(reply.get_document("writeConcernError").ok())
    } else {
        Some(&reply)
    };

    let Some(failure) = failure else { return Ok(reply) };
    Err(MongoError::Refused {
        command: command.keys().next().cloned().unwrap_or_default(),
        code: number(failure, "code"),
        message: failure.get_str("errmsg").unwrap_or_default().to_owned(),
    })
}

async fn within<T>(timeout: Duration, operation: impl Future<Output = io::Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(timeout, operation).await;
    result.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(MongoError::Connection)
}

fn respond_to_challenge(greeting: &str, challenge: &str, password: &str) -> Option<String> {
    let field = |prefix| challenge.split(',').find_map(|part| part.strip_prefix(prefix));
    let salt = BASE64.decode(field("s=")?).ok()?;
    let iterations = field("i=")?.parse().ok()?;
    let response = format!("c=biws,r={}", field("r=")?);

    let mut salted_password = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted_password);
    let client_key = sign(&salted_password, "Client Key");
    let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());

    let signature = sign(stored_key.as_ref(), &format!("{greeting},{challenge},{response}"));
    let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(key, mask)| key ^ mask).collect();
    Some(format!("{response},p={}", BASE64.encode(proof)))
}

fn sign(key: &[u8], text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes())
}

fn binary(text: String) -> Binary {
    Binary { subtype: BinarySubtype::Generic, bytes: text.into_bytes() }
}

/// Returns a number of any type, or 0 if there is none. The server chooses the type by the value.
pub(crate) fn number(document: &Document, key: &str) -> i64 {
    match document.get(key) {
        Some(Bson::Int32(value)) => i64::from(*value),
        Some(Bson::Int64(value)) => *value,
        Some(Bson::Double(value)) => *value as i64,
        _ => 0,
    }
}

/// Returns the documents of an array, which may be missing.
pub(crate) fn documents<'a>(document: &'a Document, key: &str) -> impl Iterator<Item = &'a Document> + use<'a> {
    document.get(key).and_then(Bson::as_array).into_iter().flatten().filter_map(Bson::as_document)
}
