//! `#[derive(Typed)]` and `#[derive(Equal)]`, which take structs and enums.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::{Data, DeriveInput, Fields, Result};

use crate::derive::identity;
use crate::expression::member_name;
use crate::translator::{generated, internal, refuse};

/// A variant of an enum, or a whole struct.
struct Variant<'i> {
    path: TokenStream,
    fields: &'i Fields,
}

impl Variant<'_> {
    /// A pattern that binds all fields, and its variables.
    fn pattern(&self, prefix: &str) -> (TokenStream, Vec<Ident>) {
        let (path, members) = (&self.path, self.fields.members());
        let variables: Vec<_> = (0..self.fields.len())
            .map(|number| format_ident!("{prefix}{number}"))
            .collect();
        (quote!(#path { #(#members: #variables),* }), variables)
    }
}

fn variants(item: &DeriveInput) -> Result<Vec<Variant<'_>>> {
    if item.generics.lifetimes().count() < item.generics.params.len() {
        return refuse(
            &item.generics,
            "a type of a program has only lifetimes as parameters: declare one for each type",
        );
    }
    match &item.data {
        Data::Struct(it) => Ok(vec![Variant {
            path: quote!(Self),
            fields: &it.fields,
        }]),
        Data::Enum(it) if !it.variants.is_empty() => {
            let all = it
                .variants
                .iter()
                .map(|syn::Variant { ident, fields, .. }| Variant {
                    path: quote!(Self::#ident),
                    fields,
                });
            Ok(all.collect())
        }
        _ => refuse(
            &item.ident,
            "programs have no unions or empty enums: use an enum with variants",
        ),
    }
}

pub(crate) fn typed(item: TokenStream) -> Result<TokenStream> {
    let item: DeriveInput = syn::parse2(item)?;
    let (ident, variants, identity) = (&item.ident, variants(&item)?, identity(&item.ident));
    let (internal, typed) = (internal(Span::call_site()), quote!(::bpf_asm::lang::Typed));
    let (parameters, arguments, clause) = item.generics.split_for_impl();
    let statics = item.generics.lifetimes().map(|_| quote!('static));
    let lasting = quote!(#ident<#(#statics),*>);
    let mut types = variants.iter().map(|Variant { fields, .. }| {
        let (types, names) = (
            fields.iter().map(|field| &field.ty),
            fields.members().map(|it| member_name(&it)),
        );
        let names =
            quote!(#internal::Names { identity: #identity, parts: &[#(#names),*], tags: &[] });
        quote!(#internal::Ty::Tuple(&[#(<#types as #typed>::TY,)* #internal::Ty::Names(&#names)]))
    });
    let mut castable = None;
    let printable = matches!(item.data, Data::Enum(_))
        .then(|| quote!(impl #parameters #internal::Printable for #ident #arguments #clause {}));
    let ty = if let Data::Enum(it) = &item.data {
        let is_plain = variants
            .iter()
            .all(|variant| matches!(variant.fields, Fields::Unit));
        castable = is_plain.then(|| quote!(impl #internal::Castable for #ident {}));
        let tags = (0i64..)
            .zip(&variants)
            .map(|(number, Variant { path, .. })| {
                if is_plain {
                    quote!(#path as i64)
                } else {
                    quote!(#number)
                }
            });
        let names = it
            .variants
            .iter()
            .map(|variant| variant.ident.unraw().to_string());
        let names = quote!(#internal::Names { identity: #identity, parts: &[#(#names),*], tags: &[#(#tags),*] });
        quote!(#internal::Ty::Tuple(&[<i64 as #typed>::TY, #(#internal::Ty::Option(&#types),)* #internal::Ty::Names(&#names)]))
    } else {
        types.next().unwrap_or_default()
    };
    let arms = variants.iter().enumerate().map(|(number, variant)| {
        let (pattern, fields) = variant.pattern("field");
        quote!(#pattern => <Self as #typed>::TY.construct(#number, ::std::vec![#(#typed::value(#fields)),*]))
    });
    let refusals = quote_spanned! {generated(ident.span())=>
        #[allow(dead_code, drop_bounds)]
        const _: () = {
            trait ProgramsCannotFollowDeref {}
            impl<T: ::core::ops::Deref> ProgramsCannotFollowDeref for T {}
            impl ProgramsCannotFollowDeref for #lasting {}
            trait ProgramsRunNoDestructors {}
            impl<T: ::core::ops::Drop> ProgramsRunNoDestructors for T {}
            impl ProgramsRunNoDestructors for #lasting {}
        };
    };
    Ok(quote! {
        impl #parameters #typed for #ident #arguments #clause {
            type Static = #lasting;
            const TY: #internal::Ty = #ty;

            fn value(&self) -> #internal::Value {
                match self { #(#arms,)* }
            }
        }

        #castable
        #printable
        #refusals
    })
}

pub(crate) fn equal(item: TokenStream) -> Result<TokenStream> {
    let item: DeriveInput = syn::parse2(item)?;
    let (ident, variants, internal) = (&item.ident, variants(&item)?, internal(Span::call_site()));
    let (parameters, arguments, clause) = item.generics.split_for_impl();
    let arms = variants.iter().map(|variant| {
        let ((left, a), (right, b)) = (variant.pattern("left"), variant.pattern("right"));
        quote!((#left, #right) => true #(&& #internal::comparable(#a) == #b)*)
    });
    Ok(quote! {
        #[automatically_derived]
        impl #parameters ::core::cmp::PartialEq for #ident #arguments #clause {
            #[allow(unreachable_patterns)]
            fn eq(&self, other: &Self) -> bool {
                match (self, other) { #(#arms,)* _ => false }
            }
        }

        impl #parameters #internal::Comparable for #ident #arguments #clause {}
    })
}
