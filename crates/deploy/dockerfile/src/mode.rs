//! Parses and applies `--chmod`.

use std::str::FromStr;

/// An octal mode, or a symbolic change such as `u=rwX,go-w`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Mode {
    /// Bits that stay as they are.
    keeps: u32,
    sets: u32,
    /// `X`: applies to directories and to files with any execute bit.
    sets_if_executable: u32,
}

impl From<u32> for Mode {
    fn from(mode: u32) -> Self {
        Self { keeps: 0, sets: mode, sets_if_executable: 0 }
    }
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(mode) = u32::from_str_radix(text, 8).ok().filter(|mode| *mode <= 0o7777) {
            return Ok(mode.into());
        }
        text.split(',')
            .try_fold(Self { keeps: 0o7777, sets: 0, sets_if_executable: 0 }, Self::with)
            .ok_or_else(|| format!("--chmod={text} is not supported: write it like 644 or u=rwX,go=rX"))
    }
}

impl Mode {
    /// Adds one change, such as `go-w`.
    fn with(self, change: &str) -> Option<Self> {
        let (classes, operation) = change.split_at(change.find(['+', '-', '='])?);
        let mut classes = classes.chars().try_fold(0, |all, classes| {
            let bits = match classes {
                'u' => 0o700,
                'g' => 0o070,
                'o' => 0o007,
                'a' => 0o777,
                _ => return None,
            };
            Some(all | bits)
        })?;
        if classes == 0 {
            classes = 0o777;
        }
        let (operator, permissions) = operation.split_at(1);
        let mut bits = 0;
        let mut if_executable = 0;
        for permission in permissions.chars() {
            match permission {
                'r' => bits |= classes & 0o444,
                'w' => bits |= classes & 0o222,
                'x' => bits |= classes & 0o111,
                'X' => if_executable |= classes & 0o111,
                _ => return None,
            }
        }
        let cleared = match operator {
            "+" => 0,
            "=" => classes,
            _ => std::mem::take(&mut bits) | std::mem::take(&mut if_executable),
        };
        Some(Self {
            keeps: self.keeps & !cleared,
            sets: self.sets & !cleared | bits,
            sets_if_executable: self.sets_if_executable & !cleared | if_executable,
        })
    }

    /// Returns the new mode of a file.
    pub(crate) fn apply(self, mode: u32, is_dir: bool) -> u32 {
        let more = if is_dir || mode & 0o111 != 0 { self.sets_if_executable } else { 0 };
        mode & self.keeps | self.sets | more
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_are_numbers_or_changes() {
        // The results for a file with 644, a program with 755, and a directory with 700.
        for (text, file, program, dir) in [
            ("600", 0o600, 0o600, 0o600),
            ("+x", 0o755, 0o755, 0o711),
            ("u=rwX,go=rX", 0o644, 0o755, 0o755),
            ("go-rwx", 0o600, 0o700, 0o700),
            ("a=r,u+w,o=", 0o640, 0o640, 0o640),
        ] {
            let mode: Mode = text.parse().unwrap();
            let actual = [mode.apply(0o644, false), mode.apply(0o755, false), mode.apply(0o700, true)];
            let octal = |modes: [u32; 3]| modes.map(|mode| format!("{mode:o}"));
            assert_eq!(octal(actual), octal([file, program, dir]), "{text}");
        }
        assert!(["", "9", "77777", "u", "x+r", "u+s", "u=g"].into_iter().all(|text| text.parse::<Mode>().is_err()));
    }
}
