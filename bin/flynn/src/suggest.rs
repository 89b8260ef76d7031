//! Suggestions for mistyped names.

/// Returns the name with the smallest edit distance, or `None` if all are too different.
pub(crate) fn closest<'a>(typed: &str, names: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = (typed.chars().count() / 3).max(1);
    let near = names.into_iter().map(|name| (distance(typed, name), name)).filter(|(changes, _)| *changes <= allowed);
    near.min().map(|(_, name)| name)
}

/// Returns the edit distance; a transposition counts as one edit (optimal string alignment).
fn distance(one: &str, other: &str) -> usize {
    let (one, other): (Vec<char>, Vec<char>) = (one.chars().collect(), other.chars().collect());
    let mut rows = vec![vec![0; other.len() + 1]; one.len() + 1];
    for i in 0..=one.len() {
        for j in 0..=other.len() {
            rows[i][j] = if i == 0 || j == 0 {
                i + j
            } else {
                let same = usize::from(one[i - 1] != other[j - 1]);
                let swapped = i > 1 && j > 1 && one[i - 1] == other[j - 2] && one[i - 2] == other[j - 1];
                let swap = if swapped { rows[i - 2][j - 2] + 1 } else { usize::MAX };
                (rows[i - 1][j - 1] + same).min(rows[i - 1][j] + 1).min(rows[i][j - 1] + 1).min(swap)
            };
        }
    }
    rows[one.len()][other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistyped_names_are_found_and_strange_ones_are_not() {
        let names = ["apps", "scale", "release", "run", "route"];
        for (typed, meant) in [
            ("app", Some("apps")),
            ("sclae", Some("scale")),
            ("rlease", Some("release")),
            ("rnu", Some("run")),
            ("bogus", None),
            ("", None),
        ] {
            assert_eq!(closest(typed, names), meant, "{typed}");
        }
    }
}
