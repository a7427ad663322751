//! `#[derive(Data)]` and `#[derive(Kernel)]`.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Attribute, Ident, ItemStruct, LitStr, Member, Result, Type};

use crate::expression::member_name;
use crate::translator::{generated, internal, refuse};

fn parse(item: TokenStream) -> Result<ItemStruct> {
    let message = "memory may hold any bytes, so only a struct can be shared: store an enum's number, `kind as u8`";
    let item: ItemStruct = syn::parse2(item).map_err(|it| syn::Error::new(it.span(), message))?;
    if !item.generics.params.is_empty() {
        return refuse(
            &item.generics,
            "a shared struct has no parameters: declare one for each type",
        );
    }
    Ok(item)
}

/// A text that no other type has.
pub(crate) fn identity(name: &Ident) -> TokenStream {
    quote!(::core::concat!(
        ::core::module_path!(),
        ":",
        ::core::line!(),
        ":",
        ::core::stringify!(#name)
    ))
}

/// The fields, their names as text, and their types.
fn fields(item: &ItemStruct) -> (Vec<Member>, Vec<String>, Vec<&Type>) {
    let fields: Vec<_> = item.fields.members().collect();
    let names = fields.iter().map(member_name).collect();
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
    let is_c = |it: &syn::Attribute| {
        it.parse_args::<Ident>()
            .is_ok_and(|it| it == "C" || it == "transparent")
    };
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
    let identity = identity(ident);
    // BTF and constants need identifiers.
    let constants = fields.iter().map(|field| match field {
        Member::Named(name) => name.clone(),
        Member::Unnamed(number) => quote::format_ident!("_{}", number.index),
    });
    let constants: Vec<_> = constants.collect();
    let labels = constants.iter().map(|name| name.unraw().to_string());
    let no_deref = no_deref(ident);
    Ok(quote! {
        impl ::bpf_asm::lang::Typed for #ident {
            type Static = Self;
            const TY: #internal::Ty = #internal::Ty::Struct {
                identity: #identity,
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
                members: &[#(Self::#constants.member(#labels)),*],
            };
        }

        #[allow(non_upper_case_globals, dead_code)]
        impl #ident {
            #(
                /// This field, for the builder.
                #vis const #constants: ::bpf_asm::builder::Field<#ident, #types> =
                    ::bpf_asm::builder::Field::new(#offsets, |whole: #ident| whole.#fields);
            )*
        }
    })
}

/// The value of `#[kernel(key)]` or `#[kernel(key = "value")]`.
fn option(attributes: &[Attribute], key: &str) -> Result<Option<String>> {
    let mut value = None;
    for attribute in attributes.iter().filter(|it| it.path().is_ident("kernel")) {
        attribute.parse_nested_meta(|meta| {
            if !meta.path.is_ident(key) {
                return Err(meta.error("write `#[kernel(union)]` before a struct, or `#[kernel(enum = \"name\")]` before a field"));
            }
            value = Some(if meta.input.is_empty() { String::new() } else { meta.value()?.parse::<LitStr>()?.value() });
            Ok(())
        })?;
    }
    Ok(value)
}

pub(crate) fn kernel(item: TokenStream) -> Result<TokenStream> {
    let item = parse(item)?;
    let (ident, name) = (&item.ident, item.ident.unraw().to_string());
    let tagged = option(&item.attrs, "union")?.map_or(name.clone(), |_| format!("union {name}"));
    let enums = item
        .fields
        .iter()
        .map(|field| Ok(option(&field.attrs, "enum")?.map(|name| quote!(.of_enum(#name)))));
    let enums = enums.collect::<Result<Vec<_>>>()?;
    let (internal, (fields, names, types)) = (internal(Span::call_site()), fields(&item));
    let no_deref = no_deref(ident);
    Ok(quote! {
        impl ::bpf_asm::lang::Typed for #ident {
            type Static = Self;
            const TY: #internal::Ty = #internal::Ty::Kernel {
                name: #tagged,
                members: &[#(#internal::Member::of::<#types>(#names, 0) #enums),*],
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
