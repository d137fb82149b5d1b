//! Expands `schema!`: parses the DDL and assembles the generated module.

use crate::{
    diagnostic,
    input::{Input, Source},
    names,
    row::Table,
};
use proc_macro2::TokenStream;
use quote::quote;
use std::path::PathBuf;
use tollgate_schema::{
    catalog::{Catalog, TableId},
    ddl::{self, DdlError},
};

/// Expands one invocation of `schema!`.
pub(crate) fn expand(input: TokenStream) -> syn::Result<TokenStream> {
    let input: Input = syn::parse2(input)?;
    let literal = input.source.literal();
    let error = |message: String| syn::Error::new(literal.span(), message);
    let (text, constant) = match &input.source {
        Source::Text(text) => (text.value(), quote!(#text)),
        Source::File(file) => {
            let path = path_of(&file.value());
            let text = std::fs::read_to_string(&path)
                .map_err(|cause| error(format!("cannot read {}: {cause}", path.display())))?;
            let relative = format!("/{}", file.value());

            // `include_str!` makes Cargo rebuild the crate when the file changes.
            let constant = quote!(include_str!(concat!(env!("CARGO_MANIFEST_DIR"), #relative)));
            (text, constant)
        }
    };

    let to_compile_error = |cause: DdlError| diagnostic::error(&input.source, &text, &cause);
    let catalog = ddl::parse(&text).map_err(to_compile_error)?;
    let tables = tables(&catalog);
    names::check(&tables, &text).map_err(to_compile_error)?;
    Ok(module(&input, &constant, &tables))
}

fn path_of(file: &str) -> PathBuf {
    let directory = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from).unwrap_or_default();
    directory.join(file)
}

fn tables(catalog: &Catalog) -> Vec<Table<'_>> {
    catalog.tables.iter().enumerate().map(|(id, def)| Table::new(id as TableId, def)).collect()
}

fn module(input: &Input, ddl: &TokenStream, tables: &[Table<'_>]) -> TokenStream {
    let Input { library, attributes, visibility, name, .. } = input;
    let table_count = tables.len() as u16;
    let types = tables.iter().map(|table| {
        let rows = table.row_types();
        let handles = table.handles();
        quote!(#rows #handles)
    });

    let tables_trait = tables_trait(tables);
    let read_tables = read_tables(tables);
    quote! {
        #(#attributes)*
        #[allow(dead_code, unreachable_pub, clippy::all)]
        #visibility mod #name {
            use #library::typed::macro_support as __schema;
            use __schema::typed::Access as __Access;

            /// The DDL from which this module was generated.
            pub const DDL: &str = #ddl;

            /// The number of tables, streams and views.
            pub const TABLE_COUNT: __schema::catalog::TableId = #table_count;

            #tables_trait
            #read_tables
            #(#types)*
        }
    }
}

fn tables_trait(tables: &[Table<'_>]) -> TokenStream {
    let methods = tables.iter().map(|table| {
        let method = &table.method;
        let handle = &table.table;
        let id = table.id;
        let doc = format!("Returns a read-write handle to `{}`.", table.def.name);

        quote! {
            #[doc = #doc]
            #[inline]
            fn #method(&mut self) -> #handle<'_> {
                let id = __Access::tables(self)[#id as usize];
                let now_us = __Access::now_us(self);
                #handle { store: __Access::store_mut(self), id, now_us }
            }
        }
    });

    quote! {
        /// Typed access to this schema's tables in one partition.
        pub trait Tables: __Access {
            /// Returns read-only access, which lets you borrow rows from several tables at once.
            #[inline]
            fn read(&self) -> ReadTables<'_> {
                ReadTables::new(__Access::store(self), __Access::tables(self))
            }

            #(#methods)*
        }

        impl<T: __Access + ?Sized> Tables for T {}
    }
}

fn read_tables(tables: &[Table<'_>]) -> TokenStream {
    let methods = tables.iter().filter(|table| !table.def.is_stream()).map(|table| {
        let method = &table.method;
        let handle = &table.rows;
        let id = table.id;
        let doc = format!("Returns a read-only handle to `{}`.", table.def.name);

        quote! {
            #[doc = #doc]
            #[inline]
            pub fn #method(self) -> #handle<'t> {
                #handle { store: self.store, id: self.tables[#id as usize] }
            }
        }
    });

    quote! {
        /// Read-only access to this schema's tables.
        #[derive(Clone, Copy)]
        pub struct ReadTables<'t> {
            store: &'t __schema::store::Store,
            tables: &'t [__schema::catalog::TableId],
        }

        impl<'t> ReadTables<'t> {
            /// Wraps `store`. `tables` holds the store's ID for each table, in schema order.
            #[inline]
            pub fn new(
                store: &'t __schema::store::Store,
                tables: &'t [__schema::catalog::TableId],
            ) -> ReadTables<'t> {
                ReadTables { store, tables }
            }

            #(#methods)*
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    #[track_caller]
    fn check(input: TokenStream, expect: Expect) {
        let error = expand(input).expect_err("expansion should fail");
        expect.assert_eq(&error.to_string());
    }

    #[test]
    fn ddl_errors_include_location() {
        check(
            quote!(mod m { "CREATE TABLE t (\n  a INTEGRE\n);" }),
            expect![[r#"
            expected a type (TINYINT, SMALLINT, INTEGER, BIGINT, FLOAT, DECIMAL, VARCHAR, TEXT, VARBINARY, TIMESTAMP, BOOLEAN, UUID or TOKEN), found `INTEGRE`
             --> DDL:1:24
              |
            1 |   a INTEGRE
              |     ^"#]],
        );
        check(
            quote!(mod m { "CREATE TABLE t_a (a INTEGER);\nCREATE TABLE t__a (a INTEGER)" }),
            expect![[r#"
            T__A and T_A both generate the type `TA`; rename T__A
             --> DDL:1:46
              |
            1 | CREATE TABLE t__a (a INTEGER)
              |              ^"#]],
        );
        check(
            quote!(mod m { "CREATE TABLE t (self INTEGER,\n self_ INTEGER)" }),
            expect![[r#"
            columns SELF and SELF_ of T both generate the method `self_`; rename SELF_
             --> DDL:1:34
              |
            1 |  self_ INTEGER)
              |  ^"#]],
        );
        check(
            quote!(mod m { "CREATE TABLE t (id INTEGER PRIMARY KEY, rate INTEGER, set_rate INTEGER)" }),
            expect![[r#"
                columns RATE and SET_RATE of T both generate the method `set_rate`; rename SET_RATE
                 --> DDL:1:56
                  |
                1 | CREATE TABLE t (id INTEGER PRIMARY KEY, rate INTEGER, set_rate INTEGER)
                  |                                                       ^"#]],
        );
        check(
            quote!(mod m { "CREATE TABLE tables (a INTEGER)" }),
            expect![[r#"
            TABLES and the schema! macro both generate the type `Tables`; rename TABLES
             --> DDL:1:15
              |
            1 | CREATE TABLE tables (a INTEGER)
              |              ^"#]],
        );
        check(
            quote!(mod m { "CREATE TABLE read (a INTEGER)" }),
            expect![[r#"
            table name READ conflicts with the generated method `tx.read()`; rename the table
             --> DDL:1:15
              |
            1 | CREATE TABLE read (a INTEGER)
              |              ^"#]],
        );
    }

    #[test]
    fn rejects_invalid_macro_input() {
        check(quote!(mod m { 5 }), expect!["expected string literal"]);
        check(
            quote!(
                struct M;
            ),
            expect!["expected `mod`"],
        );

        let error = expand(quote!(mod m = "no/such/file.sql";)).expect_err("there is no such file");
        assert!(error.to_string().contains("no/such/file.sql: "), "{error}");
    }

    #[test]
    fn metro_schema_expands_to_valid_module() {
        let output = expand(quote!(pub mod metro = "../metro.sql";)).expect("the schema is valid");
        assert!(syn::parse2::<syn::ItemMod>(output).is_ok());
    }
}
