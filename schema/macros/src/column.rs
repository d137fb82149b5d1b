//! Maps SQL columns to Rust types and generates the code that reads, writes and validates their values.

use proc_macro2::{Ident, Literal, TokenStream};
use quote::quote;
use tollgate_schema::{
    catalog::{ColumnDef, TableDef},
    row::Slot,
    types::Type,
    value::Value,
};

use crate::names;

/// A column of a table, with the names and types it has in generated code.
pub(crate) struct Column<'a> {
    pub(crate) def: &'a ColumnDef,
    /// The name of the generated field and getter.
    pub(crate) name: Ident,
    pub(crate) position: usize,
    pub(crate) slot: Slot,
}

pub(crate) fn columns(table: &TableDef) -> Vec<Column<'_>> {
    let slots = table.layout.slots.iter();
    let numbered = table.columns.iter().zip(slots).enumerate();
    numbered
        .map(|(position, (def, slot))| Column { def, name: names::snake(&def.name), position, slot: *slot })
        .collect()
}

impl Column<'_> {
    pub(crate) fn is_text(&self) -> bool {
        matches!(self.def.column_type, Type::Varchar { .. } | Type::Uuid)
    }

    fn is_boolean(&self) -> bool {
        self.def.column_type == Type::Boolean
    }

    /// Generates an expression that converts `value` of a fixed-width column to the type that is stored.
    fn stored(&self, value: &TokenStream) -> TokenStream {
        match (self.is_boolean(), self.def.nullable) {
            (true, true) => quote!(#value.map(i8::from)),
            (true, false) => quote!(i8::from(#value)),
            (false, _) => value.clone(),
        }
    }

    pub(crate) fn is_in_tail(&self) -> bool {
        matches!(self.slot, Slot::Tail { .. })
    }

    /// Returns the Rust type of a non-NULL value. Strings and byte slices are borrowed for `lifetime`.
    pub(crate) fn value_type(&self, lifetime: &TokenStream) -> TokenStream {
        match self.def.column_type {
            Type::TinyInt => quote!(i8),
            Type::SmallInt => quote!(i16),
            Type::Integer => quote!(i32),
            Type::BigInt | Type::Timestamp => quote!(i64),
            Type::Float => quote!(f64),
            Type::Decimal => quote!(__schema::value::Decimal),
            Type::Boolean => quote!(bool),
            Type::Varchar { .. } | Type::Uuid => quote!(&#lifetime str),
            Type::Varbinary { .. } => quote!(&#lifetime [u8]),
        }
    }

    /// Returns the type of the generated field and getter, which is an `Option` if the column is nullable.
    pub(crate) fn field_type(&self, lifetime: &TokenStream) -> TokenStream {
        let value = self.value_type(lifetime);
        if self.def.nullable { quote!(::core::option::Option<#value>) } else { value }
    }

    /// Returns the column's DDL, for use as the doc comment of generated items.
    pub(crate) fn doc(&self) -> String {
        let ColumnDef { name, column_type, nullable, default, default_now, .. } = self.def;
        let not_null = if *nullable { "" } else { " NOT NULL" };
        match default {
            _ if *default_now => format!("`{name} {column_type} DEFAULT NOW{not_null}`"),
            Value::Null => format!("`{name} {column_type}{not_null}`"),
            default => format!("`{name} {column_type} DEFAULT {default}{not_null}`"),
        }
    }

    /// Generates an expression that reads the column. Fixed-width values come from the array reference
    /// `fixed`, and variable-length values from `row`.
    pub(crate) fn read(&self, fixed: &TokenStream, row: &TokenStream) -> TokenStream {
        match self.slot {
            Slot::Fixed { offset } => {
                let offset = offset as usize;
                match (self.is_boolean(), self.def.nullable) {
                    (true, true) => {
                        quote!(__schema::typed::load_nullable(#fixed, #offset).map(i8::is_positive))
                    }
                    (true, false) => quote!(i8::is_positive(__schema::typed::load(#fixed, #offset))),
                    (false, true) => quote!(__schema::typed::load_nullable(#fixed, #offset)),
                    (false, false) => quote!(__schema::typed::load(#fixed, #offset)),
                }
            }
            Slot::Tail { ordinal } => {
                let ordinal = ordinal as usize;
                let value = if self.is_text() {
                    quote!(__schema::typed::text(#row, #ordinal))
                } else {
                    quote!(#row.tail_value(#ordinal))
                };
                if self.def.nullable { value } else { quote!(#value.expect("the column is NOT NULL")) }
            }
        }
    }

    /// Generates a statement that stores `value` in the array `fixed`. The column must be fixed-width.
    pub(crate) fn write(&self, fixed: &TokenStream, value: &TokenStream) -> TokenStream {
        let Slot::Fixed { offset } = self.slot else { unreachable!("expected a fixed-width column") };
        let offset = offset as usize;
        let value = self.stored(value);
        if self.def.nullable {
            quote!(__schema::typed::store_nullable(#fixed, #offset, #value);)
        } else {
            quote!(__schema::typed::store(#fixed, #offset, #value);)
        }
    }

    /// Generates a statement that returns an error if the column holds the NULL sentinel in `fixed`. `table`
    /// is the table ID. Generates nothing for nullable or variable-length columns.
    pub(crate) fn null_check(&self, fixed: &TokenStream, table: &TokenStream) -> TokenStream {
        let Slot::Fixed { offset } = self.slot else { return TokenStream::new() };
        if self.def.nullable || self.is_boolean() {
            return TokenStream::new();
        }

        let offset = offset as usize;
        let position = self.position as u16;
        let value_type = self.value_type(&TokenStream::new());
        quote!(__schema::typed::null_check::<#value_type, _>(#fixed, #offset, #table, #position)?;)
    }

    /// Generates an expression that converts `value` of a variable-length column to `Option<&[u8]>`.
    pub(crate) fn bytes(&self, value: &TokenStream) -> TokenStream {
        match (self.is_text(), self.def.nullable) {
            (true, true) => quote!(#value.map(str::as_bytes)),
            (true, false) => quote!(::core::option::Option::Some(#value.as_bytes())),
            (false, true) => quote!(#value),
            (false, false) => quote!(::core::option::Option::Some(#value)),
        }
    }

    /// Generates a statement that returns an error if `value` (`&str` or `&[u8]`) does not fit the column.
    pub(crate) fn length_check(&self, value: &TokenStream, table: &TokenStream) -> TokenStream {
        let position = self.position as u16;
        match self.def.column_type {
            Type::Varchar { max, in_bytes } => quote! {
                __schema::typed::check_text(#value, #max, #in_bytes, #table, #position)?;
            },
            Type::Varbinary { max } => quote! {
                __schema::typed::check_binary(#value, #max, #table, #position)?;
            },
            Type::Uuid => quote!(__schema::typed::check_uuid(#value, #table, #position)?;),
            _ => TokenStream::new(),
        }
    }

    /// Generates a statement that appends the variable named after this column to the buffer `key`.
    pub(crate) fn push_key(&self, key: &TokenStream) -> TokenStream {
        let name = &self.name;
        if self.is_in_tail() {
            let bytes = self.bytes(&quote!(#name));
            return quote!(__schema::typed::push_text_key(#bytes, #key););
        }

        let value = self.stored(&quote!(#name));
        let value =
            if self.def.nullable { quote!(#value.unwrap_or(__schema::typed::Scalar::NULL)) } else { value };
        let column_type = type_expression(self.def.column_type);
        quote!(__schema::typed::push_key(#value, #column_type, #key);)
    }

    /// Generates a statement that replaces the `DEFAULT NOW` placeholder in the variable `row` with the
    /// transaction time `now_us`. Generates nothing if the column has no such default.
    pub(crate) fn write_now(&self) -> TokenStream {
        let name = &self.name;
        match (self.def.default_now, self.def.nullable) {
            (false, _) => TokenStream::new(),
            (true, false) => quote!(row.#name = __schema::typed::or_now(row.#name, now_us);),
            (true, true) => {
                quote!(row.#name = row.#name.map(|time_us| __schema::typed::or_now(time_us, now_us));)
            }
        }
    }

    /// Generates the field's value for the row type's `Default` implementation.
    pub(crate) fn default(&self) -> TokenStream {
        let value = match &self.def.default {
            _ if self.def.default_now => quote!(__schema::typed::NOW),
            Value::Null if self.def.nullable => return quote!(::core::option::Option::None),
            Value::Null if self.is_text() => quote!(""),
            Value::Null if self.is_in_tail() => quote!(&[]),
            Value::Null => {
                let value_type = self.value_type(&TokenStream::new());
                quote!(<#value_type as ::core::default::Default>::default())
            }
            Value::TinyInt(0) if self.is_boolean() => quote!(false),
            Value::TinyInt(_) if self.is_boolean() => quote!(true),
            Value::TinyInt(number) => quote!(#number),
            Value::SmallInt(number) => quote!(#number),
            Value::Integer(number) => quote!(#number),
            Value::BigInt(number) | Value::Timestamp(number) => quote!(#number),
            Value::Float(number) => quote!(#number),
            Value::Decimal(number) => {
                let unscaled = number.0;
                quote!(__schema::value::Decimal(#unscaled))
            }
            Value::Varchar(text) => quote!(#text),
            Value::Varbinary(bytes) => {
                let bytes = Literal::byte_string(bytes);
                quote!(#bytes)
            }
        };

        if self.def.nullable { quote!(::core::option::Option::Some(#value)) } else { value }
    }
}

/// Generates an expression that evaluates to `column_type`.
pub(crate) fn type_expression(column_type: Type) -> TokenStream {
    match column_type {
        Type::TinyInt => quote!(__schema::types::Type::TinyInt),
        Type::SmallInt => quote!(__schema::types::Type::SmallInt),
        Type::Integer => quote!(__schema::types::Type::Integer),
        Type::BigInt => quote!(__schema::types::Type::BigInt),
        Type::Boolean => quote!(__schema::types::Type::Boolean),
        Type::Uuid => quote!(__schema::types::Type::Uuid),
        Type::Float => quote!(__schema::types::Type::Float),
        Type::Decimal => quote!(__schema::types::Type::Decimal),
        Type::Timestamp => quote!(__schema::types::Type::Timestamp),
        Type::Varchar { max, in_bytes } => {
            quote!(__schema::types::Type::Varchar { max: #max, in_bytes: #in_bytes })
        }
        Type::Varbinary { max } => quote!(__schema::types::Type::Varbinary { max: #max }),
    }
}
