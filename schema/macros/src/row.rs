//! Generates the three row types of a table: for reading, writing and updating.

use proc_macro2::{Ident, TokenStream};
use quote::{format_ident, quote};
use tollgate_schema::{
    catalog::{TableDef, TableKind, TableOrganization},
    row::Slot,
};

use crate::{
    column::{Column, columns, type_expression},
    names,
};

/// A table, with the names it has in generated code.
pub(crate) struct Table<'a> {
    pub(crate) def: &'a TableDef,
    /// The table's index in the schema.
    pub(crate) id: u16,
    pub(crate) columns: Vec<Column<'a>>,
    /// The accessor method in the `Tables` trait.
    pub(crate) method: Ident,
    /// A row to write.
    pub(crate) row: Ident,
    /// A row to read.
    pub(crate) row_ref: Ident,
    /// A row being updated.
    pub(crate) row_mut: Ident,
    /// The read-only handle.
    pub(crate) rows: Ident,
    /// The read-write handle.
    pub(crate) table: Ident,
}

impl<'a> Table<'a> {
    pub(crate) fn new(id: u16, def: &'a TableDef) -> Table<'a> {
        let camel = names::camel(&def.name);
        Table {
            def,
            id,
            columns: columns(def),
            method: names::snake(&def.name),
            row: format_ident!("{camel}"),
            row_ref: format_ident!("{camel}Ref"),
            row_mut: format_ident!("{camel}Mut"),
            rows: format_ident!("{camel}Rows"),
            table: format_ident!("{camel}Table"),
        }
    }

    pub(crate) fn is_keyed(&self) -> bool {
        matches!(self.def.kind, TableKind::Table(TableOrganization::Keyed))
    }

    pub(crate) fn has_strings(&self) -> bool {
        self.def.layout.tail_columns > 0
    }

    /// Returns whether any column is declared `DEFAULT NOW`.
    pub(crate) fn has_default_now(&self) -> bool {
        self.columns.iter().any(|column| column.def.default_now)
    }

    /// Returns the primary key columns in key order, or an empty list if there is no primary key.
    pub(crate) fn key(&self) -> Vec<&Column<'a>> {
        let columns = self.def.primary_key.iter().flat_map(|key| &key.columns);
        columns.map(|column| &self.columns[*column]).collect()
    }

