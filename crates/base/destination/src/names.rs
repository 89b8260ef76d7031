//! The names of backups in a bucket, which are all that a lost cluster leaves of their records.
//!
//! An id is `TIME-WRITER`, such as `2026-12-28_030000-4f2a9c`. Each cluster, also a restored one, is another writer.

pub(crate) const FOLDER: &str = "backups";
pub(crate) const GOOD_SUFFIX: &str = ".good";
const ARCHIVE_SUFFIX: &str = ".tar.age";

pub fn archive(id: &str) -> String {
    format!("{FOLDER}/{id}{ARCHIVE_SUFFIX}")
}

/// This object exists once the backup has passed its proof.
pub fn proof(id: &str) -> String {
    format!("{FOLDER}/{id}{GOOD_SUFFIX}")
}

/// Returns the newest id, unless its writer has worked side by side with another one. One of those two clusters is probably a
/// rehearsal, whose backups lack the real data. The error then has the newest id of each.
pub(crate) fn newest(mut ids: Vec<String>) -> Result<Option<String>, [String; 2]> {
    ids.sort();
    let Some(newest) = ids.pop() else { return Ok(None) };
    let has_same_writer = |id: &&String| id.rsplit('-').next() == newest.rsplit('-').next();

    let mut earlier = ids.iter().rev().skip_while(has_same_writer);
    match earlier.next() {
        Some(other) if earlier.any(|id| has_same_writer(&id)) => Err([newest, other.clone()]),
        _ => Ok(Some(newest)),
    }
}

#[cfg(test)]
mod tests {
    fn newest(ids: &str) -> Result<Option<String>, [String; 2]> {
        super::newest(ids.split_whitespace().map(str::to_owned).collect())
    }

    #[test]
    fn a_successors_backup_is_taken_but_not_that_of_a_rehearsal_beside_the_real_cluster() {
        assert_eq!(newest(""), Ok(None));
        assert_eq!(newest("3-next 1-lost 4-next 2-lost"), Ok(Some("4-next".into())));
        assert_eq!(newest("1-real 2-copy 3-real 4-copy"), Err(["4-copy".into(), "3-real".into()]));
    }
}
