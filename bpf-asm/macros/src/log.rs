//! `info!` and its kin.

use proc_macro2::{Ident, Span};
use quote::{ToTokens, quote, quote_spanned};
use syn::parse::ParseStream;
use syn::punctuated::Punctuated;
use syn::{Expr, LitStr, Macro, Result, Token, parse_quote};

use crate::expression::both;
use crate::translator::{Both, Translator, generated, internal, refuse};

fn is_hint(hint: &str) -> bool {
    let radix = hint
        .strip_prefix('#')
        .unwrap_or(hint)
        .trim_start_matches(|letter: char| letter.is_ascii_digit());
    ["?", "i", "mac"].contains(&hint) || (["", "x", "X", "b"].contains(&radix) && hint.len() <= 5)
}

/// The format's texts and hints in turn, separated by zeros, and the value for each hint.
fn parse(format: &LitStr, mut given: impl Iterator<Item = Expr>) -> Result<(String, Vec<Expr>)> {
    let (text, mut pieces, mut values) = (format.value(), String::new(), Vec::new());
    let mut rest = text.as_str();
    while let Some(at) = rest.find(['{', '}', '\0']) {
        pieces += &rest[..at];
        rest = &rest[at..];
        if rest.starts_with("{{") || rest.starts_with("}}") {
            pieces += &rest[..1];
            rest = &rest[2..];
            continue;
        }
        let Some((inside, after)) = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'))
        else {
            return refuse(
                format,
                "this format has a zero byte or a lone brace: write a brace twice",
            );
        };
        let (name, hint) = inside.split_once(':').unwrap_or((inside, ""));
        if !is_hint(hint) {
            return refuse(
                format,
                &format!(
                    "programs don't have `{{:{hint}}}`: use `{{}}`, `?`, `i`, `mac`, or `x`, `X` or `b` with a width"
                ),
            );
        }
        let value = match syn::parse_str::<Ident>(name) {
            Ok(mut name) => {
                name.set_span(format.span());
                Some(parse_quote!(#name))
            }
            Err(_) => given.next().filter(|_| name.is_empty()),
        };
        let Some(value) = value else {
            return refuse(
                format,
                &format!(
                    "`{{{inside}}}` has no value: pass one for each `{{}}`, or name a variable"
                ),
            );
        };
        values.push(value);
        pieces += &format!("\0{hint}\0");
        rest = after;
    }
    match given.next() {
        Some(surplus) => refuse(surplus, "the format doesn't use this value: add a `{}`"),
        None => Ok((pieces + rest, values)),
    }
}

impl Translator {
    pub(crate) fn log(&mut self, invocation: &Macro, span: Span) -> Result<Both> {
        let (context, (pieces, values)) =
            invocation.parse_body_with(|input: ParseStream<'_>| {
                // aya-log takes the context first.
                let mut context = None;
                if !input.peek(LitStr) {
                    input.parse::<Option<Token![&]>>()?;
                    context = Some(input.parse::<Ident>()?);
                    input.parse::<Token![,]>()?;
                }
                let (format, _) = (input.parse()?, input.parse::<Option<Token![,]>>()?);
                let given = Punctuated::<Expr, Token![,]>::parse_terminated(input)?;
                Ok((context.into_iter(), parse(&format, given.into_iter())?))
            })?;
        self.is_in_message = true;
        let (shadows, trees) = self.exprs(&values)?;
        self.is_in_message = false;
        let (internal, level) = (
            internal(span),
            invocation.path.to_token_stream().to_string(),
        );
        self.item(quote!(#internal::Item::Log));
        let item = self.item(quote!(#internal::message(#level, ::core::module_path!(), #pieces)));
        both(
            quote_spanned!(generated(span)=> ({ #(let _ = &#context;)* let _ = (#(#internal::printable(&(#shadows)),)*); })),
            quote!(E::Call(#item, None, &[#(E::Borrow(false, &#trees)),*])),
        )
    }
}