    /// Generates `<lifetime>` if the table has variable-length columns to borrow, and nothing otherwise.
    pub(crate) fn strings_lifetime(&self, lifetime: &TokenStream) -> TokenStream {
        if self.has_strings() { quote!(<#lifetime>) } else { TokenStream::new() }
    }

    /// Generates the writable row type as it appears in a parameter list.
    pub(crate) fn row_argument(&self) -> TokenStream {
        let row = &self.row;
        let lifetime = self.strings_lifetime(&quote!('_));
        quote!(#row #lifetime)
    }

    /// Generates the row types. Views have no writable type, and only keyed tables have a `Mut` type.
    pub(crate) fn row_types(&self) -> TokenStream {
        let mut types = self.row_ref_type();
        if !self.def.is_view() {
            types.extend(self.row_type());
        }
        if self.is_keyed() {
            types.extend(self.row_mut_type());
        }

        types
    }

    fn row_ref_type(&self) -> TokenStream {
        let row_ref = &self.row_ref;
        let width = self.def.layout.fixed_width;
        let doc = format!("A row of `{}`.", self.def.name);
        let lifetime = quote!('a);
        let fixed = quote!(self.fixed);
        let row = quote!(__schema::row::RowRef { fixed: &[], tail: self.tail });

        let getters = self.columns.iter().map(|column| {
            let name = &column.name;
            let doc = column.doc();
            let value_type = column.field_type(&lifetime);
            let read = column.read(&fixed, &row);

            quote! {
                #[doc = #doc]
                #[inline(always)]
                pub fn #name(self) -> #value_type {
                    #read
                }
            }
        });

        let fields = self.columns.iter().map(|column| {
            let name = &column.name;
            let text = column.name.to_string();
            quote!(.field(#text, &self.#name()))
        });

        let text = row_ref.to_string();
        let to_row = self.impl_to_row();
        quote! {
            #[doc = #doc]
            #[derive(Clone, Copy, PartialEq, Eq)]
            pub struct #row_ref<'a> {
                fixed: &'a [u8; #width],
                tail: &'a [u8],
            }

            impl<'a> #row_ref<'a> {
                #(#getters)*
            }

            impl<'a> ::core::convert::From<__schema::row::RowRef<'a>> for #row_ref<'a> {
                #[inline(always)]
                fn from(row: __schema::row::RowRef<'a>) -> #row_ref<'a> {
                    #row_ref { fixed: __schema::typed::fixed_part(row), tail: row.tail }
                }
            }

            impl<'a> ::core::convert::From<#row_ref<'a>> for __schema::row::RowRef<'a> {
                #[inline(always)]
                fn from(row: #row_ref<'a>) -> __schema::row::RowRef<'a> {
                    __schema::row::RowRef { fixed: row.fixed, tail: row.tail }
                }
            }

            impl ::core::fmt::Debug for #row_ref<'_> {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct(#text) #(#fields)* .finish()
                }
            }

            #to_row
        }
    }

    /// Implements `ToRow` for the `Ref` type, so that procedures can return it. Hidden columns are omitted.
    fn impl_to_row(&self) -> TokenStream {
        let row_ref = &self.row_ref;
        let visible = &self.columns[..self.def.visible().len()];
        let columns = visible.iter().map(|column| {
            let name = &column.def.name;
            let column_type = type_expression(column.def.column_type);
            quote!((#name, #column_type))
        });

        let cells = visible.iter().map(|column| match (column.slot, column.def.column_type.fixed_width()) {
            (Slot::Fixed { offset }, Some(width)) => {
                let start = offset as usize;
                let end = offset as usize + width;
                quote!(row.put_fixed(&self.fixed[#start..#end]);)
            }
            _ => {
                let name = &column.name;
                quote!(__schema::codec::ToCell::put(&(*self).#name(), row);)
            }
        });

        quote! {
            impl __schema::codec::ToRow for #row_ref<'_> {
                const COLUMNS: &'static [(&'static str, __schema::types::Type)] = &[#(#columns),*];

                fn put_cells(&self, row: &mut __schema::codec::RowWriter<'_>) {
                    #(#cells)*
                }
            }
        }
    }

    fn row_type(&self) -> TokenStream {
        let row = &self.row;
        let id = self.id;
        let doc = format!("A row to be written to `{}`.", self.def.name);
        let named = self.strings_lifetime(&quote!('a));
        let unnamed = self.strings_lifetime(&quote!('_));
        let lifetime = quote!('a);

        let fields = self.columns.iter().map(|column| {
            let name = &column.name;
            let doc = column.doc();
            let field_type = column.field_type(&lifetime);
            quote!(#[doc = #doc] pub #name: #field_type)
        });

        let defaults = self.columns.iter().map(|column| {
            let name = &column.name;
            let default = column.default();
            quote!(#name: #default)
        });

        let encode = self.encode();
        let at = self.at();
        let resolved = if self.has_default_now() { quote!(self.at(_now_us)) } else { quote!(self) };
        quote! {
            #[doc = #doc]
            #[derive(Clone, Copy, Debug, PartialEq)]
            pub struct #row #named {
                #(#fields,)*
            }

            impl #row #unnamed {
                /// The table's index in the schema. Index `Access::tables()` with it to get the ID in a
                /// store.
                pub const ID: __schema::catalog::TableId = #id;
            }

            /// Uses the DDL defaults, and NULL, zero or an empty value for columns without one. `DEFAULT NOW`
            /// resolves to the transaction time when the row is written.
            impl #named ::core::default::Default for #row #named {
                fn default() -> Self {
                    #row { #(#defaults,)* }
                }
            }

            impl __schema::typed::TableRow for #row #unnamed {
                #[inline]
                fn with_image<R>(
                    self,
                    tables: &[__schema::catalog::TableId],
                    _now_us: i64,
                    consume: impl ::core::ops::FnOnce(
                        __schema::catalog::TableId,
                        __schema::row::RowRef<'_>,
                    ) -> R,
                ) -> ::core::result::Result<R, __schema::store::WriteError> {
                    let image = #resolved.image(tables)?;
                    ::core::result::Result::Ok(consume(tables[#id as usize], image.row()))
                }
            }

            #encode
            #at
        }
    }

    /// Generates the `at` method if the table has a `DEFAULT NOW` column.
    fn at(&self) -> TokenStream {
        if !self.has_default_now() {
            return TokenStream::new();
        }

        let row = &self.row;
        let unnamed = self.strings_lifetime(&quote!('_));
        let assignments = self.columns.iter().map(Column::write_now);

        quote! {
            impl #row #unnamed {
                /// Returns the row with each `DEFAULT NOW` placeholder replaced by `now_us`.
                #[inline]
                pub fn at(self, now_us: i64) -> Self {
                    let mut row = self;
                    #(#assignments)*
                    row
                }
            }
        }
    }

    /// Generates the type of an encoded row.
    pub(crate) fn image(&self) -> TokenStream {
        let width = self.def.layout.fixed_width;
        if self.has_strings() {
            quote!(__schema::typed::Image<#width>)
        } else {
            quote!(__schema::typed::FixedImage<#width>)
        }
    }

    /// Generates the `image` method, which encodes a row in the storage format.
    fn encode(&self) -> TokenStream {
        let row = &self.row;
        let width = self.def.layout.fixed_width;
        let unnamed = self.strings_lifetime(&quote!('_));
        let fixed = quote!(&mut fixed);
        let table = quote!(table);

        let fixed_columns = self.columns.iter().filter(|column| !column.is_in_tail());
        let writes = fixed_columns.map(|column| {
            let name = &column.name;
            let write = column.write(&fixed, &quote!(self.#name));
            let check = column.null_check(&quote!(&fixed), &table);
            quote!(#write #check)
        });

        let tail_columns = self.columns.iter().filter(|column| column.is_in_tail());
        let pushes = tail_columns.map(|column| {
            let name = &column.name;
            let check = column.length_check(&quote!(value), &table);
            let bytes = column.bytes(&quote!(self.#name));
            let check = if column.def.nullable {
                quote!(if let ::core::option::Option::Some(value) = self.#name { #check })
            } else {
                quote!({ let value = self.#name; #check })
            };

            quote!(#check tail.push(#bytes);)
        });

        let image = self.image();
        let id = self.id;
        let (tail, encoded) = if self.has_strings() {
            (
                quote!(let mut tail = __schema::typed::Tail::new();),
                quote!(__schema::typed::Image { fixed, tail }),
            )
        } else {
            (TokenStream::new(), quote!(__schema::typed::FixedImage { fixed }))
        };

        quote! {
            impl #row #unnamed {
                /// Validates the row and encodes it in the storage format. `tables` holds the store's ID for
                /// each table of this schema and is used only in errors.
                #[inline]
                pub fn image(
                    &self,
                    tables: &[__schema::catalog::TableId],
                ) -> ::core::result::Result<#image, __schema::store::WriteError> {
                    self.image_of(tables[#id as usize])
                }

                #[inline]
                fn image_of(
                    &self,
                    table: __schema::catalog::TableId,
                ) -> ::core::result::Result<#image, __schema::store::WriteError> {
                    let mut fixed = [0; #width];
                    #(#writes)*
                    #tail
                    #(#pushes)*
                    ::core::result::Result::Ok(#encoded)
                }
            }
        }
    }

    /// Generates the `Mut` type, which has a setter for every column outside the primary key.
    fn row_mut_type(&self) -> TokenStream {
        let row_mut = &self.row_mut;
        let width = self.def.layout.fixed_width;
        let strings = self.def.layout.tail_columns;
        let doc = format!("A row of `{}` being updated.", self.def.name);
        let named = self.strings_lifetime(&quote!('s));
        let unnamed = self.strings_lifetime(&quote!('_));
        let changes = self.has_strings().then(|| quote!(changes: [__schema::typed::Change<'s>; #strings],));
        let no_changes =
            self.has_strings().then(|| quote!(changes: [__schema::typed::Change::Keep; #strings],));

        let fixed_columns = self.columns.iter().filter(|column| !column.is_in_tail());
        let getters = fixed_columns.map(|column| {
            let name = &column.name;
            let doc = column.doc();
            let read = column.read(&quote!(&self.fixed), &TokenStream::new());
            let field_type = column.field_type(&TokenStream::new());

            quote! {
                #[doc = #doc]
                #[inline(always)]
                pub fn #name(&self) -> #field_type {
                    #read
                }
            }
        });

        let key: Vec<usize> = self.key().iter().map(|column| column.position).collect();
        let settable = self.columns.iter().filter(|column| !key.contains(&column.position));
        let setters = settable.map(setter);
        let table = quote!(table);
        let checks = self.columns.iter().map(|column| match column.slot {
            Slot::Fixed { .. } => column.null_check(&quote!(&self.fixed), &table),
            Slot::Tail { .. } => TokenStream::new(),
        });
        let string_checks = self.columns.iter().filter_map(|column| changed_length_check(column, &table));

        quote! {
            #[doc = #doc]
            pub struct #row_mut #named {
                fixed: [u8; #width],
                #changes
            }

            impl #named #row_mut #named {
                #(#setters)*
            }

            impl #row_mut #unnamed {
                #(#getters)*

                #[inline(always)]
                fn __new(fixed: [u8; #width]) -> Self {
                    Self { fixed, #no_changes }
                }

                #[inline(always)]
                fn __check(
                    &self,
                    table: __schema::catalog::TableId,
                ) -> ::core::result::Result<(), __schema::store::WriteError> {
                    #(#checks)*
                    #(#string_checks)*
                    ::core::result::Result::Ok(())
                }
            }
        }
    }
}

fn setter(column: &Column<'_>) -> TokenStream {
    let set = names::setter(&column.def.name);
    let doc = column.doc();
    let value_type = column.field_type(&quote!('s));
    let body = match column.slot {
        Slot::Fixed { .. } => column.write(&quote!(&mut self.fixed), &quote!(value)),
        Slot::Tail { ordinal } => {
            let ordinal = ordinal as usize;
            let bytes = column.bytes(&quote!(value));
            quote!(self.changes[#ordinal] = __schema::typed::Change::Set(#bytes);)
        }
    };

    quote! {
        #[doc = #doc]
        #[inline(always)]
        pub fn #set(&mut self, value: #value_type) {
            #body
        }
    }
}

/// Generates a statement that returns an error if the new value of a variable-length column is too long.
fn changed_length_check(column: &Column<'_>, table: &TokenStream) -> Option<TokenStream> {
    let Slot::Tail { ordinal } = column.slot else { return None };
    let ordinal = ordinal as usize;
    let check = column.length_check(&quote!(value), table);
    let as_text = column
        .is_text()
        .then(|| quote!(let value = ::core::str::from_utf8(value).expect("the setter takes a &str");));

    Some(quote! {
        if let __schema::typed::Change::Set(::core::option::Option::Some(value)) = self.changes[#ordinal] {
            #as_text
            #check
        }
    })
}
