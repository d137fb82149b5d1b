//! Decodes the selected fields of Avro records.
//!
//! The library's deserializer drives a visitor that follows the writer schema alongside it. The visitor
//! applies logical types, discards unused values, and keeps time and memory proportional to the input.

use super::schema::{Schema, fixed_size, underlying};
use crate::{
    framed::field_error,
    item::Item,
    selection::{Nested, Position, SchemaFields, Selected, Selection},
};
use apache_avro::{
    Schema as Node, Uuid, error::Details, reader::datum::GenericDatumReader, schema::RecordSchema, util,
};
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use std::{
    cell::{Cell, RefCell},
    fmt, io,
    rc::Rc,
    sync::{Arc, LazyLock},
};
use tollgate_schema::timestamp::MICROS_PER_DAY;

/// The maximum nesting depth of a value. Every record, union, array and map is a level.
const DEPTH_MAX: usize = 128;
/// The library's limit for one allocation. No record is larger than a decompressed Kafka batch.
const ALLOCATION_BYTES_MAX: usize = 16 << 20;
/// The number of values that any record may have, and the additional number for each of its bytes. Nulls and
/// empty records occupy no bytes, so a short record could otherwise hold billions.
const VALUES_BASE: usize = 256;
const VALUES_PER_BYTE: usize = 8;
/// The length of a name whose lookup or copy counts as one value.
const NAME_BYTES_PER_VALUE: usize = 64;

thread_local! {
    /// The argument for [`Record::deserialize`], because the library accepts no `DeserializeSeed`.
    static CURRENT: Cell<Option<Rc<Decoding>>> = const { Cell::new(None) };
}

/// A record decoder for one writer schema.
pub(crate) struct Reader {
    schema: Box<Schema>,
    selection: Arc<Selection>,
    /// The positions of the top-level fields. Empty if the top-level type is a union.
    top_level: Vec<Option<Position>>,
}

impl Reader {
    pub(crate) fn new(schema: Box<Schema>, selection: Arc<Selection>) -> Reader {
        // These settings are process-wide, and fixed by their first use.
        util::max_allocation_bytes(ALLOCATION_BYTES_MAX);
        util::max_decode_recursion_depth(DEPTH_MAX);

        let mut top_level = Vec::new();
        if let Node::Record(record) = schema.root() {
            for (field, annotations) in record.fields.iter().zip(&schema.annotations(&record.name).fields) {
                top_level.push(selection.find_renamed(Position::ROOT, &field.name, &annotations.aliases));
            }
        }

        Reader { schema, selection, top_level }
    }

    /// Lists the schema's fields. A field that is selected by an alias appears under that alias.
    pub(crate) fn declared_fields(&self) -> SchemaFields {
        self.selection.declared_fields(self.records(self.schema.root()), |record, position| {
            let fields = record.fields.iter().zip(&self.schema.annotations(&record.name).fields);
            Vec::from_iter(fields.map(|(field, annotations)| {
                let mut names = [&field.name].into_iter().chain(&annotations.aliases);
                let name = names.find(|name| self.selection.find(position, name).is_some());
                (name.unwrap_or(&field.name).clone(), self.contents(&field.schema))
            }))
        })
    }

    fn records<'s>(&'s self, node: &'s Node) -> Vec<&'s RecordSchema> {
        match self.schema.resolve(node) {
            Node::Record(record) => vec![record],
            Node::Union(union) => union.variants().iter().flat_map(|variant| self.records(variant)).collect(),
            _ => Vec::new(),
        }
    }

    fn contents<'s>(&'s self, node: &'s Node) -> Nested<&'s RecordSchema> {
        let variants =
            if let Node::Union(union) = node { union.variants() } else { std::slice::from_ref(node) };
        match variants {
            [Node::Null, value] | [value, Node::Null] => self.contents(value),
            [Node::Array(_)] => Nested::Array,
            [Node::Map(_)] => Nested::Map,
            _ if variants.iter().any(|variant| matches!(variant, Node::Map(_))) => Nested::Dynamic,
            _ => Nested::Records(self.records(node)),
        }
    }

    pub(crate) fn read(self: &Arc<Self>, data: &[u8]) -> Result<Selected<Item>, String> {
        let decoding = Rc::new(Decoding {
            reader: self.clone(),
            data: data.to_vec(),
            offset: Cell::new(0),
            values_left: Cell::new(VALUES_BASE + VALUES_PER_BYTE * data.len()),
            error_path: RefCell::default(),
        });

        CURRENT.set(Some(decoding.clone()));
        let Record(selected) = self
            .schema
            .datum_reader()
            .read_deser(&mut &*decoding)
            .map_err(|error| field_error(&decoding.error_path.borrow(), &describe(error)))?;

        match decoding.unread().len() {
            0 => Ok(selected),
            left => Err(format!("{left} unexpected bytes after the record")),
        }
    }
}

