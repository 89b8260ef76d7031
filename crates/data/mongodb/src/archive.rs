//! The format of `mongodump --archive`.
//!
//! A *prelude* describes the collections with their options and indexes. Blocks of documents follow, and each collection ends
//! with a block that has their checksum.

use std::io;

use bson::{Document, doc};
use crc_fast::{CrcAlgorithm, Digest};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::error::Result;

const MAGIC: u32 = 0x8199_e26d;
/// Stands in the place of a document's length at the end of the prelude, and of each block.
const TERMINATOR: u32 = u32::MAX;
/// The server's limit, with room for the fields around a collection's description.
const MAX_DOCUMENT_BYTES: u32 = 17 << 20;

pub(crate) struct Prelude {
    header: Document,
    /// Sorted by name.
    collections: Vec<Document>,
}

impl Prelude {
    pub(crate) async fn read(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Self> {
        if input.read_u32_le().await? != MAGIC {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let header = read_document(input).await?.ok_or(io::ErrorKind::InvalidData)?;

        let mut collections = Vec::new();
        while let Some(collection) = read_document(input).await? {
            collections.push(collection);
        }
        collections.sort_by(|one, other| text(one, "collection").cmp(text(other, "collection")));
        Ok(Self { header, collections })
    }

    /// The metadata has the name, the id, the options and the indexes of a collection.
    pub(crate) fn has_same_collections(&self, other: &Self) -> bool {
        let own = self.collections.iter().map(|collection| text(collection, "metadata"));
        own.eq(other.collections.iter().map(|collection| text(collection, "metadata")))
    }

    /// The header gets the field `snapshot`, by which backups know that the dump is from one moment. mongorestore ignores it.
    pub(crate) fn to_bytes(&self) -> Result<Vec<u8>> {
        let mut header = self.header.clone();
        header.insert("snapshot", true);

        let mut bytes = MAGIC.to_le_bytes().to_vec();
        for document in [&header].into_iter().chain(&self.collections) {
            bytes.extend(document.to_vec()?);
        }
        bytes.extend(TERMINATOR.to_le_bytes());
        Ok(bytes)
    }

    pub(crate) fn collections(&self) -> impl Iterator<Item = Collection> {
        self.collections.iter().map(Collection::of)
    }
}

/// Writes the blocks of one collection.
pub(crate) struct Collection {
    database: String,
    /// The documents of a time series are in its buckets.
    pub(crate) name: String,
    pub(crate) is_view: bool,
    checksum: Digest,
}

impl Collection {
    fn of(description: &Document) -> Self {
        let kind = text(description, "type");
        let prefix = if kind == "timeseries" { "system.buckets." } else { "" };
        Self {
            database: text(description, "db").to_owned(),
            name: format!("{prefix}{}", text(description, "collection")),
            is_view: kind == "view",
            checksum: Digest::new(CrcAlgorithm::Crc64Xz),
        }
    }

    /// Takes whole documents, one after the other. Even an empty collection needs one such block.
    pub(crate) fn block(&mut self, documents: &[u8]) -> Result<Vec<u8>> {
        self.checksum.update(documents);
        let header = doc! { "db": &self.database, "collection": &self.name, "EOF": false, "CRC": 0_i64 };
        Ok([&header.to_vec()?, documents, &TERMINATOR.to_le_bytes()].concat())
    }

    pub(crate) fn last_block(self) -> Result<Vec<u8>> {
        let checksum = self.checksum.finalize().cast_signed();
        let header = doc! { "db": self.database, "collection": self.name, "EOF": true, "CRC": checksum };
        Ok([header.to_vec()?, TERMINATOR.to_le_bytes().to_vec()].concat())
    }
}

fn text<'a>(document: &'a Document, key: &str) -> &'a str {
    document.get_str(key).unwrap_or_default()
}

/// Returns `None` at a terminator.
async fn read_document(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Document>> {
    let length = input.read_u32_le().await?;
    if length == TERMINATOR {
        return Ok(None);
    }
    if !(5..=MAX_DOCUMENT_BYTES).contains(&length) {
        return Err(io::ErrorKind::InvalidData.into());
    }

    let mut bytes = length.to_le_bytes().to_vec();
    bytes.resize(length as usize, 0);
    input.read_exact(&mut bytes[4..]).await?;
    Document::from_reader(bytes.as_slice()).map(Some).map_err(io::Error::other)
}
