//! Calls of methods.

use proc_macro2::{Ident, Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::{Expr, ExprClosure, ExprMethodCall, Pat, Result};

use crate::expression::{bare, both, is_place};
use crate::item::check_declared;
use crate::translator::{Both, Owner, Translator, generated, internal, refuse, unzip};

/// How a built-in method takes `self`, as a method of `Rivalry`.
pub(crate) type Takes = Option<&'static str>;
const VALUE: Takes = Some("by_value");
pub(crate) const SHARED: Takes = Some("shared");
pub(crate) const MUTABLE: Takes = Some("mutable");
/// A standard trait has the method for the receiver's own type, so rustc itself refuses a rival.
pub(crate) const TRAIT: Takes = None;

/// The methods of Rust's own types that programs have: the name, the variant of `Method`, and the
/// number of arguments.
const METHODS: &[(&str, &str, usize, Takes)] = &[
    ("abs", "Abs", 0, VALUE),
    ("abs_diff", "AbsDiff", 1, VALUE),
    ("and_then", "AndThen", 1, VALUE),
    ("as_slice", "AsSlice", 0, SHARED),
    ("checked_add", "CheckedAdd", 1, VALUE),
    ("checked_div", "CheckedDiv", 1, VALUE),
    ("checked_ilog2", "CheckedIlog2", 0, VALUE),
    ("checked_mul", "CheckedMul", 1, VALUE),
    ("checked_rem", "CheckedRem", 1, VALUE),
    ("checked_sub", "CheckedSub", 1, VALUE),
    ("clamp", "Clamp", 2, TRAIT),
    ("contains", "Contains", 1, SHARED),
    ("copied", "Copied", 0, VALUE),
    ("copy_from_slice", "CopyFromSlice", 1, MUTABLE),
    ("count_ones", "CountOnes", 0, VALUE),
    ("div_ceil", "DivCeil", 1, VALUE),
    ("ends_with", "EndsWith", 1, SHARED),
    ("err", "Err", 0, VALUE),
    ("expect", "Unwrap", 1, VALUE),
    ("fill", "Fill", 1, MUTABLE),
    ("filter", "Filter", 1, VALUE),
    ("first", "First", 0, SHARED),
    ("first_chunk", "FirstChunk", 0, SHARED),
    ("get", "Element", 1, SHARED),
    ("get", "Get", 0, VALUE),
    ("get_mut", "ElementMut", 1, MUTABLE),
    ("ilog2", "Ilog2", 0, VALUE),
    ("is_ascii_digit", "IsAsciiDigit", 0, SHARED),
    ("is_empty", "IsEmpty", 0, SHARED),
    ("is_err", "IsErr", 0, SHARED),
    ("is_multiple_of", "IsMultipleOf", 1, VALUE),
    ("is_none", "IsNone", 0, SHARED),
    ("is_ok", "IsOk", 0, SHARED),
    ("is_some", "IsSome", 0, SHARED),
    ("is_some_and", "IsSomeAnd", 1, VALUE),
    ("last", "Last", 0, SHARED),
    ("leading_zeros", "LeadingZeros", 0, VALUE),
    ("len", "Len", 0, SHARED),
    ("map", "Map", 1, VALUE),
    ("map_err", "MapErr", 1, VALUE),
    ("map_or", "MapOr", 2, VALUE),
    ("max", "Max", 1, TRAIT),
    ("min", "Min", 1, TRAIT),
    ("ok", "Ok", 0, VALUE),
    ("ok_or", "OkOr", 1, VALUE),
    ("or", "Or", 1, VALUE),
    ("rotate_left", "RotateLeft", 1, VALUE),
    ("rotate_right", "RotateRight", 1, VALUE),
    ("saturating_add", "SaturatingAdd", 1, VALUE),
    ("saturating_mul", "SaturatingMul", 1, VALUE),
    ("saturating_sub", "SaturatingSub", 1, VALUE),
    ("set", "Set", 1, MUTABLE),
    ("split_at", "SplitAt", 1, SHARED),
    ("split_at_checked", "SplitAtChecked", 1, SHARED),
    ("split_at_mut", "SplitAtMut", 1, MUTABLE),
    ("split_first", "SplitFirst", 0, SHARED),
    ("split_first_chunk", "SplitFirstChunk", 0, SHARED),
    ("starts_with", "StartsWith", 1, SHARED),
    ("strip_prefix", "StripPrefix", 1, SHARED),
    ("swap", "Swap", 2, MUTABLE),
    ("swap_bytes", "SwapBytes", 0, VALUE),
    ("then_some", "ThenSome", 1, VALUE),
    ("to_ascii_lowercase", "ToAsciiLowercase", 0, SHARED),
    ("to_be", "SwapBytes", 0, VALUE),
    ("to_be_bytes", "ToBeBytes", 0, VALUE),
    ("to_le_bytes", "ToLeBytes", 0, VALUE),
    ("to_ne_bytes", "ToLeBytes", 0, VALUE),
    ("trailing_zeros", "TrailingZeros", 0, VALUE),
    ("try_into", "TryInto", 0, TRAIT),
    ("unwrap", "Unwrap", 0, VALUE),
    ("unwrap_or", "UnwrapOr", 1, VALUE),
    ("unwrap_or_default", "UnwrapOrDefault", 0, VALUE),
    ("unwrap_or_else", "UnwrapOrElse", 1, VALUE),
    ("wrapping_abs", "Abs", 0, VALUE),
    ("wrapping_add", "Add", 1, VALUE),
    ("wrapping_div", "Div", 1, VALUE),
    ("wrapping_mul", "Mul", 1, VALUE),
    ("wrapping_neg", "Negate", 0, VALUE),
    ("wrapping_rem", "Rem", 1, VALUE),
    ("wrapping_shl", "Shl", 1, VALUE),
    ("wrapping_shr", "Shr", 1, VALUE),
    ("wrapping_sub", "Sub", 1, VALUE),
];

fn is_text(expr: &Expr) -> bool {
    matches!(bare(expr), Expr::Lit(text) if matches!(text.lit, syn::Lit::Str(_)))
}

impl Translator {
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
        if crate::iterators::is_iterator(&call.receiver) {
            return self.consumer(call, span);
        }
        let Both { shadow, tree } = self.expr(&call.receiver)?;
        let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.callee()));
        let known = METHODS
            .iter()
            .find(|row| name == row.0 && call.args.len() == row.2);
        let known = known.filter(|_| name != "expect" || is_text(&call.args[0]));
        let Some(&(_, variant, _, takes)) = known else {
            let (shadows, trees) = self.exprs(&call.args)?;
            return both(
                quote_spanned!(at=> #slot.call(#shadow.#name #turbofish(#(#shadows),*))),
                quote!(E::Call(#item, Some(&#tree), &[#(#trees),*])),
            );
        };
        let (shadows, trees) = self.arguments(call)?;
        let (shadow, concrete) = self.unrivaled(call, takes, shadow, &shadows);
        // Its type may be known only from its use, as in `try_into().unwrap()`.
        let resolve = Ident::new(
            if variant == "Unwrap" {
                "built_in"
            } else {
                "method"
            },
            at,
        );
        let variant = Ident::new(variant, Span::call_site());
        both(
            quote_spanned!(at=> #slot.#resolve(#shadow)),
            quote!(E::Method(Method::#variant, #item, #concrete, &#tree, &[#(#trees),*])),
        )
    }

    /// The arguments of a built-in method, which may be closures and ranges.
    pub(crate) fn arguments(
        &mut self,
        call: &ExprMethodCall,
    ) -> Result<(Vec<TokenStream>, Vec<TokenStream>)> {
        let all = call.args.iter().map(|argument| match bare(argument) {
            Expr::Closure(closure) => self.scoped(|this| this.closure(closure)),
            Expr::Range(range) => self.index_range(range),
            text if call.method == "expect" => both(quote!(#text), quote!(E::Tuple(&[]))),
            _ => self.expr(argument),
        });
        Ok(unzip(all.collect::<Result<_>>()?))
    }

    fn closure(&mut self, closure: &ExprClosure) -> Result<Both> {
        if closure.capture.is_some() || closure.asyncness.is_some() {
            return refuse(
                closure,
                "a program's closure runs in place: write it without `move` or `async`",
            );
        }
        let inputs = closure.inputs.iter().map(|input| match input {
            Pat::Type(typed) => {
                check_declared(&typed.ty)?;
                let (Both { shadow, tree }, ty) = (self.pattern(&typed.pat)?, &typed.ty);
                both(quote!(#shadow: #ty), tree)
            }
            _ => self.pattern(input),
        });
        let (shadows, trees) = unzip(inputs.collect::<Result<_>>()?);
        let owner = std::mem::replace(&mut self.owner, Owner::Closure);
        let (Both { shadow, tree }, output) = (self.expr(&closure.body)?, &closure.output);
        self.owner = owner;
        both(
            quote!(|#(#shadows),*| #output #shadow),
            quote!(E::Closure(&[#(#trees),*], &#tree)),
        )
    }

    /// The shadow of a call that doesn't compile if a trait's method hides the built-in one: see
    /// `Rivalry`. In a generic function, also the item that shows whether the receiver's type is concrete.
    pub(crate) fn unrivaled(
        &mut self,
        call: &ExprMethodCall,
        takes: Takes,
        receiver: TokenStream,
        arguments: &[TokenStream],
    ) -> (TokenStream, TokenStream) {
        let (name, turbofish, span) = (&call.method, &call.turbofish, call.method.span());
        let (at, internal) = (generated(span), internal(span));
        let rest = quote_spanned!(at=> .#name #turbofish(#(#arguments),*));
        let is_number = matches!(bare(&call.receiver), Expr::Binary(_) | Expr::Cast(_));
        let Some(takes) = takes.filter(|_| !is_number || takes != VALUE || self.is_generic) else {
            return (quote!(#receiver #rest), quote!(None));
        };
        let (mut note, mut concrete) = (quote!(), quote!(None));
        if self.is_generic {
            let (slot, item) = self.type_slot(span);
            (note, concrete) = (
                quote_spanned!(at=> #slot.structure(is_concrete);),
                quote!(Some(#item)),
            );
        }
        let takes = Ident::new(takes, at);
        let check = |of: &TokenStream| {
            quote_spanned! {at=>
                if false {
                    #[allow(unused_imports)]
                    use #internal::ProgramsRunTheBuiltInMethodSoRenameYours as _;
                    #[allow(unused_variables)]
                    let ((a, b, c, d, e), is_concrete) = #internal::rivalry(&#of).#takes();
                    a.#name(); b.#name(); c.#name(); d.#name(); e.#name();
                    #note
                    #internal::panic()
                }
            }
        };
        let shadow = if let Expr::Path(_) = bare(&call.receiver) {
            let check = check(&receiver);
            quote_spanned!(at=> (#check, #receiver #rest).1)
        } else if is_place(&call.receiver) {
            // The place may have method calls, so the trait can't be in scope for it.
            let check = check(&quote_spanned!(at=> *receiver));
            quote_spanned!(at=> (if false { match &#receiver { receiver => #check }; #internal::panic() }, #receiver #rest).1)
        } else {
            let check = check(&quote_spanned!(at=> receiver));
            quote_spanned!(at=> (match #receiver { receiver => { #check receiver } }) #rest)
        };
        (shadow, concrete)
    }
}
