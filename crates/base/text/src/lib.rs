//! Small text files that people write, in the encodings that their editors save: UTF-8 with or without a byte order
//! mark, UTF-16 (PowerShell's `>`, Notepad's "Unicode"), and lines that end in CRLF.
//!
//! **Invariant:** UTF-8 without a mark and with LF at the ends of lines stays as it is, to the byte.

#![forbid(unsafe_code)]

pub mod dotenv;
pub mod env_file;

/// The file holds no text, or text in an encoding that is not supported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a text file: save it as UTF-8")]
pub struct NotText;

/// Returns the text of a file, without byte order mark and with LF at the ends of lines.
///
/// Bytes that are neither UTF-8 nor UTF-16 are read as Latin-1, which older editors use for comments in German or
/// French.
///
/// # Errors
/// Fails if the file has NUL characters or invalid UTF-16.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // Without a mark, the first character reveals UTF-16: it is ASCII in all files that the platform reads.
        [first, 0, ..] if *first != 0 => utf16(bytes, u16::from_le_bytes)?,
        [0, second, ..] if *second != 0 => utf16(bytes, u16::from_be_bytes)?,
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.trim_start_matches('\u{feff}').to_owned(),
            Err(_) => {
                bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes).iter().copied().map(char::from).collect()
            }
        },
    };
    if text.contains('\0') { Err(NotText) } else { Ok(text.replace("\r\n", "\n")) }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(NotText) };
    let units = pairs.iter().copied().map(unit);
    char::decode_utf16(units).collect::<Result<String, _>>().map_err(|_| NotText)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_its_editor_saved_it() {
        let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
        for (editor, bytes, expected) in [
            ("vim", "web: grüß\n".into(), Ok("web: grüß\n")),
            ("Notepad", "\u{feff}web: x\r\njob: y\r\n".into(), Ok("web: x\njob: y\n")),
            ("PowerShell 5", utf16("\u{feff}web: grüß 🚀\r\n", u16::to_le_bytes), Ok("web: grüß 🚀\n")),
            ("Notepad, big endian", utf16("\u{feff}web: x\r\n", u16::to_be_bytes), Ok("web: x\n")),
            ("UTF-16 without a mark", utf16("web: x\n", u16::to_le_bytes), Ok("web: x\n")),
            ("big endian without a mark", utf16("web: x\n", u16::to_be_bytes), Ok("web: x\n")),
            ("an old editor", b"# gr\xfc\xdf\nweb: x\n".into(), Ok("# grüß\nweb: x\n")),
            ("nobody", Vec::new(), Ok("")),
            ("half a character is missing", utf16("\u{feff}web", u16::to_le_bytes)[..7].into(), Err(NotText)),
            ("UTF-32", b"\xff\xfe\0\0w\0\0\0".into(), Err(NotText)),
            ("a program", b"\x7fELF\x02\x01\x01\0\0\0".into(), Err(NotText)),
        ] {
            assert_eq!(decode(&bytes), expected.map(str::to_owned), "{editor}");
        }
    }
}
