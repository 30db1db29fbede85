//! Reads YAML as a tree of text with line numbers. No error quotes a value.
//!
//! Scalars stay as they are written, so the topic `1.10` and the password `007` do not become
//! numbers. Serde cannot do that where a value may be a scalar or a list, so the tree is built from
//! the parser's events.

use std::collections::{BTreeMap, BTreeSet};

use serde_saphyr::granit_parser::{ErrorKind, Event, Parser, ScalarStyle, StrInput};
use tarn_security::input;
use tarn_security::properties_file::SyntaxError;

const DEPTH_MAX: usize = 32;
/// Keys, values, lists and maps of a file, including a copy for each anchor and alias.
const NODES_MAX: usize = 500_000;
/// The text of those nodes.
const TEXT_BYTES_MAX: usize = 16 << 20;

pub(crate) type Result<T> = std::result::Result<T, SyntaxError>;

pub(crate) fn error(line: usize, message: impl ToString) -> SyntaxError {
    let message = message.to_string();
    SyntaxError { line, message }
}

/// How much of YAML a file may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// Keys are names. Anchors and tags are rejected, because they are probably the beginning of a
    /// password that lacks its quotes.
    Mirrors,
    /// Aliases are followed, and tags are ignored.
    Kubernetes,
}

/// What a node contains.
#[derive(Clone)]
pub enum Value {
    /// Nothing, `~` or `null`.
    Null,
    /// Any other scalar.
    Text(String),
    /// A sequence.
    List(Vec<Node>),
    /// A mapping in its order. Its keys are distinct, and `<<` is an ordinary one.
    Map(Vec<(String, Node)>),
}

/// A value and its place in the file.
#[derive(Clone)]
pub struct Node {
    /// For the value of a key, the line of the key.
    pub line: usize,
    /// The content.
    pub value: Value,
}

impl Node {
    pub(crate) fn text(self, what: &str) -> Result<String> {
        let message = match self.value {
            Value::Text(text) => return Ok(text),
            Value::Null => format!("{what} has no value"),
            _ => format!("{what} must be a single value; quote it if it contains ': ' or brackets"),
        };
        Err(error(self.line, message))
    }

    pub(crate) fn list(self, what: &str) -> Result<Vec<Node>> {
        match self.value {
            Value::List(items) => Ok(items),
            Value::Null => Ok(Vec::new()),
            _ => Err(error(self.line, format!("{what} must be a list: [a, b]"))),
        }
    }

    pub(crate) fn map(self, what: &str) -> Result<Vec<(String, Node)>> {
        match self.value {
            Value::Map(entries) => Ok(entries),
            Value::Null => Ok(Vec::new()),
            _ => Err(error(
                self.line,
                format!("{what} must have entries of the form 'name: value'"),
            )),
        }
    }
}

/// The documents of `text` that are not empty.
pub fn parse(text: &str, dialect: Dialect) -> std::result::Result<Vec<Node>, SyntaxError> {
    // The parser takes a NUL for the end of the file.
    if let Some(at) = text.find(|c: char| c.is_control() && !"\t\r\n".contains(c)) {
        let line = text[..at].matches('\n').count() + 1;
        let message = "the line contains a control character; remove it, or save the file as UTF-8";
        return Err(error(line, message));
    }
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        dialect,
        anchors: BTreeMap::new(),
        size: Size::default(),
    };
    reader.documents().map_err(|mut error| {
        // Text that is copied from a web page has them, and they look like spaces.
        if let Some(index) = text.lines().position(|it| it.contains('\u{a0}')) {
            error.message += &format!(" (line {} has a no-break space)", index + 1);
        }
        error
    })
}

fn too_deep(line: usize) -> SyntaxError {
    error(
        line,
        format!("the nesting is too deep: the limit is {DEPTH_MAX} levels"),
    )
}

/// What has been built so far. A few nested aliases can stand for billions of nodes.
#[derive(Default)]
struct Size {
    nodes: usize,
    bytes: usize,
}

impl Size {
    fn add(&mut self, depth: usize, text: &str, line: usize) -> Result<()> {
        self.nodes += 1;
        self.bytes += text.len();
        let limit = if depth > DEPTH_MAX {
            return Err(too_deep(line));
        } else if self.nodes > NODES_MAX {
            format!("{NODES_MAX} keys and values")
        } else if self.bytes > TEXT_BYTES_MAX {
            format!("{} MiB of text", TEXT_BYTES_MAX >> 20)
        } else {
            return Ok(());
        };
        let message = format!("with its aliases expanded, the file has more than {limit}");
        Err(error(line, message))
    }

