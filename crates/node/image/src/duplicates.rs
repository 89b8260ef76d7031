//! Decides whether `mksquashfs` can afford its search for duplicate files.
//!
//! The search compares each file with all different files of the same size, so its time grows with the square of their number.
//! Tiles, samples and the parts of a split file often have one size, and the search then takes most of a build's time.

use std::collections::{HashMap, HashSet};
use std::hash::{DefaultHasher, Hasher as _};
use std::io::{self, Read};

/// This many files of each size are only counted, so an ordinary app has no file read.
const UNREAD_FILES: usize = 500;
/// With this many different files of one size, the search takes about as long as their compression.
const MAX_DIFFERENT_FILES: usize = 1500;
/// Files that begin with the same bytes count as equal.
const COMPARED_BYTES: u64 = 64 << 10;

/// Estimates the cost of the search from the regular files of one layer.
#[derive(Debug, Default)]
pub struct DuplicateSearch {
    counts_by_size: HashMap<u64, usize>,
    hashes_by_size: HashMap<u64, HashSet<u64>>,
    is_too_slow: bool,
}

impl DuplicateSearch {
    /// Counts a file, and opens it only if it is not empty and many others have its size.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn add<R: Read>(&mut self, size: u64, open: impl FnOnce() -> io::Result<R>) -> io::Result<()> {
        let count = self.counts_by_size.entry(size).or_default();
        *count += 1;
        if size == 0 || *count <= UNREAD_FILES || self.is_too_slow {
            return Ok(());
        }

        let mut beginning = Vec::new();
        open()?.take(COMPARED_BYTES).read_to_end(&mut beginning)?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&beginning);

        let hashes = self.hashes_by_size.entry(size).or_default();
        hashes.insert(hasher.finish());
        self.is_too_slow = hashes.len() > MAX_DIFFERENT_FILES;
        Ok(())
    }

    /// Returns the option that turns the search off, if it would be too slow.
    pub fn option(&self) -> Option<&'static str> {
        self.is_too_slow.then_some("-no-duplicates")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_searched(files: impl Iterator<Item = String>) -> bool {
        let mut search = DuplicateSearch::default();
        for text in files {
            search.add(text.len() as u64, || Ok(text.as_bytes())).unwrap();
        }
        search.option().is_none()
    }

    #[test]
    fn only_thousands_of_different_files_of_one_size_turn_the_search_off() {
        assert!(is_searched((0..2000).map(|number| format!("{number:08}"))));
        assert!(!is_searched((0..2001).map(|number| format!("{number:08}"))));

        assert!(is_searched((0..5000).map(|number| format!("{:08}", number % 10))), "copies of a few files");
        assert!(is_searched((0..5000).map(|size| "x".repeat(size))), "files of different sizes");
    }
}
