//! Builds a tree with positions from the events of a YAML parser, and resolves anchors and merge keys.

use std::collections::BTreeMap;
use std::str::{Chars, FromStr};

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::{Marker, ScanError, TScalarStyle};

use crate::reader::{Position, Reader, Result};
use crate::yaml_spaces;

const MAX_DEPTH: usize = 32;
/// About the memory of a node without its text.
const NODE_BYTES: usize = 100;

pub(crate) type Map = BTreeMap<String, Node>;

#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) value: Value,
    /// The value of a key has the position of that key.
    pub(crate) at: Position,
    /// It has the tag `!override` or `!reset`, and so is not merged with an earlier file's value.
    pub(crate) replaces: bool,
}

/// Numbers and booleans stay as they are written.
#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Text(String),
    List(Vec<Node>),
    Map(Map),
}

impl Node {
    pub(crate) fn new(value: Value, at: &Position) -> Self {
        Self { value, at: at.clone(), replaces: false }
    }

    pub(crate) fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub(crate) fn text(&self) -> Result<&str> {
        match &self.value {
            Value::Text(text) => Ok(text),
            _ => Err(self.at.says("expected a text here")),
        }
    }

    pub(crate) fn number<T: FromStr>(&self) -> Result<T> {
        self.text()?.parse().map_err(|_| self.at.says("expected a number here, or a smaller one"))
    }

    pub(crate) fn flag(&self) -> Result<bool> {
        match self.text()?.to_ascii_lowercase().as_str() {
            "true" | "yes" | "y" | "on" => Ok(true),
            "false" | "no" | "n" | "off" => Ok(false),
            _ => Err(self.at.says("expected true or false here")),
        }
    }

    /// A single value counts as a list of one.
    pub(crate) fn items(&self) -> &[Self] {
        match &self.value {
            Value::Null => &[],
            Value::List(items) => items,
            Value::Text(_) | Value::Map(_) => std::slice::from_ref(self),
        }
    }

    pub(crate) fn texts(&self) -> Result<Vec<String>> {
        self.items().iter().map(|item| item.text().map(str::to_owned)).collect()
    }

    pub(crate) fn entries(&self) -> Result<Vec<(&str, &Self)>> {
        match &self.value {
            Value::Null => Ok(Vec::new()),
            Value::Map(map) => Ok(map.iter().map(|(key, node)| (key.as_str(), node)).collect()),
            _ => Err(self.at.says("expected keys with values here")),
        }
    }

    /// Like [`Self::entries`], without the keys that have no value, and without other programs' extensions.
    pub(crate) fn settings(&self) -> Result<Vec<(&str, &Self)>> {
        let mut entries = self.entries()?;
        entries.retain(|(key, node)| !node.is_null() && (*key == "x-flynn" || !key.starts_with("x-")));
        Ok(entries)
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Self> {
        match &self.value {
            Value::Map(map) => map.get(key),
            _ => None,
        }
    }

    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut Self> {
        match &mut self.value {
            Value::Map(map) => map.get_mut(key),
            _ => None,
        }
    }

    /// Returns the text of a key, which is empty if the key has none.
    pub(crate) fn text_of(&self, key: &str) -> &str {
        self.get(key).and_then(|node| node.text().ok()).unwrap_or_default()
    }

    pub(crate) fn is_set(&self, key: &str) -> bool {
        self.get(key).is_some_and(|node| node.flag() == Ok(true))
    }

    /// Returns the bytes and the depth of the tree.
    fn measure(&self) -> (usize, usize) {
        let (mut bytes, children): (usize, Vec<&Self>) = match &self.value {
            Value::Null => (0, Vec::new()),
            Value::Text(text) => (text.len(), Vec::new()),
            Value::List(items) => (0, items.iter().collect()),
            Value::Map(map) => (map.keys().map(String::len).sum(), map.values().collect()),
        };
        let mut depth = 0;
        for (child_bytes, child_depth) in children.into_iter().map(Self::measure) {
            bytes += child_bytes;
            depth = depth.max(child_depth + 1);
        }
        (bytes + NODE_BYTES, depth)
    }
}

/// Returns each document of a file.
pub(crate) fn parse(reader: &mut Reader<'_>, file: &str, text: &str) -> Result<Vec<Node>> {
    // YAML reads all three kinds of line ends as a line feed. With only that kind, the parser's positions are easy to find.
    let mut text = text.replace("\r\n", "\n").replace('\r', "\n");
    loop {
        let mut loader = Loader {
            reader,
            parser: Parser::new_from_str(&text),
            start: Position::start_of(file),
            anchors: BTreeMap::new(),
            syntax_error: None,
        };
        let refusal = match loader.documents() {
            Ok(documents) => return Ok(documents),
            Err(refusal) => refusal,
        };
        let repaired = loader.syntax_error.and_then(|error| yaml_spaces::add_missing(&text, &error));
        let Some(repaired) = repaired else { return Err(refusal) };

        // Each round reads the whole text again, so this also limits their number.
        reader.spend(repaired.len(), &Position::start_of(file)).map_err(|_| refusal)?;
        text = repaired;
    }
}

struct Loader<'a, 'b> {
    reader: &'a mut Reader<'b>,
    parser: Parser<Chars<'a>>,
    start: Position,
    anchors: BTreeMap<usize, Node>,
    /// Set if the parser has refused the text, as opposed to one of our own limits.
    syntax_error: Option<ScanError>,
}

impl Loader<'_, '_> {
    fn documents(&mut self) -> Result<Vec<Node>> {
        let mut documents = Vec::new();
        loop {
            match self.next()?.0 {
                Event::StreamEnd => return Ok(documents),
                Event::DocumentStart => documents.extend(self.node(0)?.filter(|node| !node.is_null())),
                _ => {}
            }
        }
    }

