//! The tree of path routes below one domain. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

/// A node of the tree, with its own route and its children.
#[derive(Clone, Debug)]
pub(super) struct Node<T> {
    pub(super) value: Option<T>,
    children: BTreeMap<Box<str>, Node<T>>,
}

impl<T> Default for Node<T> {
    fn default() -> Self {
        Self { value: None, children: BTreeMap::new() }
    }
}

/// Returns the non-empty segments of a path.
pub(super) fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

impl<T> Node<T> {
    /// Returns the value of the longest prefix of `path`, which must be decoded.
    pub(super) fn deepest(&self, path: &str) -> Option<&T> {
        let mut node = self;
        let mut found = node.value.as_ref();
        for segment in segments(path) {
            let Some(next) = node.children.get(segment) else { break };
            node = next;
            found = node.value.as_ref().or(found);
        }
        found
    }

    /// Returns the entry for a path, creating it if needed.
    pub(super) fn entry(&mut self, path: &str) -> &mut Option<T> {
        let mut node = self;
        for segment in segments(path) {
            node = node.children.entry(segment.into()).or_default();
        }
        &mut node.value
    }

    /// Drops branches that lead to nothing.
    pub(super) fn prune(&mut self) {
        self.children.retain(|_, node| {
            node.prune();
            !node.is_empty()
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.value.is_none() && self.children.is_empty()
    }

    pub(super) fn has_paths(&self) -> bool {
        !self.children.is_empty()
    }
}

/// Percent-decodes a path. Keeps malformed escapes, and returns the input if the result is not UTF-8.
pub(super) fn decoded(path: &str) -> Cow<'_, str> {
    if !path.contains('%') {
        return Cow::Borrowed(path);
    }
    let mut bytes = Vec::with_capacity(path.len());
    let mut rest = path.as_bytes();
    while let Some((&byte, after)) = rest.split_first() {
        let digit = |at: usize| after.get(at).and_then(|digit| char::from(*digit).to_digit(16));
        match (byte, digit(0), digit(1)) {
            (b'%', Some(high), Some(low)) => {
                bytes.push(u8::try_from(high * 16 + low).expect("two hexadecimal digits are a byte"));
                rest = &after[2..];
            }
            _ => {
                bytes.push(byte);
                rest = after;
            }
        }
    }
    String::from_utf8(bytes).map_or(Cow::Borrowed(path), Cow::Owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_segments_address_nothing() {
        let split = |path| segments(path).collect::<Vec<_>>();
        for path in ["", "/", "//"] {
            assert!(split(path).is_empty(), "{path}");
        }
        for path in ["a", "/a", "a/", "/a/", "//a"] {
            assert_eq!(split(path), ["a"], "{path}");
        }
        for path in ["/a/b", "a/b/"] {
            assert_eq!(split(path), ["a", "b"], "{path}");
        }
        assert_eq!(split("/a/b/c"), ["a", "b", "c"]);
    }

    #[test]
    fn the_deepest_route_on_the_way_wins() {
        let mut tree = Node::default();
        for path in ["/", "/a/", "/a/b/", "/c/", "/a/c/d/c/"] {
            *tree.entry(path) = Some(path);
        }
        for (path, route) in [
            ("/", "/"),
            ("/xyz", "/"),
            ("/a/", "/a/"),
            ("/a/xyz", "/a/"),
            ("/a/b/", "/a/b/"),
            ("/a/b/xyz", "/a/b/"),
            ("/a/c/d", "/a/"),
            ("/a/c/d/c", "/a/c/d/c/"),
            ("/c/", "/c/"),
        ] {
            assert_eq!(tree.deepest(path), Some(&route), "{path}");
        }
        *tree.entry("/c") = None;
        assert_eq!(tree.deepest("/c/"), Some(&"/"), "the spelling without a final slash is the same place");
        *tree.entry("/a/c/d/c/") = None;
        tree.prune();
        assert_eq!(tree.children["a"].children.len(), 1, "nothing is left of a removed branch");
    }

    #[test]
    fn only_valid_escapes_are_decoded() {
        for (path, plain) in [("/a%2Fb", "/a/b"), ("/a%2", "/a%2"), ("/%zz", "/%zz"), ("/%ff", "/%ff"), ("/%", "/%")] {
            assert_eq!(decoded(path), plain);
        }
    }
}
