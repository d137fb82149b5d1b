//! Generates the read-only and read-write handles of a table.

use proc_macro2::TokenStream;
use quote::quote;
use std::collections::BTreeMap;
use tollgate_schema::catalog::{TableKind, TableOrganization};

use crate::{column::Column, names, row::Table};

impl Table<'_> {
    /// Generates both handle types and their methods.
    pub(crate) fn handles(&self) -> TokenStream {
        let rows = &self.rows;
        let table = &self.table;
        let reads = self.reads();
        let (signatures, calls): (Vec<_>, Vec<_>) =
            reads.iter().map(|read| (&read.signature, &read.call)).unzip();
        let bodies = reads.iter().map(|read| &read.body);
        let docs: Vec<_> = reads.iter().map(|read| read.doc).collect();
        let writes = self.writes();
        let reads_doc = format!("A read-only handle to `{}`.", self.def.name);
        let writes_doc = format!("A read-write handle to `{}`.", self.def.name);

        quote! {
            #[doc = #reads_doc]
            #[derive(Clone, Copy)]
            pub struct #rows<'t> {
                store: &'t __schema::store::Store,
                id: __schema::catalog::TableId,
            }

            impl<'t> #rows<'t> {
                #(#[doc = #docs] #[inline(always)] pub fn #signatures { #bodies })*
            }

            #[doc = #writes_doc]
            pub struct #table<'t> {
                store: &'t mut __schema::store::Store,
                id: __schema::catalog::TableId,
                now_us: i64,
            }

            impl<'t> #table<'t> {
                /// Converts this handle to a read-only handle.
                #[inline]
                pub fn read(self) -> #rows<'t> {
                    #rows { store: self.store, id: self.id }
                }

                #(#[doc = #docs] #[inline(always)] pub fn #signatures { self.read().#calls })*

                #writes
            }
        }
    }

    fn reads(&self) -> Vec<Method> {
        match &self.def.kind {
            TableKind::Table(TableOrganization::Keyed) => {
                [self.keyed_reads(), self.table_reads()].into_iter().flatten().collect()
            }
            TableKind::Table(TableOrganization::History { key, .. }) => {
                [self.history_reads(&self.columns[*key]), self.table_reads()].into_iter().flatten().collect()
            }
            TableKind::Table(TableOrganization::Heap) => self.table_reads(),
            TableKind::Stream { .. } => Vec::new(),
            TableKind::View(view) => self.view_reads(&self.columns[..view.groups.len()]),
        }
    }

    fn keyed_reads(&self) -> Vec<Method> {
        let row_ref = &self.row_ref;
        let key = self.key();
        let parameters = parameters(&key);
        let arguments: Vec<_> = key.iter().map(|column| &column.name).collect();
        let find = self.find(&key);

        // A row that exists is in the right partition, so only a miss needs the check.
        let find = match self.check_lookup(&key) {
            Some(check) => quote! {
                let __found = { #find };
                if __found.is_none() {
                    #check
                }
                __found
            },
            None => find,
        };

        vec![
            Method {
                doc: "Looks up a row ID by primary key. The ID is valid until the row is deleted.",
                signature: quote!(find(self, #parameters) -> ::core::option::Option<__schema::store::RowId>),
                body: find,
                call: quote!(find(#(#arguments),*)),
            },
            Method {
                doc: "Returns the row with an ID obtained from `find`.",
                signature: quote!(at(self, row: __schema::store::RowId) -> #row_ref<'t>),
                body: quote!(#row_ref::from(self.store.row(self.id, row))),
                call: quote!(at(row)),
            },
            Method {
                doc: "Like `at`, but loads only fixed-width columns. Do not read variable-length columns.",
                signature: quote!(peek(self, row: __schema::store::RowId) -> #row_ref<'t>),
                body: quote!(#row_ref::from(self.store.fixed_of(self.id, row))),
                call: quote!(peek(row)),
            },
            Method {
                doc: "Returns the row with the given primary key.",
                signature: quote!(get(self, #parameters) -> ::core::option::Option<#row_ref<'t>>),
                body: quote!(self.find(#(#arguments),*).map(|row| self.at(row))),
                call: quote!(get(#(#arguments),*)),
            },
        ]
    }

    /// Generates an expression that looks up a row ID, using the variables named after the key columns.
    fn find(&self, key: &[&Column<'_>]) -> TokenStream {
        if let [column] = key
            && column.def.column_type.is_integer()
        {
            let name = &column.name;
            return quote!(self.store.find_int(self.id, i64::from(#name)));
        }

        let encode = encode_key(key);
        quote! {
            #encode
            self.store.find(self.id, &__key)
        }
    }

    /// Generates a statement that checks the variable named after the partitioning column, if `key` has it.
    fn check_lookup(&self, key: &[&Column<'_>]) -> Option<TokenStream> {
        let name = &self.columns[self.def.partition_column?].name;
        let is_given = key.iter().any(|column| column.name == *name && !column.def.nullable);
        is_given.then(|| quote!(self.store.check_lookup(self.id, &#name);))
    }

    fn history_reads(&self, key: &Column<'_>) -> Vec<Method> {
        let row_ref = &self.row_ref;
        let name = &key.name;
        let parameters = parameters(&[key]);
        let iterator = quote!(impl ::core::iter::Iterator<Item = #row_ref<'t>> + use<'t>);
        let check = self.check_lookup(&[key]);
        let rows = if key.def.column_type.is_integer() {
            quote!(self.store.history(self.id, i64::from(#name)))
        } else {
            let encode = encode_key(&[key]);
            quote! {
                #encode
                self.store.history_bytes(self.id, &__key)
            }
        };

        vec![
            Method {
                doc: "Returns the rows with the given key, newest first.",
                signature: quote!(history(self, #parameters) -> #iterator),
                body: quote!(#check #rows.map(#row_ref::from)),
                call: quote!(history(#name)),
            },
            Method {
                doc: "Returns the key's rows at or after a timestamp, newest first. Reads no older row.",
                signature: quote!(history_since(self, #parameters __from_us: i64) -> #iterator),
                body: quote!(#check #rows.since(__from_us).map(#row_ref::from)),
                call: quote!(history_since(#name, __from_us)),
            },
        ]
    }

    fn table_reads(&self) -> Vec<Method> {
        let row_ref = &self.row_ref;
        let mut methods = vec![
            Method {
                doc: "Returns the rows in this partition, in unspecified order.",
                signature: quote!(scan(self) -> impl ::core::iter::Iterator<Item = #row_ref<'t>> + use<'t>),
                body: quote!(self.store.scan(self.id).map(|row| #row_ref::from(__schema::typed::stored(row)))),
                call: quote!(scan()),
            },
            Method {
                doc: "Returns the number of rows in this partition.",
                signature: quote!(count(self) -> u64),
                body: quote!(self.store.count(self.id)),
                call: quote!(count()),
            },
        ];

        // Several indexes can have the same columns.
        let mut indexes = BTreeMap::new();
        for positions in self.def.ordered_indexes() {
            let columns: Vec<_> = positions.iter().map(|position| &self.columns[*position]).collect();
            let words: Vec<_> = columns.iter().map(|column| column.def.name.as_str()).collect();
            indexes.entry(format!("BY_{}", words.join("_AND_"))).or_insert(columns);
        }

        methods.extend(indexes.iter().map(|(name, columns)| self.index_scan(name, columns)));
        methods
    }

    /// Generates the method that starts a search of the index on `columns`.
    fn index_scan(&self, name: &str, columns: &[&Column<'_>]) -> Method {
        let row_ref = &self.row_ref;
        let name = names::snake(name);
        let column_names = columns.iter().map(|column| &column.def.name);
        let lifetime = columns.iter().any(|column| column.is_in_tail()).then(|| quote!(<'k>));
        let types = columns.iter().rfold(quote!(()), |rest, column| {
            let value_type = column.value_type(&quote!('k));
            quote!((#value_type, #rest))
        });

        Method {
            doc: "Starts a search of the index on these columns.",
            signature: quote!(#name #lifetime (self) -> __schema::typed::IndexScan<'t, #row_ref<'t>, #types>),
            body: quote!(__schema::typed::IndexScan::new(self.store, self.id, &[#(#column_names),*])),
            call: quote!(#name()),
        }
    }

    /// Generates the method that looks up a view row by its `GROUP BY` columns.
    fn view_reads(&self, groups: &[Column<'_>]) -> Vec<Method> {
        let row_ref = &self.row_ref;
        let groups: Vec<_> = groups.iter().collect();
        let parameters = parameters(&groups);
        let arguments: Vec<_> = groups.iter().map(|column| &column.name).collect();
        let encode = encode_key(&groups);
        let check = self.check_lookup(&groups);
        let get = Method {
            doc: "Calls the closure on the group's row and returns the result, or `None` if the group does \
                 not exist. A closure is needed because some views compute their rows on demand.",
            signature: quote! {
                get<R>(self, #parameters __read: impl ::core::ops::FnOnce(#row_ref<'_>) -> R)
                    -> ::core::option::Option<R>
            },
            body: quote! {
                #check
                #encode
                self.store.view_find(self.id, &__key).map(|row| __read(#row_ref::from(row.row())))
            },
            call: quote!(get(#(#arguments,)* __read)),
        };

        vec![get]
    }

    fn writes(&self) -> TokenStream {
        match &self.def.kind {
            TableKind::Table(TableOrganization::Keyed) => {
                let insert = self.insert();
                let upsert = self.upsert();
                let update = self.update();
                quote!(#insert #upsert #update)
            }
            TableKind::Table(_) => {
                let insert = self.insert();
                let delete = self.delete_equal();
                quote!(#insert #delete)
            }
            TableKind::Stream { .. } => self.append(),
            TableKind::View(_) => TokenStream::new(),
        }
    }

    /// Generates a statement that fills in the `DEFAULT NOW` columns of the variable `row`, if it has any.
    fn write_now(&self) -> Option<TokenStream> {
        self.has_default_now().then(|| quote!(let row = row.at(self.now_us);))
    }

    fn insert(&self) -> TokenStream {
        let row = self.row_argument();
        let write_now = self.write_now();
        quote! {
            /// Inserts a row.
            #[inline]
            pub fn insert(self, row: #row) -> ::core::result::Result<(), __schema::store::WriteError> {
                #write_now
                __schema::typed::insert(self.store, self.id, row.image_of(self.id)?.row(), self.now_us)
            }
        }
    }

    fn append(&self) -> TokenStream {
        let row = self.row_argument();
        let image = self.image();
        let write_now = self.write_now();

        quote! {
            /// Appends a row to the stream and returns its offset.
            #[inline]
            pub fn append(self, row: #row) -> ::core::result::Result<u64, __schema::store::WriteError> {
                #write_now
                let image = row.image_of(self.id)?;
                self.append_image(&image)
            }

            /// Appends an already encoded row and returns its offset. Use this when the values were borrowed
            /// from other rows, which cannot stay borrowed during a write.
            #[inline]
            pub fn append_image(self, image: &#image) -> ::core::result::Result<u64, __schema::store::WriteError> {
                __schema::typed::append(self.store, self.id, image.row(), self.now_us)
            }
        }
    }

    fn delete_equal(&self) -> TokenStream {
        let row = self.row_argument();
        quote! {
            /// Deletes one row equal to `row`. Returns `false` if there is none.
            #[inline]
            pub fn delete(self, row: #row) -> ::core::result::Result<bool, __schema::store::WriteError> {
                __schema::typed::delete_equal(self.store, self.id, row.image_of(self.id)?.row())
            }
        }
    }

    fn upsert(&self) -> TokenStream {
        let row = self.row_argument();
        let rows = &self.rows;
        let write_now = self.write_now();
        let arguments = self.key().into_iter().map(|column| &column.name).collect::<Vec<_>>();

        quote! {
            /// Inserts a row, or replaces the row with the same primary key. Returns `true` if it inserted.
            #[inline]
            pub fn upsert(self, row: #row) -> ::core::result::Result<bool, __schema::store::WriteError> {
                #write_now
                let image = row.image_of(self.id)?;
                let found = #rows { store: self.store, id: self.id }.find(#(row.#arguments),*);
                match found {
                    ::core::option::Option::Some(id) => {
                        __schema::typed::update(self.store, self.id, id, image.row())?
                    }
                    ::core::option::Option::None => {
                        __schema::typed::insert(self.store, self.id, image.row(), self.now_us)?
                    }
                }
                ::core::result::Result::Ok(found.is_none())
            }
        }
    }

    /// Generates `update`, `update_at` and `delete`.
    fn update(&self) -> TokenStream {
        let row_mut = &self.row_mut;
        let rows = &self.rows;
        let key = self.key();
        let parameters = parameters(&key);
        let arguments: Vec<_> = key.iter().map(|column| &column.name).collect();
        let find = quote!(#rows { store: self.store, id: self.id }.find(#(#arguments),*));

        let lifetime = self.strings_lifetime(&quote!('s));
        let put = if self.has_strings() {
            quote! {
                if changed.changes.iter().any(|change| *change != __schema::typed::Change::Keep) {
                    let mut tail = __schema::typed::Tail::new();
                    tail.push_changed(self.store.row(self.id, row), &changed.changes);
                    let new = __schema::row::RowRef { fixed: &changed.fixed, tail: tail.bytes() };
                    return __schema::typed::update(self.store, self.id, row, new);
                }
            }
        } else {
            TokenStream::new()
        };

        quote! {
            /// Updates the row with the given primary key. Returns `false` if there is none. On error, the
            /// row is unchanged.
            #[inline]
            pub fn update #lifetime (
                self,
                #parameters
                __change: impl ::core::ops::FnOnce(&mut #row_mut #lifetime),
            ) -> ::core::result::Result<bool, __schema::store::WriteError> {
                let ::core::option::Option::Some(row) = #find else {
                    return ::core::result::Result::Ok(false);
                };
                self.update_at(row, __change)?;
                ::core::result::Result::Ok(true)
            }

            /// Updates the row with an ID obtained from `find`.
            #[inline]
            pub fn update_at #lifetime (
                self,
                row: __schema::store::RowId,
                __change: impl ::core::ops::FnOnce(&mut #row_mut #lifetime),
            ) -> ::core::result::Result<(), __schema::store::WriteError> {
                let fixed = *__schema::typed::fixed_part(self.store.fixed_of(self.id, row));
                let mut changed = #row_mut::__new(fixed);
                __change(&mut changed);
                changed.__check(self.id)?;
                #put
                __schema::typed::update_fixed(self.store, self.id, row, &changed.fixed)
            }

            /// Deletes the row with the given primary key. Returns `false` if there is none.
            #[inline]
            pub fn delete(self, #parameters) -> ::core::result::Result<bool, __schema::store::WriteError> {
                let found = #find;
                if let ::core::option::Option::Some(row) = found {
                    self.store.delete(self.id, row)?;
                }
                ::core::result::Result::Ok(found.is_some())
            }
        }
    }
}

/// A read method, generated for both handles.
struct Method {
    doc: &'static str,
    signature: TokenStream,
    /// The implementation in the read-only handle.
    body: TokenStream,
    /// The call that the read-write handle delegates to the read-only handle.
    call: TokenStream,
}

/// Generates statements that encode the variables named after `columns` into a new buffer, `__key`.
fn encode_key(columns: &[&Column<'_>]) -> TokenStream {
    if columns.is_empty() {
        return quote!(let __key: [u8; 0] = [];);
    }

    let pushes = columns.iter().map(|column| column.push_key(&quote!(&mut __key)));
    quote! {
        let mut __key = ::std::vec::Vec::with_capacity(32);
        #(#pushes)*
    }
}

/// Generates a `name: type,` parameter for each column.
fn parameters(columns: &[&Column<'_>]) -> TokenStream {
    let parameters = columns.iter().map(|column| {
        let name = &column.name;
        let value_type = column.field_type(&TokenStream::new());
        quote!(#name: #value_type,)
    });
    quote!(#(#parameters)*)
}
