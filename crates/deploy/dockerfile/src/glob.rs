//! Matches file names against the patterns of `COPY` and `ADD`. Pure.

/// The characters that make a name a pattern.
pub(crate) const WILDCARDS: [char; 3] = ['*', '?', '['];

/// Whether a name matches a pattern with `*`, `?` and classes such as `[a-c]` or `[^a]`.
///
/// A pattern also matches its own text, because frameworks have folders with names such as `[id]`.
pub(crate) fn matches(pattern: &[u8], name: &[u8]) -> bool {
    let is_class_match = || {
        let Some((class, pattern)) = split_class(pattern) else { return false };
        name.split_first().is_some_and(|(first, name)| is_in_class(class, *first) && matches(pattern, name))
    };

    match (pattern, name) {
        ([], []) => true,
        ([b'*', rest @ ..], _) => (0..=name.len()).any(|at| matches(rest, &name[at..])),
        ([b'?', pattern @ ..], [_, name @ ..]) => matches(pattern, name),
        ([first, pattern @ ..], [same, name @ ..]) if first == same && matches(pattern, name) => true,
        _ => is_class_match(),
    }
}

/// Returns the text between the brackets with which a pattern begins, and the rest of the pattern.
fn split_class(pattern: &[u8]) -> Option<(&[u8], &[u8])> {
    let inside = pattern.strip_prefix(b"[")?;
    let end = inside.iter().position(|byte| *byte == b']')?;
    Some((&inside[..end], &inside[end + 1..]))
}

fn is_in_class(class: &[u8], byte: u8) -> bool {
    match class.strip_prefix(b"^") {
        Some(excluded) => !is_listed(excluded, byte),
        None => is_listed(class, byte),
    }
}

fn is_listed(list: &[u8], byte: u8) -> bool {
    match list {
        [] => false,
        [low, b'-', high, rest @ ..] => (*low..=*high).contains(&byte) || is_listed(rest, byte),
        [one, rest @ ..] => *one == byte || is_listed(rest, byte),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn a_developer_marks_an_optional_file_with_brackets() {
        for (pattern, name, expected) in [
            ("yar[n].lock", "yarn.lock", true),
            ("yar[n].lock", "yard.lock", false),
            ("v[0-9a].*", "v7.txt", true),
            ("v[0-9a].*", "va.txt", true),
            ("v[0-9a].*", "v-.txt", false),
            ("[^.]*", "app", true),
            ("[^.]*", ".env", false),
            ("[[]id]", "[id]", true),
            ("[id]", "[id]", true),
            ("open[", "open[", true),
            ("[a]", "", false),
        ] {
            assert_eq!(matches(pattern.as_bytes(), name.as_bytes()), expected, "{pattern} {name}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn every_name_matches_itself(name in r"[ab*?^\[\]-]{0,8}") {
            prop_assert!(matches(name.as_bytes(), name.as_bytes()));
        }
    }
}
