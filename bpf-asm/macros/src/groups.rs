//! The invisible groups in which a `macro_rules!` passes its arguments.
//!
//! rustc ignores these groups in the output of a procedural macro, so `$n * 2` with `14 + 4` would be 22. They become
//! parentheses before anything reads the input, which also covers the tokens that are only passed on.

use proc_macro2::{Delimiter, Group, Spacing, TokenStream, TokenTree};
use syn::Expr;

use crate::translator::generated;

/// The same tokens, with parentheses for each invisible group whose precedence could be lost.
pub(crate) fn parenthesized(tokens: proc_macro::TokenStream) -> TokenStream {
    let tokens = TokenStream::from(tokens);
    rewritten(tokens.clone()).unwrap_or(tokens)
}

/// `None` if nothing changes. A rebuilt group loses the spans of its two delimiters, which errors point to.
fn rewritten(tokens: TokenStream) -> Option<TokenStream> {
    let mut tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut has_changed = false;
    for at in 0..tokens.len() {
        let TokenTree::Group(group) = &tokens[at] else {
            continue;
        };
        let content = rewritten(group.stream());
        let (delimiter, span) = if needs_parentheses(group, tokens.get(at + 1)) {
            (Delimiter::Parenthesis, generated(group.span()))
        } else if content.is_some() {
            (group.delimiter(), group.span())
        } else {
            continue;
        };
        let mut group = Group::new(delimiter, content.unwrap_or_else(|| group.stream()));
        group.set_span(span);
        tokens[at] = group.into();
        has_changed = true;
    }
    has_changed.then(|| tokens.into_iter().collect())
}

/// A group doesn't show whether it is an expression. The patterns and types that parse as these expressions allow
/// parentheses too, but `-1` before `..=` would not.
fn needs_parentheses(group: &Group, next: Option<&TokenTree>) -> bool {
    if group.delimiter() != Delimiter::None {
        return false;
    }
    match syn::parse2(group.stream()) {
        Ok(Expr::Binary(_) | Expr::Cast(_) | Expr::Closure(_)) => true,
        Ok(Expr::Range(range)) => range.start.is_some() || range.end.is_some(),
        Ok(Expr::Reference(_) | Expr::Unary(_)) => next.is_some_and(is_postfix),
        _ => false,
    }
}

/// Whether a token begins an operator that binds tighter than a prefix does.
fn is_postfix(token: &TokenTree) -> bool {
    match token {
        TokenTree::Group(group) => {
            matches!(
                group.delimiter(),
                Delimiter::Bracket | Delimiter::Parenthesis
            )
        }
        TokenTree::Punct(sign) => {
            sign.as_char() == '?' || (sign.as_char() == '.' && sign.spacing() == Spacing::Alone)
        }
        _ => false,
    }
}
