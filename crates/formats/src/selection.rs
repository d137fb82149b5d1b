//! Matches the fields of a nested record to the values that a consumer needs, identically in every format.
//!
//! A field is identified by its path: the names of the records, messages, objects and map entries that lead
//! to it. A parameter name spells a path with underscores and in any case, so `device_os` selects
//! `device.os`. If several fields match, the least nested one wins. A policy lists exact paths instead.

/// The separator of exact paths. It cannot occur in UTF-8, and therefore not in a name.
const PATH_SEPARATOR: u8 = 0xff;
/// The depth added to a match by alias. It exceeds any real depth, so that a match by name always wins.
const ALIAS_DEPTH: u32 = 1 << 16;

/// The wanted paths, as a trie. The cost of a lookup is bounded by their length, whatever the record holds.
#[derive(Debug)]
pub(crate) struct Selection {
    paths: Vec<Vec<u8>>,
    nodes: Vec<Node>,
    /// The slot of each wanted path. It is the index of the first equal path.
    pub(crate) slots: Vec<usize>,
    separator: u8,
}

#[derive(Debug, Default)]
struct Node {
    children: Vec<(u8, usize)>,
    slot: Option<usize>,
}

/// A field that is selected or may contain selected fields.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    node: usize,
    pub(crate) depth: u32,
    /// The slot for the field's value, if the field itself is selected.
    pub(crate) slot: Option<usize>,
}

impl Position {
    /// The record itself.
    pub(crate) const ROOT: Position = Position { node: 0, depth: 0, slot: None };
}

impl Selection {
    /// Selects the fields that match parameter names.
    pub(crate) fn by_name<'a>(names: impl Iterator<Item = &'a str>) -> Selection {
        Selection::new(names.map(|name| name.as_bytes().to_ascii_lowercase()), b'_')
    }

    /// Selects the fields at case-sensitive paths.
    pub(crate) fn by_path<'a>(paths: impl Iterator<Item = &'a [String]>) -> Selection {
        let key =
            |path: &[String]| path.iter().map(String::as_bytes).collect::<Vec<_>>().join(&PATH_SEPARATOR);
        Selection::new(paths.map(key), PATH_SEPARATOR)
    }

    fn new(keys: impl Iterator<Item = Vec<u8>>, separator: u8) -> Selection {
        let mut selection =
            Selection { paths: Vec::new(), nodes: vec![Node::default()], slots: Vec::new(), separator };
        for (index, key) in keys.enumerate() {
            let mut node = 0;
            for &byte in &key {
                node = match selection.child(node, byte) {
                    Some(child) => child,
                    None => {
                        let child = selection.nodes.len();
                        selection.nodes.push(Node::default());
                        selection.nodes[node].children.push((byte, child));
                        child
                    }
                };
            }
            selection.slots.push(*selection.nodes[node].slot.get_or_insert(index));
            selection.paths.push(key);
        }

        selection
    }

    fn child(&self, node: usize, byte: u8) -> Option<usize> {
        self.nodes[node].children.iter().find(|(known, _)| *known == byte).map(|(_, child)| *child)
    }

    /// Returns the position of the field `name` of `parent`, or `None` if the field is unused.
    pub(crate) fn find(&self, parent: Position, name: &str) -> Option<Position> {
        let start = if parent.depth == 0 { parent.node } else { self.child(parent.node, self.separator)? };
        let fold = |byte: u8| if self.separator == PATH_SEPARATOR { byte } else { byte.to_ascii_lowercase() };
        let node = name.bytes().try_fold(start, |node, byte| self.child(node, fold(byte)))?;
        let position = Position { node, depth: parent.depth + 1, slot: self.nodes[node].slot };
        (position.slot.is_some() || self.has_children(position)).then_some(position)
    }

    /// Like [`Selection::find`], but falls back to the field's former names if its current name is unused.
    pub(crate) fn find_renamed(&self, parent: Position, name: &str, aliases: &[String]) -> Option<Position> {
        self.find(parent, name).or_else(|| {
            let position = aliases.iter().find_map(|alias| self.find(parent, alias))?;
            Some(Position { depth: position.depth + ALIAS_DEPTH, ..position })
        })
    }

    /// Returns whether a wanted path continues below `position`.
    pub(crate) fn has_children(&self, position: Position) -> bool {
        self.child(position.node, self.separator).is_some()
    }
}

/// The fields that a schema declares for a record, or for a nested record that a wanted path enters.
#[derive(Debug, PartialEq, Eq)]
pub struct DeclaredFields {
    pub parent: Vec<String>,
    pub names: Vec<String>,
}

/// A comparison of a schema's record type with the wanted paths.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SchemaFields {
    pub records: Vec<DeclaredFields>,
    /// The indexes of the wanted paths that no record of this type can supply.
    pub undeclared: Vec<usize>,
    /// The dotted path of a field that supplies no wanted path, and could replace an undeclared one.
    pub unused: Option<String>,
}

