//! Iterators. A chain of them is one loop, so it has to stand in one expression.

use proc_macro2::{Ident, Span};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Expr, ExprMethodCall, RangeLimits, Result};

use crate::expression::{bare, both, checked};
use crate::methods::{MUTABLE, SHARED, TRAIT, Takes};
use crate::translator::{Both, Translator, generated, refuse};

/// A method's name, and its variant in the tree.
type Row = (&'static str, &'static str, Takes);

const ITERATOR: Takes = Some("iterator");

const SOURCES: &[Row] = &[
    ("chunks_exact", "ChunksExact", SHARED),
    ("iter", "Iter", SHARED),
    ("iter_mut", "IterMut", MUTABLE),
    ("windows", "Windows", SHARED),
];
const ADAPTERS: &[Row] = &[
    ("copied", "Copied", TRAIT),
    ("enumerate", "Enumerate", TRAIT),
    ("filter", "Filter", TRAIT),
    ("map", "Map", TRAIT),
    ("rev", "Rev", TRAIT),
    ("skip", "Skip", TRAIT),
    ("step_by", "StepBy", TRAIT),
    ("take", "Take", TRAIT),
    ("zip", "Zip", TRAIT),
];
const CONSUMERS: &[Row] = &[
    ("all", "All", ITERATOR),
    ("any", "Any", ITERATOR),
    ("contains", "Contains", SHARED),
    ("count", "Count", TRAIT),
    ("find", "Find", ITERATOR),
    ("fold", "Fold", TRAIT),
    ("position", "Position", ITERATOR),
    ("sum", "Sum", TRAIT),
];

fn find(rows: &[Row], call: &ExprMethodCall) -> Result<(Ident, Takes)> {
    let Some((_, variant, takes)) = rows.iter().find(|row| call.method == row.0) else {
        let names: Vec<_> = rows.iter().map(|row| row.0).collect();
        let message = format!(
            "here a program's iterator has only `{}`: write the rest in a `for` loop",
            names.join("`, `")
        );
        return refuse(&call.method, &message);
    };
    Ok((Ident::new(variant, Span::call_site()), *takes))
}

pub(crate) fn is_iterator(expr: &Expr) -> bool {
    match bare(expr) {
        Expr::MethodCall(call) => {
            let is_in = |rows: &[Row]| rows.iter().any(|row| call.method == row.0);
            is_in(SOURCES) || (!is_in(CONSUMERS) && is_iterator(&call.receiver))
        }
        other => matches!(other, Expr::Range(_)),
    }
}

impl Translator {
    /// A method that runs an iterator.
    pub(crate) fn consumer(&mut self, call: &ExprMethodCall, span: Span) -> Result<Both> {
        let (variant, takes) = find(CONSUMERS, call)?;
        let Both { shadow, tree } = self.source(&call.receiver)?;
        let (shadows, trees) = self.arguments(call)?;
        let (shadow, _) = self.unrivaled(call, takes, shadow, &shadows);
        let (slot, ty) = self.type_slot(span);
        both(
            quote_spanned!(generated(span)=> #slot.structure(#shadow)),
            quote!(E::Consume(Consumer::#variant, #ty, &#tree, &[#(#trees),*])),
        )
    }

    /// What a `for` loop runs over.
    pub(crate) fn source(&mut self, expr: &Expr) -> Result<Both> {
        let span = expr.span();
        match bare(expr) {
            Expr::Range(range) => {
                let (Some(start), Some(end)) = (&range.start, &range.end) else {
                    return refuse(range, "a loop needs both ends of its range: `0..64`");
                };
                let (start, end) = (self.checked("number", start)?, self.checked("number", end)?);
                let (limits, [a, b]) = (range.limits, [start.shadow, end.shadow]);
                let is_inclusive = matches!(limits, RangeLimits::Closed(_));
                let [x, y] = [start.tree, end.tree];
                both(
                    quote_spanned!(generated(span)=> (#a #limits #b)),
                    quote!(Source::Range(#x, #y, #is_inclusive)),
                )
            }
            Expr::Macro(it) if it.mac.path.is_ident("build_time") => {
                let list = self.of_build_time(&it.mac)?;
                let at = generated(span);
                let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.list(#list)));
                both(
                    quote_spanned!(at=> #slot.each()),
                    quote!(Source::List(#item)),
                )
            }

            Expr::MethodCall(call) if is_iterator(&call.receiver) => {
                let ((variant, _), name) = (find(ADAPTERS, call)?, &call.method);
                let Both { shadow, tree } = self.source(&call.receiver)?;
                let (shadows, tree) = if name == "zip" && call.args.len() == 1 {
                    let Both {
                        shadow,
                        tree: other,
                    } = self.source(&call.args[0])?;
                    (vec![shadow], quote!(Source::Zip(&#tree, &#other)))
                } else {
                    let (shadows, trees) = self.arguments(call)?;
                    (
                        shadows,
                        quote!(Source::Adapted(Adapter::#variant, &#tree, &[#(#trees),*])),
                    )
                };
                both(self.unrivaled(call, TRAIT, shadow, &shadows).0, tree)
            }
            Expr::MethodCall(call) if is_iterator(expr) => {
                let (variant, takes) = find(SOURCES, call)?;
                let Both { shadow, tree } = self.expr(&call.receiver)?;
                let (shadows, trees) = self.exprs(&call.args)?;
                let (shadow, concrete) = self.unrivaled(call, takes, shadow, &shadows);
                both(
                    checked("elements", shadow, span),
                    quote!(Source::#variant(#concrete, #tree #(, #trees)*)),
                )
            }
            _ => {
                let Both { shadow, tree } = self.checked("elements", expr)?;
                both(shadow, quote!(Source::Array(#tree)))
            }
        }
    }
}
