//! Patterns.

use proc_macro2::{Ident, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{Expr, Lit, Pat, PatIdent, RangeLimits, Result};

use crate::expression::{both, constructor, integer, member_name, option};
use crate::translator::{Both, Translator, generated, internal, is_same, refuse, unzip};

/// The variables of one pattern.
struct Bindings {
    /// The place in the scope of the first one. Alternatives share their variables.
    first: usize,
    /// The statements that record the types of mutable ones, where the pattern can have them.
    types: Option<TokenStream>,
}

/// The same pattern without the parentheses around its outer alternatives, which a macro's argument has.
pub(crate) fn flattened(pattern: &Pat) -> Pat {
    match pattern {
        Pat::Paren(inner) => flattened(&inner.pat),
        Pat::Or(alternatives) => {
            let cases = alternatives
                .cases
                .iter()
                .flat_map(|case| match flattened(case) {
                    Pat::Or(inner) => inner.cases.into_iter().collect(),
                    single => vec![single],
                });
            Pat::Or(syn::PatOr {
                cases: cases.collect(),
                ..alternatives.clone()
            })
        }
        other => other.clone(),
    }
}

/// Whether a `|` is inside another pattern.
pub(crate) fn has_inner_alternatives(pattern: &Pat) -> bool {
    fn has_any(pattern: &Pat) -> bool {
        matches!(pattern, Pat::Or(_)) || has_inner_alternatives(pattern)
    }
    match pattern {
        Pat::Or(it) => it.cases.iter().any(has_any),
        Pat::Tuple(it) => it.elems.iter().any(has_any),
        Pat::TupleStruct(it) => it.elems.iter().any(has_any),
        Pat::Slice(it) => it.elems.iter().any(has_any),
        Pat::Struct(it) => it.fields.iter().any(|field| has_any(&field.pat)),
        Pat::Paren(it) => has_any(&it.pat),
        Pat::Reference(it) => has_any(&it.pat),
        Pat::Ident(it) => it.subpat.as_ref().is_some_and(|(_, it)| has_any(it)),
        _ => false,
    }
}

/// Whether a name is that of a constant. rustc checks the guess either way: the tree reads such a
/// constant, and the shadow writes a variable as `name @ _`, which no constant can be.
fn is_constant(name: &PatIdent) -> bool {
    let is_plain = name.by_ref.is_none() && name.mutability.is_none() && name.subpat.is_none();
    is_plain && name.ident.to_string().starts_with(char::is_uppercase)
}

impl Translator {
    /// Translates a pattern, and brings its variables into scope.
    pub(crate) fn pattern(&mut self, pattern: &Pat) -> Result<Both> {
        let first = self.scope.len();
        self.part(pattern, &mut Bindings { first, types: None })
    }

    /// The same where statements can follow. Returns those too.
    pub(crate) fn typed_pattern(&mut self, pattern: &Pat) -> Result<(Both, TokenStream)> {
        let (first, types) = (self.scope.len(), Some(TokenStream::new()));
        let mut bindings = Bindings { first, types };
        let both = self.part(pattern, &mut bindings)?;
        Ok((both, bindings.types.unwrap_or_default()))
    }

    fn parts<'p>(
        &mut self,
        patterns: impl IntoIterator<Item = &'p Pat>,
        bindings: &mut Bindings,
    ) -> Result<(Vec<TokenStream>, Vec<TokenStream>)> {
        let all = patterns.into_iter().map(|it| self.part(it, bindings));
        Ok(unzip(all.collect::<Result<_>>()?))
    }

    fn part(&mut self, pattern: &Pat, bindings: &mut Bindings) -> Result<Both> {
        let at = generated(pattern.span());
        let same = pattern.to_token_stream();
        match pattern {
            Pat::Wild(_) => both(same, quote!(P::Any)),
            Pat::Ident(it) if is_constant(it) => self.named(&it.ident.clone().into(), same),
            Pat::Ident(it) => self.binding(it, bindings),
            Pat::Path(it) => self.named(&it.path, same),
            Pat::Lit(it) => {
                let value = self.limit(&Expr::Lit(it.clone()))?;
                both(same, quote!(P::Equal(#value)))
            }
            Pat::Range(it) => {
                let [start, end] = [&it.start, &it.end].map(|limit| match limit {
                    Some(limit) => self.limit(limit).map(|limit| quote!(Some(#limit))),
                    None => Ok(quote!(None)),
                });
                let is_inclusive = matches!(it.limits, RangeLimits::Closed(_));
                let (start, end) = (start?, end?);
                both(same, quote!(P::Range(#start, #end, #is_inclusive)))
            }
            Pat::Or(it) => {
                let (shadows, trees) = self.parts(&it.cases, bindings)?;
                both(quote!(#(#shadows)|*), quote!(P::Or(&[#(#trees),*])))
            }
            Pat::Paren(it) => {
                let Both { shadow, tree } = self.part(&it.pat, bindings)?;
                both(quote_spanned!(at=> (#shadow)), tree)
            }
            Pat::Tuple(it) => {
                let (shadows, trees) = self.parts(&it.elems, bindings)?;
                both(
                    quote_spanned!(at=> (#(#shadows,)*)),
                    quote!(P::Tuple(&[#(#trees),*])),
                )
            }
            Pat::Reference(it) => {
                let Both { shadow, tree } = self.part(&it.pat, bindings)?;
                let (and, mutable) = (it.and_token, it.mutability);
                both(
                    quote_spanned!(at=> #and #mutable (#shadow)),
                    quote!(P::Deref(&#tree)),
                )
            }
            Pat::TupleStruct(it) => match (option(&it.path, "Some"), it.elems.first()) {
                (Some(some), Some(inner)) if it.elems.len() == 1 => {
                    let Both { shadow, tree } = self.part(inner, bindings)?;
                    both(quote_spanned!(at=> #some(#shadow)), quote!(P::Some(&#tree)))
                }
                _ => {
                    let Both { shadow, tree } = constructor(&it.path);
                    let (shadows, trees) = self.parts(&it.elems, bindings)?;
                    both(
                        quote_spanned!(at=> #shadow(#(#shadows),*)),
                        quote!(P::Variant(#tree, &P::Tuple(&[#(#trees),*]))),
                    )
                }
            },
            Pat::Struct(it) => {
                let (Both { shadow, tree }, rest) = (constructor(&it.path), &it.rest);
                let (shadows, trees) =
                    self.parts(it.fields.iter().map(|field| &*field.pat), bindings)?;
                let members = it.fields.iter().map(|field| &field.member);
                let names = members.clone().map(member_name);
                both(
                    quote_spanned!(at=> #shadow { #(#members: #shadows,)* #rest }),
                    quote!(P::Variant(#tree, &P::Fields(&[#(#names),*], &[#(#trees),*]))),
                )
            }
            Pat::Slice(it) => {
                let (shadows, trees) = self.parts(&it.elems, bindings)?;
                both(
                    quote_spanned!(at=> [#(#shadows),*]),
                    quote!(P::Slice(&[#(#trees),*])),
                )
            }
            Pat::Rest(_) => both(same, quote!(P::Rest)),
            _ => refuse(
                pattern,
                "programs don't have this kind of pattern: bind the whole, and use its fields or elements",
            ),
        }
    }

    fn binding(&mut self, pattern: &PatIdent, bindings: &mut Bindings) -> Result<Both> {
        if let Some(by_ref) = pattern.by_ref {
            return refuse(
                by_ref,
                "programs have no `ref`: match a reference, `&value` or `&mut value`",
            );
        }
        let (name, mutable): (&Ident, _) = (&pattern.ident, pattern.mutability);
        let at = generated(name.span());
        let mut declared = self.scope[bindings.first..].iter();
        let known = declared.find(|(other, _)| is_same(other, name));
        let number = match known {
            Some((_, number)) => *number,
            None => self.declare(name),
        };
        let Both { shadow, tree } = match &pattern.subpat {
            Some((_, inner)) => self.part(inner, bindings)?,
            None => Both {
                shadow: quote_spanned!(at=> _),
                tree: quote!(P::Any),
            },
        };
        let ty = match &mut bindings.types {
            Some(types) if mutable.is_some() => {
                let (slot, ty) = self.type_slot(name.span());
                types.extend(quote_spanned!(at=> #slot.variable(&#name);));
                quote!(Some(#ty))
            }
            _ => quote!(None),
        };
        let is_mutable = mutable.is_some();
        both(
            quote_spanned!(at=> #mutable #name @ #shadow),
            quote!(P::Bind(#number, #is_mutable, #ty, &#tree)),
        )
    }

    /// `None`, or a constant.
    fn named(&mut self, path: &syn::Path, same: TokenStream) -> Result<Both> {
        if let Some(none) = option(path, "None") {
            return both(none, quote!(P::None));
        }
        let value = self.compared(&same);
        both(same, quote!(P::Equal(#value)))
    }

    /// A literal or a constant. A literal takes the type of the value that it is compared with.
    fn limit(&mut self, expr: &Expr) -> Result<TokenStream> {
        let value = match (integer(expr), expr) {
            (Some((value, _)), _) => value,
            (
                _,
                Expr::Lit(syn::ExprLit {
                    lit: Lit::Bool(it), ..
                }),
            ) => it.value.into(),
            (_, Expr::Path(_) | Expr::Lit(_)) => return Ok(self.compared(&quote!(#expr))),
            _ => return refuse(expr, "use a literal or the name of a constant here"),
        };
        Ok(quote!(E::Untyped(#value)))
    }

    fn compared(&mut self, constant: &TokenStream) -> TokenStream {
        let internal = internal(constant.span());
        let at = generated(constant.span());
        let item = self.item(quote_spanned!(at=> #internal::constant(const { &#constant })));
        quote!(E::Constant(#item))
    }
}
