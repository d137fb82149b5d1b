//! `#[derive(ToRow)]`: converts a struct to a row of a procedure's result, with one column per field.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::{Data, DeriveInput, Fields, ext::IdentExt, spanned::Spanned};

/// Expands `#[derive(ToRow)]`.
pub(crate) fn expand(input: TokenStream) -> syn::Result<TokenStream> {
    let input: DeriveInput = syn::parse2(input)?;
    let fields = match &input.data {
        Data::Struct(data) => match &data.fields {
            Fields::Named(fields) if !fields.named.is_empty() => &fields.named,
            _ => return Err(unsupported_input(&input)),
        },
        _ => return Err(unsupported_input(&input)),
    };

    let columns = fields.iter().map(|field| {
        let name = field.ident.as_ref().expect("the fields are named").unraw().to_string();
        let field_type = &field.ty;
        quote!((#name, <#field_type as ::tollgate::results::ToCell>::TYPE))
    });

    // Use the span of the field's type, so that the compiler points to it if the type is unsupported.
    let cells = fields.iter().map(|field| {
        let name = &field.ident;
        quote_spanned!(field.ty.span()=> ::tollgate::results::ToCell::put(&self.#name, row);)
    });
    let name = &input.ident;
    let (generics, arguments, conditions) = input.generics.split_for_impl();

    Ok(quote! {
        impl #generics ::tollgate::results::ToRow for #name #arguments #conditions {
            const COLUMNS: &'static [(&'static str, ::tollgate::results::Type)] = &[#(#columns),*];

            fn put_cells(&self, row: &mut ::tollgate::results::RowWriter<'_>) {
                #(#cells)*
            }
        }

        impl #generics ::tollgate::results::ToResults for #name #arguments #conditions {
            const RESULT_COLUMNS: &'static [(&'static str, ::tollgate::results::Type)] =
                <Self as ::tollgate::results::ToRow>::COLUMNS;

            fn to_results(self, results: &mut ::tollgate::results::Results<'_>) {
                results.rows([self]);
            }
        }
    })
}

fn unsupported_input(input: &DeriveInput) -> syn::Error {
    let message = "`ToRow` can only be derived for a struct with named fields";
    syn::Error::new(input.ident.span(), message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_structs_with_named_fields() {
        for invalid in [
            quote!(
                struct S(i32);
            ),
            quote!(
                struct S;
            ),
            quote!(
                struct S {}
            ),
            quote!(
                enum E {
                    A,
                }
            ),
        ] {
            let error = expand(invalid).expect_err("expansion should fail");
            assert!(error.to_string().contains("named fields"), "{error}");
        }
    }
}