    fn add_copy(&mut self, depth: usize, value: &Value, line: usize) -> Result<()> {
        match value {
            Value::Text(text) => return self.add(depth, text, line),
            Value::Null => {}
            Value::List(items) => {
                for item in items {
                    self.add_copy(depth + 1, &item.value, line)?;
                }
            }
            Value::Map(entries) => {
                for (key, node) in entries {
                    self.add(depth + 1, key, line)?;
                    self.add_copy(depth + 1, &node.value, line)?;
                }
            }
        }
        self.add(depth, "", line)
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    dialect: Dialect,
    anchors: BTreeMap<usize, Value>,
    size: Size,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, usize)> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, span.start.line())),
            // The parser looks ahead, so its own, higher limit can be reached first.
            Some(Err(it)) if matches!(it.kind(), ErrorKind::RecursionLimitExceeded) => {
                Err(too_deep(it.marker().line()))
            }
            Some(Err(it)) => Err(error(
                it.marker().line(),
                format!("invalid YAML: {}", it.info()),
            )),
            None => Ok((Event::stream_end(), 1)),
        }
    }

    fn documents(&mut self) -> Result<Vec<Node>> {
        let mut found = Vec::new();
        loop {
            match self.next()? {
                (Event::StreamEnd { .. }, _) => return Ok(found),
                (
                    Event::StreamStart { .. }
                    | Event::DocumentStart { .. }
                    | Event::DocumentEnd { .. },
                    _,
                ) => {}
                first => match self.node(first, 0)? {
                    node if matches!(node.value, Value::Null) => {}
                    node => found.push(node),
                },
            }
        }
    }

    fn node(&mut self, (event, line): (Event<'_>, usize), depth: usize) -> Result<Node> {
        let (anchor, has_tag) = (event.anchor_id(), event.tag().is_some());
        if self.dialect == Dialect::Mirrors && (anchor.is_some() || has_tag) {
            let message = "anchors, aliases and tags are not supported; quote a value that starts \
                           with &, * or !";
            return Err(error(line, message));
        }
        if let Some(id) = event.alias_id() {
            let value = self.anchors.get(&id);
            let value = value.ok_or_else(|| error(line, "an alias is inside its own anchor"))?;
            self.size.add_copy(depth, value, line)?;
            let value = value.clone();
            return Ok(Node { line, value });
        }
        let (text, style) = event.scalar().unzip();
        let text = text.unwrap_or_default();
        input::check(text).map_err(|it| error(line, it))?;
        self.size.add(depth, text, line)?;
        let is_plain = matches!(style, Some(ScalarStyle::Plain { .. })) && !has_tag;
        let value = match event {
            Event::SequenceStart { .. } => Value::List(self.items(depth + 1)?),
            Event::MappingStart { .. } => Value::Map(self.entries(depth + 1)?),
            _ if is_plain && ["", "~", "null", "Null", "NULL"].contains(&text) => Value::Null,
            _ => Value::Text(text.to_owned()),
        };
        if let Some(id) = anchor {
            self.size.add_copy(depth, &value, line)?;
            self.anchors.insert(id, value.clone());
        }
        Ok(Node { line, value })
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Node>> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd { .. }, _) => return Ok(items),
                first => items.push(self.node(first, depth)?),
            }
        }
    }

    fn entries(&mut self, depth: usize) -> Result<Vec<(String, Node)>> {
        let (mut entries, mut seen) = (Vec::new(), BTreeSet::new());
        loop {
            let key = match self.next()? {
                (Event::MappingEnd { .. }, _) => return Ok(entries),
                first => self.node(first, depth)?,
            };
            let (line, key) = (key.line, key.text("a name")?);
            // Anything else may be a line such as `ssl.key.password=a: b`.
            let is_legal = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
            if self.dialect == Dialect::Mirrors && !key.chars().all(is_legal) {
                let message = "expected 'name: value', with a name of letters, digits, '.', '_' \
                               and '-'";
                return Err(error(line, message));
            }
            if !seen.insert(key.clone()) {
                return Err(error(line, format!("{key} is given twice")));
            }
            let (event, _) = self.next()?;
            entries.push((key, self.node((event, line), depth)?));
        }
    }
}

#[cfg(test)]
mod tests;
