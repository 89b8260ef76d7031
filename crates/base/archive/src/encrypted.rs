//! Archives that are encrypted as a whole, in the format of age (<https://age-encryption.org/v1>).

use std::fs::File;
use std::io::{self, BufReader, Read, Seek as _, Write};
use std::path::Path;
use std::str::FromStr;

use age::stream::StreamWriter;
use age::{Decryptor, Encryptor, IdentityFile, Recipient};

use crate::{Archive, ArchiveError};

const MAGIC: &[u8] = b"age-encryption.org/";

/// Public keys, parsed from a list with commas. The private key of any one decrypts.
pub struct Recipients(Vec<Box<dyn Recipient + Send>>);

impl FromStr for Recipients {
    type Err = ArchiveError;

    /// The error omits the text, which may be a private key by mistake.
    fn from_str(list: &str) -> Result<Self, ArchiveError> {
        let keys: Vec<_> = list.split(',').map(str::trim).collect();
        let recipients = keys.iter().copied().map(parse).collect::<Result<_, _>>().map_err(ArchiveError::Recipient)?;

        let post_quantum = keys.iter().filter(|key| key.parse::<age::pq::Recipient>().is_ok()).count();
        if post_quantum != 0 && post_quantum != keys.len() {
            return Err(ArchiveError::MixedRecipients);
        }
        Ok(Self(recipients))
    }
}

#[expect(deprecated, reason = "the age of Debian and Ubuntu makes only X25519 keys")]
fn parse(key: &str) -> Result<Box<dyn Recipient + Send>, &'static str> {
    match key.parse::<age::pq::Recipient>() {
        Ok(recipient) => Ok(Box::new(recipient)),
        Err(_) => Ok(Box::new(key.parse::<age::x25519::Recipient>()?)),
    }
}

impl Recipients {
    /// The output is incomplete until the returned writer's `finish` is called.
    pub fn encrypt<W: Write>(&self, output: W) -> io::Result<StreamWriter<W>> {
        let recipients = self.0.iter().map(|recipient| &**recipient as _);
        Encryptor::with_recipients(recipients).map_err(io::Error::other)?.wrap_output(output)
    }
}

/// The private key of a backup destination.
#[derive(Clone)]
pub struct Key(age::x25519::Identity);

impl FromStr for Key {
    type Err = io::Error;

    /// Takes the text of a key file, with or without comments.
    fn from_str(text: &str) -> io::Result<Self> {
        let key = text.lines().find_map(|line| line.trim().parse().ok());
        key.map(Self).ok_or_else(|| io::Error::other("the key must be a line that starts with AGE-SECRET-KEY-1"))
    }
}

#[expect(deprecated, reason = "the age of Debian and Ubuntu must be able to decrypt a backup")]
impl Key {
    /// Returns the text of a new key.
    pub fn generate() -> String {
        age::secrecy::ExposeSecret::expose_secret(&age::x25519::Identity::generate().to_string()).to_owned()
    }

    pub fn recipients(&self) -> Recipients {
        Recipients(vec![Box::new(self.0.to_public())])
    }

    /// The reader fails with [`io::ErrorKind::UnexpectedEof`] or [`io::ErrorKind::InvalidData`] if the input was cut or changed.
    /// The input of another key gives [`io::ErrorKind::PermissionDenied`].
    pub fn decrypt(&self, input: impl io::BufRead) -> io::Result<impl Read> {
        let plain = Decryptor::new_buffered(input).and_then(|decryptor| decryptor.decrypt([&self.0 as _].into_iter()));
        plain.map_err(|err| match err {
            age::DecryptError::NoMatchingKeys => {
                io::Error::new(io::ErrorKind::PermissionDenied, "it was encrypted with another key")
            }
            age::DecryptError::Io(err) => err,
            other => io::Error::new(io::ErrorKind::InvalidData, other.to_string()),
        })
    }
}

