//! `#[derive(Data)]`, `#[derive(Typed)]` and `#[derive(Kernel)]`.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Fields, Ident, ItemStruct, Result, Type};

use crate::translator::{generated, internal, refuse};

fn parse(item: TokenStream) -> Result<ItemStruct> {
    let item = with_named_fields(item)?;
    if !item.generics.params.is_empty() {
        return refuse(
            &item.generics,
            "a shared struct has no parameters: declare one for each type",
        );
    }
    Ok(item)
}

fn with_named_fields(item: TokenStream) -> Result<ItemStruct> {
    let message =
        "only a struct with named fields can be shared: use integer constants instead of an enum";
    let item: ItemStruct = syn::parse2(item).map_err(|it| syn::Error::new(it.span(), message))?;
    if !matches!(item.fields, Fields::Named(_)) {
        return refuse(&item.ident, "give the fields of this struct names");
    }
    Ok(item)
}

/// The fields, their names as text, and their types.
fn fields(item: &ItemStruct) -> (Vec<&Ident>, Vec<String>, Vec<&Type>) {
    let fields: Vec<_> = item.fields.iter().flat_map(|it| &it.ident).collect();
    let names = fields.iter().map(|it| it.unraw().to_string()).collect();
    (fields, names, item.fields.iter().map(|it| &it.ty).collect())
}

/// Conflicts with a `Deref`, which rustc would follow where the tree doesn't.
fn no_deref(name: &Ident) -> TokenStream {
    quote_spanned! {generated(name.span())=>
        const _: () = {
            #[allow(dead_code)]
            trait ProgramsCannotFollowDeref {}
            impl<T: ::core::ops::Deref> ProgramsCannotFollowDeref for T {}
            impl ProgramsCannotFollowDeref for #name {}
        };
    }
}

pub(crate) fn data(item: TokenStream) -> Result<TokenStream> {
    let item = parse(item)?;
    let mut reprs = item.attrs.iter().filter(|it| it.path().is_ident("repr"));
    let is_c = |it: &syn::Attribute| it.parse_args::<Ident>().is_ok_and(|it| it == "C");
    let is_align = |it: &syn::Attribute| {
        (it.parse_args::<syn::MetaList>()).is_ok_and(|it| it.path.is_ident("align"))
    };
    if !reprs.next().is_some_and(is_c) || !reprs.all(is_align) {
        return refuse(
            &item.ident,
            "a shared struct needs exactly `#[repr(C)]`; for a field without alignment use `Be16`, `Be32`, `Be64` or bytes",
        );
    }
    let (ident, name, vis) = (&item.ident, item.ident.unraw().to_string(), &item.vis);
    let (internal, (fields, names, types)) = (internal(Span::call_site()), fields(&item));
    let data = types.iter();
    let data = data.map(|ty| quote_spanned!(generated(ty.span())=> <#ty as ::bpf_asm::lang::Data>));
    let data: Vec<_> = data.collect();
    let offsets = fields.iter();
    let offsets: Vec<_> = offsets
        .map(|it| quote!(::core::mem::offset_of!(#ident, #it)))
        .collect();
    let no_deref = no_deref(ident);
    Ok(quote! {
        impl ::bpf_asm::lang::Typed for #ident {
            type Static = Self;
            const TY: #internal::Ty = #internal::Ty::Struct {
                bytes: ::core::mem::size_of::<Self>(),
                align: ::core::mem::align_of::<Self>(),
                members: &[#(#internal::Member::of::<#types>(#names, #offsets)),*],
            };

            fn value(&self) -> #internal::Value {
                #internal::Value::of_data(self)
            }
        }

        impl ::bpf_asm::lang::Data for #ident {
            type Bytes = [u8; ::core::mem::size_of::<#ident>()];

            fn write_to(&self, bytes: &mut [u8]) {
                #(#data::write_to(&self.#fields, &mut bytes[#offsets..]);)*
            }

            fn read_from(bytes: &[u8]) -> Self {
                Self { #(#fields: #data::read_from(&bytes[#offsets..]),)* }
            }
        }

        #no_deref

        impl #internal::Stored for #ident {
            const SHAPE: ::bpf_asm::program::Shape = <Self as ::bpf_asm::builder::Shaped>::SHAPE;
        }

        impl ::bpf_asm::builder::Shaped for #ident {
            const SHAPE: ::bpf_asm::program::Shape = ::bpf_asm::program::Shape::Struct {
                name: #name,
                bytes: ::core::mem::size_of::<Self>() as u32,
                members: &[#(Self::#fields.member(#names)),*],
            };
        }

        #[allow(non_upper_case_globals, dead_code)]
        impl #ident {
            #(
                /// This field, for the builder.
                #vis const #fields: ::bpf_asm::builder::Field<#ident, #types> =
                    ::bpf_asm::builder::Field::new(#offsets, |whole: #ident| whole.#fields);
            )*
        }
    })
}

pub(crate) fn typed(item: TokenStream) -> Result<TokenStream> {
    let item = with_named_fields(item)?;
    let (ident, generics) = (&item.ident, &item.generics);
    if generics.lifetimes().count() < generics.params.len() {
        return refuse(
            generics,
            "a struct of a program has only lifetimes as parameters: declare one for each type",
        );
    }
    let (internal, (fields, names, types)) = (internal(Span::call_site()), fields(&item));
    let (parameters, arguments, clause) = generics.split_for_impl();
    let statics = generics.lifetimes().map(|_| quote!('static));
    let lasting = quote!(#ident<#(#statics),*>);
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
    let typed = quote!(::bpf_asm::lang::Typed);
    Ok(quote! {
        impl #parameters #typed for #ident #arguments #clause {
            type Static = #lasting;
            const TY: #internal::Ty =
                #internal::Ty::Tuple(&[#(<#types as #typed>::TY,)* #internal::Ty::Names(&[#(#names),*])]);

            fn value(&self) -> #internal::Value {
                let names = #internal::Value::Names(&[#(#names),*]);
                #internal::Value::Tuple(::std::vec![#(#typed::value(&self.#fields),)* names])
            }
        }

        #refusals
    })
}

pub(crate) fn kernel(item: TokenStream) -> Result<TokenStream> {
    let item = parse(item)?;
    let (ident, name) = (&item.ident, item.ident.unraw().to_string());
    let (internal, (fields, names, types)) = (internal(Span::call_site()), fields(&item));
    let no_deref = no_deref(ident);
    Ok(quote! {
        impl ::bpf_asm::lang::Typed for #ident {
            type Static = Self;
            const TY: #internal::Ty = #internal::Ty::Kernel {
                name: #name,
                members: &[#(#internal::Member::of::<#types>(#names, 0)),*],
            };

            fn value(&self) -> #internal::Value {
                // A declared field counts as used.
                #(let _ = &self.#fields;)*
                #internal::Value::Unusable
            }
        }

        impl #internal::Stored for #ident {
            const SHAPE: ::bpf_asm::program::Shape =
                ::bpf_asm::program::Shape::Struct { name: #name, bytes: 0, members: &[] };
        }

        #no_deref

        impl ::bpf_asm::lang::Kernel for #ident {}
    })
}