fn describe(error: apache_avro::Error) -> String {
    match error.into_details() {
        Details::DeserializeValue(reason) | Details::DeserializeSchemaAware { value: reason, .. } => reason,
        Details::ReadBytes(_) | Details::ReadVariableIntegerBytes(_) => "unexpected end of input".to_owned(),
        Details::DecodeRecursionLimit { maximum } => {
            format!("values are nested more than {maximum} levels deep")
        }
        other => other.to_string(),
    }
}

/// The state of decoding one record, which the library's input and the visitor share.
struct Decoding {
    reader: Arc<Reader>,
    data: Vec<u8>,
    offset: Cell<usize>,
    values_left: Cell<usize>,
    /// The names of the field that failed, starting with the innermost.
    error_path: RefCell<Vec<String>>,
}

impl Decoding {
    #[inline]
    fn unread(&self) -> &[u8] {
        &self.data[self.offset.get()..]
    }

    fn charge<E: Error>(&self, values: usize) -> Result<(), E> {
        let left = self.values_left.get().checked_sub(values).ok_or_else(|| {
            E::custom(format!(
                "the record has too many empty values; the limit is {VALUES_PER_BYTE} per byte"
            ))
        })?;

        self.values_left.set(left);
        Ok(())
    }

    /// Checks the length of the next value, because the library allocates before it reads.
    fn check_length<E: Error>(&self, node: &Node) -> Result<(), E> {
        let checked = match underlying(node) {
            Node::String | Node::Bytes => take_bytes(&mut self.unread()),
            node => take(&mut self.unread(), fixed_size(node).unwrap_or(0)),
        };
        checked.map(drop).map_err(E::custom)
    }
}

impl io::Read for &Decoding {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = buffer.len().min(self.unread().len());
        self.read_exact(&mut buffer[..count])?;
        Ok(count)
    }

    #[inline]
    fn read_exact(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        self.unread().read_exact(buffer)?;
        self.offset.set(self.offset.get() + buffer.len());
        Ok(())
    }
}

fn take_long(input: &mut &[u8]) -> Result<i64, String> {
    static READER: LazyLock<GenericDatumReader<'static>> =
        LazyLock::new(|| GenericDatumReader::builder(&Node::Long).build().expect("`long` has no references"));
    READER.read_deser(input).map_err(describe)
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], String> {
    let length = take_long(input)?;
    take(input, usize::try_from(length).map_err(|_| format!("invalid length {length}"))?)
}

fn take<'a>(input: &mut &'a [u8], count: usize) -> Result<&'a [u8], String> {
    let found = input.len();
    input
        .split_off(..count)
        .ok_or_else(|| format!("unexpected end of input: need {count} bytes, found {found}"))
}

/// The selected values of the record in [`CURRENT`].
struct Record(Selected<Item>);

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Record, D::Error> {
        let decoding = CURRENT.take().expect("`Reader::read` has set the current record");
        let mut selected = Selected::new(&decoding.reader.selection);
        let node = decoding.reader.schema.root();
        let position = Some(Position::ROOT);
        Datum { decoding: &decoding, selected: &mut selected, node, position }.deserialize(deserializer)?;
        Ok(Record(selected))
    }
}

/// The visitor for one value.
struct Datum<'a> {
    decoding: &'a Decoding,
    selected: &'a mut Selected<Item>,
    node: &'a Node,
    /// `None` if the value is unused.
    position: Option<Position>,
}

impl Datum<'_> {
    fn child<'c>(&'c mut self, node: &'c Node, position: Option<Position>) -> Datum<'c> {
        Datum { decoding: self.decoding, selected: self.selected, node, position }
    }

    fn find(&self, name: &str) -> Option<Position> {
        self.decoding.reader.selection.find(self.position?, name)
    }

    fn find_field<E: Error>(&self, record: &RecordSchema, index: usize) -> Result<Option<Position>, E> {
        let Some(parent) = self.position else { return Ok(None) };
        let reader = &self.decoding.reader;
        if parent == Position::ROOT
            && let Some(planned) = reader.top_level.get(index)
        {
            return Ok(*planned);
        }

        let aliases = &reader.schema.annotations(&record.name).fields[index].aliases;
        self.decoding.charge(aliases.len() + record.name.as_ref().len() / NAME_BYTES_PER_VALUE)?;
        Ok(reader.selection.find_renamed(parent, &record.fields[index].name, aliases))
    }

    /// Converts and stores the value if it is selected.
    fn store<E: Error>(self, item: impl FnOnce(&Node) -> Result<Item, String>) -> Result<(), E> {
        match self.position {
            Some(Position { slot: Some(slot), depth, .. }) => {
                self.selected.set(slot, depth, item(self.node).map_err(E::custom)?);
            }
            Some(Position { depth: 0, .. }) if !matches!(self.node, Node::Record(_)) => {
                return Err(E::custom("the top-level type must be a record"));
            }
            _ => {}
        }

        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Datum<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(mut self, deserializer: D) -> Result<(), D::Error> {
        self.decoding.charge(1)?;
        if let Node::Ref { name } = self.node {
            self.decoding.charge(name.as_ref().len() / NAME_BYTES_PER_VALUE)?;
            self.node = self.decoding.reader.schema.resolve(self.node);
        }

        self.decoding.check_length(self.node)?;
        match self.node {
            // Only as an enum does a union reveal its branch.
            Node::Union(_) => deserializer.deserialize_enum("", &[], self),
            _ => deserializer.deserialize_any(self),
        }
    }
}