    fn position(&self, marker: &Marker) -> Position {
        Position { line: marker.line(), column: marker.col() + 1, ..self.start.clone() }
    }

    fn next(&mut self) -> Result<(Event, Position)> {
        match self.parser.next_token() {
            Ok((event, marker)) => Ok((event, self.position(&marker))),
            Err(err) => {
                let refusal = self.position(err.marker()).says(format!("this is not valid YAML: {}", err.info()));
                self.syntax_error = Some(err);
                Err(refusal)
            }
        }
    }

    /// Returns `None` at the end of a list or a map.
    fn node(&mut self, depth: usize) -> Result<Option<Node>> {
        let (event, at) = self.next()?;
        check_depth(depth, &at)?;

        let (value, anchor, tag) = match event {
            Event::Alias(id) => return self.alias(id, depth, &at).map(Some),
            Event::Scalar(text, style, anchor, tag) => {
                let is_text = style != TScalarStyle::Plain || tag.as_ref().is_some_and(|tag| tag.suffix == "str");
                let is_null = !is_text && ["", "~", "null", "Null", "NULL"].contains(&text.as_str());
                (if is_null { Value::Null } else { Value::Text(text) }, anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => {
                let mut items = Vec::new();
                while let Some(item) = self.node(depth + 1)? {
                    items.push(item);
                }
                (Value::List(items), anchor, tag)
            }
            Event::MappingStart(anchor, tag) => (Value::Map(self.map(depth + 1)?), anchor, tag),
            _ => return Ok(None),
        };

        let node = match tag.as_ref().map(|tag| tag.suffix.as_str()) {
            Some("reset") => Node { value: Value::Null, at, replaces: true },
            tag => Node { value, at, replaces: tag == Some("override") },
        };
        if anchor != 0 {
            self.reader.spend(node.measure().0, &node.at)?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(Some(node))
    }

    fn alias(&mut self, id: usize, depth: usize, at: &Position) -> Result<Node> {
        let node = self.anchors.get(&id).ok_or_else(|| at.says("an anchor cannot contain itself"))?;
        let (bytes, own_depth) = node.measure();
        check_depth(depth + own_depth, at)?;
        self.reader.spend(bytes, at)?;
        Ok(node.clone())
    }

    fn map(&mut self, depth: usize) -> Result<Map> {
        let mut map = Map::new();
        let mut merged = Vec::new();
        while let Some(key) = self.node(depth)? {
            let Some(mut node) = self.node(depth)? else { break };
            node.at = key.at.clone();
            if key.text()? == "<<" {
                merged.push(node);
            } else if let Some(earlier) = map.insert(key.text()?.to_owned(), node) {
                return Err(key.at.says(format!("the key {} is already in line {}", key.text()?, earlier.at.line)));
            }
        }

        // The map's own keys win, and then those of the earlier anchors.
        for source in merged.iter().flat_map(Node::items) {
            for (key, node) in source.entries()? {
                map.entry(key.to_owned()).or_insert_with(|| node.clone());
            }
        }
        Ok(map)
    }
}

fn check_depth(depth: usize, at: &Position) -> Result<()> {
    if depth > MAX_DEPTH {
        Err(at.says(format!("the file is nested more than {MAX_DEPTH} levels deep")))
    } else {
        Ok(())
    }
}