/// The contents of a declared field.
pub(crate) enum Nested<T> {
    /// The possible record types of the field. A scalar has none.
    Records(Vec<T>),
    /// A map, whose keys are data.
    Map,
    /// A value that can be a scalar or a map.
    Dynamic,
    Array,
}

impl Selection {
    /// Compares the record type `root` and its nested types with the wanted paths. `fields` returns the name
    /// and contents of each field of a type.
    pub(crate) fn declared_fields<T>(
        &self,
        root: Vec<T>,
        fields: impl Fn(T, Position) -> Vec<(String, Nested<T>)>,
    ) -> SchemaFields {
        /// Recursive unions can reach exponentially many types.
        const TYPES_MAX: usize = 64;

        let mut pending: Vec<_> =
            root.into_iter().map(|record| (record, Position::ROOT, Vec::new())).collect();
        let mut found = SchemaFields::default();
        let mut unused = Vec::new();
        let mut is_declared = vec![false; self.slots.len()];
        while let Some((record, position, parent)) = pending.pop()
            && found.records.len() < TYPES_MAX
        {
            let mut names = Vec::new();
            for (name, nested) in fields(record, position) {
                let path = || Vec::from_iter(parent.iter().chain([&name]).cloned());
                let inner = self.find(position, &name);
                let slot = inner.and_then(|inner| inner.slot);
                if let Some(slot) = slot {
                    is_declared[slot] = true;
                }

                match (inner.filter(|inner| self.has_children(*inner)), nested) {
                    (Some(inner), Nested::Map | Nested::Dynamic) => self.mark_below(inner, &mut is_declared),
                    (Some(inner), Nested::Records(types)) if !types.is_empty() => {
                        pending.extend(types.into_iter().map(|nested| (nested, inner, path())));
                    }
                    (_, nested) if slot.is_none() => unused.push((path().join("."), nested)),
                    _ => {}
                }
                names.push(name);
            }
            found.records.push(DeclaredFields { parent, names });
        }

        found.undeclared = (0..self.slots.len()).filter(|index| !is_declared[self.slots[*index]]).collect();

        let mut missing = Vec::new();
        let mut lacks_nested = false;
        for path in found.undeclared.iter().map(|index| &self.paths[*index]) {
            missing.push(String::from_utf8_lossy(path).to_ascii_lowercase());
            lacks_nested |= path.contains(&self.separator);
        }

        // A new collection or record is a compatible addition, unless it could hold a missing value.
        let is_missing = |name: &str| missing.iter().any(|path| path.contains(&name.to_ascii_lowercase()));
        found.unused = unused.into_iter().enumerate().find_map(|(number, (path, nested))| {
            let could_replace = match nested {
                Nested::Array => false,
                Nested::Map => lacks_nested,
                Nested::Records(types) if types.len() == 1 && number < TYPES_MAX => {
                    let mut inner = types.into_iter().flat_map(|record| fields(record, Position::ROOT));
                    inner.any(|(name, _)| is_missing(&name))
                }
                Nested::Records(_) | Nested::Dynamic => true,
            };
            could_replace.then_some(path)
        });
        found
    }

    /// Marks the slots of all wanted paths that continue below `position`.
    fn mark_below(&self, position: Position, is_marked: &mut [bool]) {
        let mut pending = Vec::from_iter(self.child(position.node, self.separator));
        while let Some(index) = pending.pop() {
            let node = &self.nodes[index];
            if let Some(slot) = node.slot {
                is_marked[slot] = true;
            }
            pending.extend(node.children.iter().map(|(_, child)| *child));
        }
    }
}

/// The selected values of one record.
pub(crate) struct Selected<T>(Vec<Option<Match<T>>>);

struct Match<T> {
    value: T,
    depth: u32,
    is_ambiguous: bool,
}

/// The error for several equally nested fields that match one path.
pub(crate) struct Ambiguous;

impl<T> Selected<T> {
    pub(crate) fn new(selection: &Selection) -> Selected<T> {
        Selected(selection.slots.iter().map(|_| None).collect())
    }

    /// Stores the value of a field, unless a less nested field matches the same path.
    pub(crate) fn set(&mut self, slot: usize, depth: u32, value: T) {
        match &mut self.0[slot] {
            Some(known) if known.depth <= depth => known.is_ambiguous |= known.depth == depth,
            entry => *entry = Some(Match { value, depth, is_ambiguous: false }),
        }
    }

    /// Returns the value in a slot, or `None` if the record lacks the field.
    pub(crate) fn get(&self, slot: usize) -> Result<Option<&T>, Ambiguous> {
        match &self.0[slot] {
            Some(found) if found.is_ambiguous => Err(Ambiguous),
            found => Ok(found.as_ref().map(|found| &found.value)),
        }
    }
}
