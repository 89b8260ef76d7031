//! The framing of chunked bodies (RFC 9112 section 7.1), of requests and of responses. Pure.

/// Maximum length of a chunk-size line.
const MAX_LINE: usize = 16 * 1024;
/// Longest trailer section.
const MAX_TRAILERS: usize = 64 * 1024;

/// The parser's position in a chunked body.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ChunkParser {
    /// In a chunk-size line.
    Size { size: u64, part: SizeToken, length: usize, cr: bool },
    /// This many bytes of a chunk are left.
    Data(u64),
    /// After the data, before its CR LF.
    DataEnd { cr: bool },
    /// In the trailer section, with the lengths of the current line and of the section.
    Trailers { line: usize, length: usize, cr: bool },
}

/// The last token of a chunk-size line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SizeToken {
    Start,
    Digits,
    Blanks,
    Extension,
}

/// How a body ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BodyEnd {
    Complete,
    Broken,
}

enum Step {
    Same,
    Next(ChunkParser),
    End(BodyEnd),
}

impl ChunkParser {
    /// Before the first chunk.
    pub(crate) const START: Self = Self::Size { size: 0, part: SizeToken::Start, length: 0, cr: false };

    /// Consumes bytes up to the next state change. Returns their number, and how the body ended if it did.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> (usize, Option<BodyEnd>) {
        if let Self::Data(left) = self {
            let part = usize::try_from(*left).unwrap_or(usize::MAX).min(bytes.len());
            *left -= part as u64;
            if *left == 0 {
                *self = Self::DataEnd { cr: false };
            }
            return (part, None);
        }
        for (index, byte) in bytes.iter().enumerate() {
            match self.step(*byte) {
                Step::Same => {}
                Step::Next(next) => {
                    *self = next;
                    return (index + 1, None);
                }
                Step::End(ending) => return (index + 1, Some(ending)),
            }
        }
        (bytes.len(), None)
    }

    fn step(&mut self, byte: u8) -> Step {
        let (Self::Size { cr, .. } | Self::DataEnd { cr } | Self::Trailers { cr, .. }) = self else {
            return Step::Same;
        };
        let after_cr = std::mem::replace(cr, byte == b'\r');
        if after_cr != (byte == b'\n') {
            return Step::End(BodyEnd::Broken);
        }
        match self {
            Self::Data(_) => Step::Same,
            Self::DataEnd { .. } => match byte {
                b'\r' => Step::Same,
                b'\n' => Step::Next(Self::START),
                _ => Step::End(BodyEnd::Broken),
            },
            Self::Size { size, part, length, .. } => {
                *length += 1;
                match (byte, *part) {
                    (_, SizeToken::Start | SizeToken::Digits) if byte.is_ascii_hexdigit() => {
                        let digit = char::from(byte).to_digit(16).unwrap_or_default();
                        let Some(shifted) = size.checked_mul(16) else { return Step::End(BodyEnd::Broken) };
                        (*size, *part) = (shifted | u64::from(digit), SizeToken::Digits);
                    }
                    (_, SizeToken::Start) => return Step::End(BodyEnd::Broken),
                    (b'\n', _) if *size == 0 => return Step::Next(Self::Trailers { line: 0, length: 0, cr: false }),
                    (b'\n', _) => return Step::Next(Self::Data(*size)),
                    (b'\r', _) | (_, SizeToken::Extension) => {}
                    (b' ' | b'\t', _) => *part = SizeToken::Blanks,
                    (b';', _) => *part = SizeToken::Extension,
                    _ => return Step::End(BodyEnd::Broken),
                }
                if *length > MAX_LINE { Step::End(BodyEnd::Broken) } else { Step::Same }
            }
            Self::Trailers { line, length, .. } => {
                *length += 1;
                match byte {
                    b'\n' if *line == 0 => return Step::End(BodyEnd::Complete),
                    b'\n' => *line = 0,
                    b'\r' => {}
                    _ => *line += 1,
                }
                if *length > MAX_TRAILERS { Step::End(BodyEnd::Broken) } else { Step::Same }
            }
        }
    }
}
