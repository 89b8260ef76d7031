//! The release that a program belongs to. It is written into the finished program, so that a new version number, address
//! or key needs no compiler.

use std::sync::LazyLock;

use flynn_catalogue::Catalogue;
use serde::{Deserialize, Serialize};

use crate::Version;

const MARKER: &[u8; 32] = b"<flynn release stamp 7c1e94b0d2>";
/// Holds root metadata with about 40 keys, and a catalogue of about 50 components.
const SLOT_SIZE: usize = 64 << 10;

/// The marker, then the stamp as JSON, then zeros.
static SLOT: [u8; SLOT_SIZE] = {
    let mut slot = [0; SLOT_SIZE];
    slot.split_at_mut(MARKER.len()).0.copy_from_slice(MARKER);
    slot
};

/// A program's release. Programs that come straight from the compiler have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    pub version: Version,
    /// The repository from which it updates by default.
    pub url: Option<String>,
    /// TUF root metadata, which lists the keys that it trusts.
    pub root: String,
    /// The text of a catalogue that replaces the standard one.
    pub catalogue: Option<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum StampError {
    #[error("the program has {0} empty slots for its version instead of one")]
    Slots(usize),
    #[error("the address, the root keys and the catalogue exceed {SLOT_SIZE} bytes")]
    TooLarge,
}

impl Stamp {
    /// Returns the stamp of the running program.
    pub fn own() -> Option<&'static Self> {
        // Without `black_box`, the compiler would use the empty slot that it knows.
        static OWN: LazyLock<Option<Stamp>> = LazyLock::new(|| Stamp::read(std::hint::black_box(&SLOT)));
        OWN.as_ref()
    }

    /// Returns the version of the running program, or else `FLYNN_VERSION` of its build, or else `dev`.
    pub fn own_version() -> &'static str {
        static TEXT: LazyLock<Option<String>> = LazyLock::new(|| Stamp::own().map(|stamp| stamp.version.to_string()));
        TEXT.as_deref().or(option_env!("FLYNN_VERSION")).unwrap_or("dev")
    }

    /// Switches to the catalogue of the program's release, if that has its own. Call this at the start of `main`.
    pub fn install_catalogue() {
        if let Some(text) = Self::own().and_then(|stamp| stamp.catalogue.as_ref()) {
            text.parse::<Catalogue>().expect("flynn-publish has parsed the catalogue").install();
        }
    }

    fn read(slot: &[u8]) -> Option<Self> {
        serde_json::from_slice(slot[MARKER.len()..].split(|byte| *byte == 0).next()?).ok()
    }

    /// Writes the stamp into the bytes of a program.
    pub fn write(&self, program: &mut [u8]) -> Result<(), StampError> {
        let is_empty_slot =
            |slot: &[u8]| slot.starts_with(MARKER) && slot[MARKER.len()..].iter().all(|byte| *byte == 0);
        let starts = memchr::memmem::find_iter(program, MARKER);
        let starts: Vec<_> = starts.filter(|at| program.get(*at..at + SLOT_SIZE).is_some_and(is_empty_slot)).collect();
        let [start] = starts[..] else { return Err(StampError::Slots(starts.len())) };
        let json = serde_json::to_vec(self).expect("strings are valid JSON");
        let room = program[start + MARKER.len()..start + SLOT_SIZE].get_mut(..json.len());
        room.ok_or(StampError::TooLarge)?.copy_from_slice(&json);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_stamped_once() {
        let stamp =
            Stamp { version: "v20270101.0".parse().unwrap(), url: None, catalogue: None, root: "{\0}".to_owned() };
        let mut program = [b"code".as_slice(), &SLOT, MARKER, b"more code"].concat();
        assert_eq!(Stamp::read(&program[4..]), None);
        stamp.write(&mut program).unwrap();
        assert_eq!(Stamp::read(&program[4..]).as_ref(), Some(&stamp));
        assert!(matches!(stamp.write(&mut program), Err(StampError::Slots(0))));
    }
}