impl<'de> Visitor<'de> for Datum<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an Avro value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        self.store(|_| Ok(Item::Null))
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.store(|_| Ok(Item::Boolean(value)))
    }

    fn visit_i64<E: Error>(self, written: i64) -> Result<(), E> {
        self.store(|node| {
            let micros = match node {
                Node::Date => written.checked_mul(MICROS_PER_DAY),
                Node::TimestampMillis | Node::LocalTimestampMillis => written.checked_mul(1000),
                Node::TimestampMicros | Node::LocalTimestampMicros => Some(written),
                Node::TimestampNanos | Node::LocalTimestampNanos => Some(written.div_euclid(1000)),
                _ => return Ok(Item::Integer(written)),
            };

            Ok(Item::Timestamp { written, micros })
        })
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.store(|_| Ok(Item::Float(value)))
    }

    fn visit_string<E: Error>(self, text: String) -> Result<(), E> {
        self.store(|_| Ok(Item::Text(text)))
    }

    /// Visits an enum symbol, which is the only string that the library borrows from the schema.
    fn visit_str<E: Error>(self, symbol: &str) -> Result<(), E> {
        self.decoding.charge(symbol.len() / NAME_BYTES_PER_VALUE)?;
        self.store(|_| Ok(Item::Symbol { name: symbol.to_owned(), number: None }))
    }

    fn visit_byte_buf<E: Error>(self, bytes: Vec<u8>) -> Result<(), E> {
        self.store(|node| match node {
            Node::Decimal(decimal) => Item::decimal(&bytes, decimal.scale.try_into().unwrap_or(i64::MAX)),
            Node::BigDecimal => {
                let mut input = &bytes[..];
                let digits = take_bytes(&mut input)?;
                let scale = take_long(&mut input)?;
                Item::decimal(digits, scale)
            }
            Node::Uuid(_) => Ok(Uuid::from_slice(&bytes).map_or(Item::Binary(bytes), Item::Uuid)),
            _ => Ok(Item::Binary(bytes)),
        })
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<(), A::Error> {
        let Node::Union(union) = self.node else { return access.variant_seed(self).map(drop) };
        let (Branch(index), branch) = access.variant()?;
        branch.newtype_variant_seed(Datum { node: &union.variants()[index], ..self })
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<(), A::Error> {
        let Node::Array(array) = self.node else { return Err(A::Error::custom("unexpected array")) };
        let mut is_empty = true;
        while access.next_element_seed(self.child(&array.items, None))?.is_some() {
            is_empty = false;
        }

        self.store(|_| Ok(Item::Array { is_empty }))
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<(), A::Error> {
        let decoding = self.decoding;
        let mut is_empty = true;
        match self.node {
            // The schema has the names, and the library does not require that a record's keys are read.
            Node::Record(record) => {
                for (index, field) in record.fields.iter().enumerate() {
                    let position = self.find_field(record, index)?;
                    if let Err(error) = access.next_value_seed(self.child(&field.schema, position)) {
                        decoding.error_path.borrow_mut().push(field.name.clone());
                        return Err(error);
                    }
                    is_empty = false;
                }
            }
            Node::Map(map) => {
                while let Some(key) = access.next_key_seed(Key(decoding))? {
                    let position = self.find(&key);
                    access.next_value_seed(self.child(&map.types, position))?;
                    is_empty = false;
                }
            }
            _ => return Err(A::Error::custom("unexpected map")),
        }

        self.store(|_| Ok(Item::Object { is_empty }))
    }
}

/// The decoder for the key of a map entry.
struct Key<'a>(&'a Decoding);

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        self.0.check_length(&Node::String)?;
        String::deserialize(deserializer)
    }
}

/// The index of a union's branch, which the library offers only as an identifier.
struct Branch(usize);

impl<'de> Deserialize<'de> for Branch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Branch, D::Error> {
        struct Index;
        impl Visitor<'_> for Index {
            type Value = Branch;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a union index")
            }

            fn visit_u64<E: Error>(self, index: u64) -> Result<Branch, E> {
                Ok(Branch(index as usize))
            }
        }

        deserializer.deserialize_identifier(Index)
    }
}
