//! Calls of functions and methods.

use proc_macro2::{Ident, Span};
use quote::{quote, quote_spanned};
use syn::{Expr, ExprCall, ExprMethodCall, Result};

use crate::expression::{bare, both, checked, option};
use crate::translator::{Both, Translator, generated, refuse, unzip};

const INTEGERS: &[&str] = &[
    "u8", "u16", "u32", "u64", "usize", "i8", "i16", "i32", "i64", "isize",
];
const ORDERED: &[&str] = &["Be16", "Be32", "Be64", "U16", "U32", "U64"];

/// The methods of Rust's own types that programs have: the name, the variant of `Method`, and the
/// check of the argument if there is one.
const METHODS: &[(&str, &str, Option<&str>)] = &[
    ("abs", "Abs", None),
    ("abs_diff", "AbsDiff", Some("number")),
    ("checked_add", "CheckedAdd", Some("number")),
    ("checked_ilog2", "CheckedIlog2", None),
    ("checked_sub", "CheckedSub", Some("number")),
    ("copied", "Copied", None),
    ("count_ones", "CountOnes", None),
    ("get", "Get", None),
    ("ilog2", "Ilog2", None),
    ("is_none", "IsNone", None),
    ("is_some", "IsSome", None),
    ("leading_zeros", "LeadingZeros", None),
    ("len", "Len", None),
    ("max", "Max", Some("number")),
    ("min", "Min", Some("number")),
    ("rotate_left", "RotateLeft", Some("number")),
    ("rotate_right", "RotateRight", Some("number")),
    ("saturating_add", "SaturatingAdd", Some("number")),
    ("saturating_sub", "SaturatingSub", Some("number")),
    ("set", "Set", Some("number")),
    ("swap_bytes", "SwapBytes", None),
    ("to_be", "SwapBytes", None),
    ("to_be_bytes", "ToBeBytes", None),
    ("to_le_bytes", "ToLeBytes", None),
    ("to_ne_bytes", "ToLeBytes", None),
    ("trailing_zeros", "TrailingZeros", None),
    ("unwrap", "Unwrap", None),
    ("unwrap_or", "UnwrapOr", Some("typed")),
    ("wrapping_abs", "Abs", None),
    ("wrapping_add", "Add", Some("number")),
    ("wrapping_div", "Div", Some("number")),
    ("wrapping_mul", "Mul", Some("number")),
    ("wrapping_neg", "Negate", None),
    ("wrapping_rem", "Rem", Some("number")),
    ("wrapping_shl", "Shl", Some("number")),
    ("wrapping_shr", "Shr", Some("number")),
    ("wrapping_sub", "Sub", Some("number")),
];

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
                    tree = quote!(E::Method(Method::SwapBytes, &#tree, None));
                }
                return both(quote_spanned!(at=> #slot.#to(#function(#shadow))), tree);
            }
        }
        let (shadows, trees) = self.exprs(&call.args)?;
        let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.callee()));
        both(
            quote_spanned!(at=> #slot.call(#function(#(#shadows),*))),
            quote!(E::Call(#item, None, &[#(#trees),*])),
        )
    }

    pub(crate) fn method(&mut self, call: &ExprMethodCall, span: Span) -> Result<Both> {
        let (at, name, turbofish) = (generated(span), &call.method, &call.turbofish);
        if name == "into" && call.args.is_empty() {
            let Both { shadow, tree } = self.checked("operand", &call.receiver)?;
            let (slot, ty) = self.type_slot(span);
            return both(
                quote_spanned!(at=> #slot.number(#shadow.#name())),
                quote!(E::Cast(&#tree, #ty)),
            );
        }
        let Both { shadow, tree } = self.expr(&call.receiver)?;
        let mut methods = METHODS.iter();
        let known = methods.find(|it| name == it.0 && call.args.len() == it.2.iter().len());
        if let Some((_, variant, check)) = known {
            let arguments = call.args.iter().zip(check);
            let arguments = arguments.map(|(argument, check)| self.checked(check, argument));
            let (shadows, trees) = unzip(arguments.collect::<Result<_>>()?);
            let variant = Ident::new(variant, Span::call_site());
            let argument = trees.first().map_or(quote!(None), |it| quote!(Some(&#it)));
            return both(
                checked(
                    "typed",
                    quote_spanned!(at=> #shadow.#name(#(#shadows),*)),
                    span,
                ),
                quote!(E::Method(Method::#variant, &#tree, #argument)),
            );
        }
        let (shadows, trees) = self.exprs(&call.args)?;
        let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.callee()));
        // Arrays and maps both have these.
        let is_lookup = name == "get" || name == "get_mut";
        let record = Ident::new(if is_lookup { "lookup" } else { "call" }, at);
        both(
            quote_spanned!(at=> #slot.#record(#shadow.#name #turbofish(#(#shadows),*))),
            quote!(E::Call(#item, Some(&#tree), &[#(#trees),*])),
        )
    }
}
