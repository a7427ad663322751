//! Calls of functions and constructors.

use proc_macro2::{Ident, Span};
use quote::{quote, quote_spanned};
use syn::{Expr, ExprCall, Result};

use crate::expression::{bare, both, option};
use crate::translator::{Both, Translator, generated, refuse};

pub(crate) const INTEGERS: &[&str] = &[
    "u8", "u16", "u32", "u64", "usize", "i8", "i16", "i32", "i64", "isize",
];
const ORDERED: &[&str] = &["Be16", "Be32", "Be64", "U16", "U32", "U64"];

impl Translator {
    pub(crate) fn call(&mut self, call: &ExprCall, span: Span) -> Result<Both> {
        let (at, function) = (generated(span), &call.func);
        let Expr::Path(path) = bare(function) else {
            return refuse(function, "programs call functions by their names only");
        };
        let name = path.path.get_ident();
        if name.is_some_and(|name| self.variable(name).is_some()) {
            return refuse(path, "programs call functions by their names only");
        }
        let mut names = path
            .path
            .segments
            .iter()
            .rev()
            .map(|it| it.ident.to_string());
        let [name, owner] = [(); 2].map(|()| names.next().unwrap_or_default());
        let (name, owner) = (name.as_str(), owner.as_str());
        if call.args.is_empty() && ["default", "size_of", "align_of"].contains(&name) {
            return Ok(self.build_time(quote!(#call), span));
        }
        if let (Some(argument), 1) = (call.args.first(), call.args.len()) {
            if let Some(some) = option(&path.path, "Some") {
                let Both { shadow, tree } = self.expr(argument)?;
                return both(quote_spanned!(at=> #some(#shadow)), quote!(E::Some(&#tree)));
            }
            let is_integer = INTEGERS.contains(&owner);
            if is_integer && name == "try_from" {
                let Both { shadow, tree } = self.checked("number", argument)?;
                let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.callee()));
                return both(
                    quote_spanned!(at=> #slot.method(#function(#shadow))),
                    quote!(E::Method(Method::TryInto, #item, None, &#tree, &[])),
                );
            }
            let conversion = match name {
                "from" if is_integer => Some(("operand", "number", false)),
                "new" if ORDERED.contains(&owner) => Some(("number", "ordered", false)),
                "from_be" if is_integer => Some(("number", "number", true)),
                "from_be_bytes" if is_integer => Some(("typed", "number", true)),
                "from_le_bytes" | "from_ne_bytes" if is_integer => Some(("typed", "number", false)),
                _ => None,
            };
            if let Some((from, to, swaps)) = conversion {
                let Both { shadow, tree } = self.checked(from, argument)?;
                let ((slot, ty), to) = (self.type_slot(span), Ident::new(to, at));
                let mut tree = quote!(E::Cast(&#tree, #ty));
                if swaps {
                    tree = quote!(E::SwapBytes(&#tree));
                }
                return both(quote_spanned!(at=> #slot.#to(#function(#shadow))), tree);
            }
        }
        let is_constructor = name.starts_with(char::is_uppercase) && !name.contains('_');
        if is_constructor
            && !name.contains(char::is_lowercase)
            && !owner.starts_with(char::is_uppercase)
        {
            // Only the result's type shows whether `MIN` is a function or a struct.
            let (shadows, trees) = self.exprs(&call.args)?;
            let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.callee()));
            return both(
                quote_spanned!(at=> #slot.method(#function(#(#shadows),*))),
                quote!(E::CallOrStruct(#item, #name, &[#(#trees),*])),
            );
        }
        if is_constructor {
            // rustc takes this form only for a struct or a variant.
            let fields = call
                .args
                .iter()
                .enumerate()
                .map(|(number, value)| (number.into(), value));
            return self.structure(&path.path, fields.collect(), None, span);
        }
        let (shadows, trees) = self.exprs(&call.args)?;
        let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.callee()));
        both(
            quote_spanned!(at=> #slot.call(#function(#(#shadows),*))),
            quote!(E::Call(#item, None, &[#(#trees),*])),
        )
    }
}
