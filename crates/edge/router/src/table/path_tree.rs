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
pub(super) fn segments(path: &str) -> impl Iterator<Item = &str> + Clone {
    path.split('/').filter(|segment| !segment.is_empty())
}

/// Reads a segment as lenient servers do: a backslash separates segments too, and a semicolon begins parameters.
fn lenient_segments(segment: &str) -> impl Iterator<Item = &str> + Clone {
    let names = segment.split('\\').map(|part| part.split_once(';').map_or(part, |(name, _)| name));
    names.filter(|name| !name.is_empty())
}

/// Returns whether an encoded segment has a slash or a backslash after a semicolon.
fn has_separator_in_parameters(segment: &str) -> bool {
    segment.split_once(';').is_some_and(|(_, parameters)| decoded(parameters).contains(['/', '\\']))
}

impl<T> Node<T> {
    /// Returns the value of the longest prefix of `path`, which must be decoded.
    pub(super) fn deepest(&self, path: &str) -> Option<&T> {
        self.deepest_node(path).0.value.as_ref()
    }

    /// Returns the node of that value, and the number of segments that lead to it.
    fn deepest_node(&self, path: &str) -> (&Self, usize) {
        let mut node = self;
        let mut found = (self, 0);
        for (index, segment) in segments(path).enumerate() {
            let Some(next) = node.children.get(segment) else { break };
            node = next;
            if node.value.is_some() {
                found = (node, index + 1);
            }
        }
        found
    }

    /// Returns whether a server could read the encoded `path` as that of a private value other than the deepest one.
    pub(super) fn could_reach_another(&self, path: &str, is_private: &impl Fn(&T) -> bool) -> bool {
        let has_unclear_parameters = segments(path).any(has_separator_in_parameters);
        let path = &*decoded(path);
        let (deepest, depth) = self.deepest_node(path);

        // Servers differ in how they resolve dots and where they end parameters, so such a path could lead anywhere.
        let has_dots = segments(path).flat_map(lenient_segments).any(|segment| segment == "." || segment == "..");
        if has_dots || has_unclear_parameters {
            return self.has_private_except(deepest, is_private);
        }
        deepest.passes_private(segments(path).skip(depth).flat_map(lenient_segments), is_private)
    }

    fn has_private_except(&self, exception: &Self, is_private: &impl Fn(&T) -> bool) -> bool {
        let is_match = !std::ptr::eq(self, exception) && self.value.as_ref().is_some_and(is_private);
        is_match || self.children.values().any(|child| child.has_private_except(exception, is_private))
    }

    /// Returns whether the segments lead past a private value below this node, if capitals make no difference.
    fn passes_private<'a>(
        &self,
        mut segments: impl Iterator<Item = &'a str> + Clone,
        is_private: &impl Fn(&T) -> bool,
    ) -> bool {
        let Some(segment) = segments.next() else { return false };
        let mut children = self.children.iter().filter(|(name, _)| name.eq_ignore_ascii_case(segment));
        children.any(|(_, child)| {
            child.value.as_ref().is_some_and(is_private) || child.passes_private(segments.clone(), is_private)
        })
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

/// Percent-decodes a path. Keeps malformed escapes, and replaces bytes that are not UTF-8.
pub(super) fn decoded(path: &str) -> Cow<'_, str> {
    percent_encoding::percent_decode_str(path).decode_utf8_lossy()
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
        for (path, plain) in
            [("/a%2Fb", "/a/b"), ("/a%2", "/a%2"), ("/%zz", "/%zz"), ("/%61%ff", "/a\u{fffd}"), ("/%", "/%")]
        {
            assert_eq!(decoded(path), plain);
        }
    }
}
