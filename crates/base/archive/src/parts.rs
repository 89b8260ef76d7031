//! Archives that are written and read in one pass.
//!
//! A tar file needs the length of a member before its bytes. So a large member is split into `NAME.part-0000001` and so
//! on, and every member ends with `NAME.sha256`. The writer's notes and its failure travel as entries too, because an HTTP
//! response has no other place for them.

use std::io::{self, Read, Write};

use sha2::{Digest as _, Sha256};

pub(crate) const PART: &str = ".part-";
const CHECKSUM: &str = ".sha256";
const PART_BYTES: usize = 1 << 20;
const MAX_TEXT_BYTES: u64 = 64 << 10;

/// The names of entries that may come at any place.
pub const NOTE: &str = "note.txt";
pub const FAILURE: &str = "failure.txt";
/// Follows the last entry.
pub const END: [u8; 1024] = [0; 1024];

/// Returns one entry of a tar file.
pub fn entry(directory: &str, name: &str, bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o600);
    header.set_size(bytes.len() as u64);
    header.set_mtime(std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());

    let mut tar = tar::Builder::new(Vec::with_capacity(bytes.len() + 2 * END.len()));
    tar.append_data(&mut header, format!("{directory}/{name}"), bytes)?;
    Ok(std::mem::take(tar.get_mut()))
}

/// Writes a member, with one call of `write_all` for each entry. Returns its length.
pub fn write_member(directory: &str, name: &str, mut input: impl Read, mut output: impl Write) -> io::Result<u64> {
    let (mut hash, mut part, mut length) = (Sha256::new(), Vec::new(), 0);
    for number in 1_u64.. {
        part.clear();
        let is_last = input.by_ref().take(PART_BYTES as u64).read_to_end(&mut part)? < PART_BYTES;
        hash.update(&part);
        length += part.len() as u64;

        let suffix = if is_last && number == 1 { String::new() } else { format!("{PART}{number:07}") };
        output.write_all(&entry(directory, &format!("{name}{suffix}"), &part)?)?;
        if is_last {
            break;
        }
    }
    output.write_all(&entry(directory, &format!("{name}{CHECKSUM}"), checksum_line(hash, name).as_bytes())?)?;
    Ok(length)
}

/// In the format of `sha256sum`.
fn checksum_line(hash: Sha256, name: &str) -> String {
    format!("{}  {name}\n", hex::encode(hash.finalize()))
}

#[derive(Debug, PartialEq, Eq)]
pub enum Event<'a> {
    /// The next bytes of the member with this name.
    Data(&'a str, Vec<u8>),
    /// The member is complete, and matches its checksum.
    End(&'a str),
    Note(&'a str),
}

/// Reads an archive to its last byte. Fails if it was cut off or changed, or if its writer has failed.
pub fn read(input: impl Read, mut handle: impl FnMut(Event<'_>) -> io::Result<()>) -> io::Result<()> {
    let mut tar = tar::Archive::new(input);
    let mut open: Option<(String, Sha256)> = None;
    let changed =
        |name: &str| io::Error::new(io::ErrorKind::InvalidData, crate::ArchiveError::Changed(name.to_owned()));

    for entry in tar.entries()? {
        let entry = entry?;
        let file = entry.path()?.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if let Some(name) = file.strip_suffix(CHECKSUM) {
            if open.take().map(|(name, hash)| checksum_line(hash, &name)) != Some(text_of(entry)?) {
                return Err(changed(name));
            }
            handle(Event::End(name))?;
        } else if file == NOTE {
            handle(Event::Note(&text_of(entry)?))?;
        } else if file == FAILURE {
            return Err(io::Error::other(text_of(entry)?));
        } else {
            let name = file.split(PART).next().unwrap_or_default();
            let (open_name, hash) = open.get_or_insert_with(|| (name.to_owned(), Sha256::new()));
            if open_name != name {
                return Err(changed(open_name));
            }
            let mut bytes = Vec::with_capacity(PART_BYTES.min(entry.size() as usize));
            entry.take(PART_BYTES as u64).read_to_end(&mut bytes)?;
            hash.update(&bytes);
            handle(Event::Data(name, bytes))?;
        }
    }

    // The library stops after the first half of the end, and also accepts an archive without one.
    if io::copy(&mut tar.into_inner(), &mut io::sink())? < END.len() as u64 / 2 || open.is_some() {
        return Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            crate::ArchiveError::Incomplete("too early".to_owned()),
        ));
    }
    Ok(())
}

fn text_of(entry: impl Read) -> io::Result<String> {
    io::read_to_string(entry.take(MAX_TEXT_BYTES))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn archive_of(member: &[u8]) -> Vec<u8> {
        let mut archive = entry("backup", NOTE, b"waiting").unwrap();
        write_member("backup", "data", member, &mut archive).unwrap();
        [archive, END.to_vec()].concat()
    }

    fn member_of(archive: &[u8]) -> io::Result<Vec<u8>> {
        let mut member = Vec::new();
        read(archive, |event| if let Event::Data("data", bytes) = event { member.write_all(&bytes) } else { Ok(()) })?;
        Ok(member)
    }

    #[test]
    fn both_readers_join_the_parts_of_a_member() {
        for length in [0, 1, PART_BYTES, 2 * PART_BYTES + 7] {
            let member: Vec<u8> = (0..251).cycle().take(length).collect();
            let archive = archive_of(&member);

            let mut indexed = Vec::new();
            crate::Archive::receive(&archive[..]).unwrap().member("data").unwrap().read_to_end(&mut indexed).unwrap();
            assert!(indexed == member && member_of(&archive).unwrap() == member, "{length}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_cut_or_changed_archive_never_gives_other_data(member: Vec<u8>, at: prop::sample::Index, bits in 1_u8..) {
            let mut archive = archive_of(&member.repeat(40));
            let at = at.index(archive.len());
            prop_assert!(member_of(&archive[..at]).is_err());

            archive[at] ^= bits;
            prop_assert!(member_of(&archive).ok().is_none_or(|read| read == member.repeat(40)));
        }
    }
}