pub(crate) fn is_encrypted(mut file: &File) -> io::Result<bool> {
    file.rewind()?;
    let mut start = Vec::new();
    file.take(MAGIC.len() as u64).read_to_end(&mut start)?;
    Ok(start == MAGIC)
}

impl Archive {
    /// Decrypts an archive with a key from the file `identity`, into a temporary file without a name. That is put in
    /// `directory` if possible, because the default one may be in memory.
    ///
    /// # Errors
    /// Fails if the key does not fit, or the input was cut or changed.
    pub fn decrypt(input: impl Read, identity: &Path, directory: Option<&Path>) -> Result<Self, ArchiveError> {
        let failed = |err: &dyn std::fmt::Display| ArchiveError::Decrypt(err.to_string());
        let in_identity = |err: &dyn std::fmt::Display| ArchiveError::Decrypt(format!("{}: {err}", identity.display()));
        let keys = std::fs::read(identity).map_err(|err| in_identity(&err))?;
        let keys = flynn_text::decode(&keys).map_err(|err| in_identity(&err))?;
        let keys = IdentityFile::from_buffer(keys.as_bytes()).map_err(|err| in_identity(&err))?;
        let keys = keys.into_identities().map_err(|err| in_identity(&err))?;
        let decryptor = Decryptor::new_buffered(BufReader::new(input));
        let decryptor = decryptor.map_err(|err| failed(&format_args!("it is not in the format of age ({err})")))?;
        let mut plain = decryptor.decrypt(keys.iter().map(|key| &**key as _)).map_err(|err| in_identity(&err))?;
        let file = directory.and_then(|directory| tempfile::tempfile_in(directory).ok());
        let mut file = file.map_or_else(tempfile::tempfile, Ok).map_err(ArchiveError::Read)?;
        io::copy(&mut plain, &mut file).map_err(|err| failed(&err))?;
        Self::open(file)
    }
}

#[cfg(test)]
mod tests {
    use age::secrecy::ExposeSecret as _;
    use age::x25519;

    use super::*;
    use crate::Writer;

    #[test]
    #[expect(deprecated, reason = "the usual kind of key")]
    fn a_list_of_classic_and_post_quantum_keys_is_refused_before_the_backup() {
        let list =
            format!("{},{}", x25519::Identity::generate().to_public(), age::pq::Identity::generate().to_public());
        assert!(matches!(list.parse::<Recipients>(), Err(ArchiveError::MixedRecipients)));
    }

    #[test]
    #[expect(deprecated, reason = "the usual kind of key")]
    fn an_encrypted_backup_opens_with_either_key_and_with_nothing_else() {
        let [first, second, other] = [(); 3].map(|()| x25519::Identity::generate());
        let recipients: Recipients = format!("{}, {}", first.to_public(), second.to_public()).parse().unwrap();
        let mut output = recipients.encrypt(Vec::new()).unwrap();
        let mut archive = Writer::new(&mut output, "backup").unwrap();
        archive.json("flynn.json", &"the secret").unwrap();
        archive.finish().unwrap();
        let bytes = output.finish().unwrap();
        assert!(matches!(Archive::receive(&bytes[..]), Err(ArchiveError::Encrypted)));

        let dir = tempfile::tempdir().unwrap();
        let decrypt = |bytes: &[u8], key: &x25519::Identity| {
            // As Notepad saves it.
            let text = format!("\u{feff}# a comment\r\n{}\r\n", key.to_string().expose_secret());
            std::fs::write(dir.path().join("key.txt"), text).unwrap();
            Archive::decrypt(bytes, &dir.path().join("key.txt"), None)
        };
        for key in [&first, &second] {
            assert_eq!(decrypt(&bytes, key).unwrap().json::<String>("flynn.json").unwrap().unwrap(), "the secret");
        }
        assert!(decrypt(&bytes, &other).unwrap_err().to_string().contains("key.txt"));
        assert!(decrypt(&bytes[..bytes.len() - 1], &first).is_err());
    }
}
