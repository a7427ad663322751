//! Expressions without control flow: literals, names, operators, places and aggregates.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{BinOp, Expr, ExprBinary, ExprPath, ExprRange, Lit, Member, Result, UnOp};

use crate::calls::INTEGERS;
use crate::translator::{Both, Translator, generated, internal, refuse, unzip};

/// The expression inside parentheses.
pub(crate) fn bare(expr: &Expr) -> &Expr {
    match expr {
        Expr::Paren(inner) => bare(&inner.expr),
        Expr::Group(inner) => bare(&inner.expr),
        _ => expr,
    }
}

/// Whether it names a place, or a constant.
pub(crate) fn is_place(expr: &Expr) -> bool {
    match bare(expr) {
        Expr::Unary(it) => matches!(it.op, UnOp::Deref(_)),
        other => matches!(other, Expr::Path(_) | Expr::Field(_) | Expr::Index(_)),
    }
}

/// Whether it consists of literals, so that a reference to it is `'static`.
fn is_promoted(expr: &Expr) -> bool {
    match bare(expr) {
        Expr::Array(it) => it.elems.iter().all(is_promoted),
        Expr::Repeat(it) => is_promoted(&it.expr),
        Expr::Struct(it) => {
            it.rest.is_none() && it.fields.iter().all(|field| is_promoted(&field.expr))
        }
        other => integer(other).is_some(),
    }
}

fn is_arithmetic(op: BinOp) -> bool {
    let text = op.to_token_stream().to_string();
    ["+", "-", "*", "/", "%", "&", "|", "^", "<<", ">>"].contains(&text.as_str())
}

/// The token whose line an expression's own instructions belong to.
fn anchor(expr: &Expr) -> Span {
    match expr {
        Expr::Assign(it) => it.eq_token.span,
        Expr::Binary(it) => it.op.span(),
        Expr::Block(it) => it.block.brace_token.span.open(),
        Expr::Call(it) => it.paren_token.span.open(),
        Expr::Cast(it) => it.as_token.span,
        Expr::Field(it) => it.dot_token.span,
        Expr::ForLoop(it) => it.for_token.span,
        Expr::If(it) => it.if_token.span,
        Expr::Index(it) => it.bracket_token.span.open(),
        Expr::Loop(it) => it.loop_token.span,
        Expr::Match(it) => it.match_token.span,
        Expr::MethodCall(it) => it.method.span(),
        Expr::Paren(it) => anchor(&it.expr),
        Expr::Try(it) => it.question_token.span,
        Expr::While(it) => it.while_token.span,
        _ => expr.span(),
    }
}

pub(crate) fn member_name(member: &Member) -> String {
    match member {
        Member::Named(name) => name.unraw().to_string(),
        Member::Unnamed(index) => index.index.to_string(),
    }
}

/// Whether it is an integer literal, possibly under `-` and `!`.
fn is_literal(expr: &Expr) -> bool {
    match bare(expr) {
        Expr::Lit(it) => matches!(&it.lit, Lit::Int(it) if it.suffix().is_empty()),
        Expr::Unary(it) => !matches!(it.op, UnOp::Deref(_)) && is_literal(&it.expr),
        _ => false,
    }
}

/// The value of an integer literal, possibly a negative one.
pub(crate) fn integer(expr: &Expr) -> Option<(i128, &str)> {
    match bare(expr) {
        Expr::Lit(it) => match &it.lit {
            Lit::Int(it) => Some((it.base10_parse().ok()?, it.suffix())),
            Lit::Byte(it) => Some((it.value().into(), "u8")),
            _ => None,
        },
        Expr::Unary(it) if matches!(it.op, UnOp::Neg(_)) => match bare(&it.expr) {
            inner @ Expr::Lit(_) => integer(inner).map(|(value, suffix)| (-value, suffix)),
            _ => None,
        },
        _ => None,
    }
}

impl Translator {
    pub(crate) fn expr(&mut self, expr: &Expr) -> Result<Both> {
        let span = anchor(expr);
        self.on_line(span, |this| this.unplaced(expr, span))
    }

    pub(crate) fn exprs<'e>(
        &mut self,
        exprs: impl IntoIterator<Item = &'e Expr>,
    ) -> Result<(Vec<TokenStream>, Vec<TokenStream>)> {
        let all: Result<Vec<Both>> = exprs.into_iter().map(|expr| self.expr(expr)).collect();
        Ok(unzip(all?))
    }

    /// An expression whose type has to pass `check`, an identity function with a bound.
    pub(crate) fn checked(&mut self, check: &str, expr: &Expr) -> Result<Both> {
        let Both { shadow, tree } = self.expr(bare(expr))?;
        // rustc is faster without the checks that can't fail.
        let shadow = match bare(expr) {
            _ if !matches!(check, "castable" | "comparable" | "operand") => {
                checked(check, shadow, anchor(expr))
            }
            Expr::Cast(_) => shadow,
            Expr::Lit(_) if integer(expr).is_some() => shadow,
            Expr::Binary(it) if is_arithmetic(it.op) && !self.is_generic => {
                quote_spanned!(generated(anchor(expr))=> (#shadow))
            }
            _ => checked(check, shadow, anchor(expr)),
        };
        Ok(Both { shadow, tree })
    }

    fn unplaced(&mut self, expr: &Expr, span: Span) -> Result<Both> {
        let at = generated(span);
        if let Some((value, suffix)) = integer(expr) {
            return self.number(bare(expr), value, suffix, span);
        }
        match expr {
            Expr::Lit(it) => match &it.lit {
                Lit::Bool(it) => both(quote!(#it), quote!(E::Bool(#it))),
                Lit::ByteStr(_) => Ok(self.build_time(quote!(#it), span)),
                Lit::Str(_) if self.is_in_message => {
                    Ok(self.build_time(quote!(#it.as_bytes()), span))
                }
                Lit::Float(_) => refuse(it, "eBPF has no floating point: scale to integers"),
                _ => refuse(it, "programs have no text: use bytes, `b'a'` or `b\"abc\"`"),
            },
            Expr::Paren(_) | Expr::Group(_) => {
                let Both { shadow, tree } = self.expr(bare(expr))?;
                both(quote_spanned!(at=> (#shadow)), tree)
            }
            Expr::Path(it) => self.path(it, span),
            Expr::Unary(it) => self.unary(it),
            Expr::Binary(it) => self.binary(it),
            Expr::Cast(it) if is_literal(&it.expr) => {
                // rustc gives such a literal the type of the cast.
                let (slot, ty) = self.type_slot(span);
                both(
                    quote_spanned!(at=> #slot.number(#it)),
                    literal_as(&it.expr, ty)?,
                )
            }
            Expr::Cast(it) => {
                let Both { shadow, tree } = self.checked("castable", &it.expr)?;
                let ((slot, ty), to, as_) = (self.cast_slot(&it.ty, span), &it.ty, it.as_token);
                both(
                    quote_spanned!(at=> #slot.number(#shadow #as_ #to)),
                    quote!(E::Cast(&#tree, #ty)),
                )
            }
            Expr::Assign(it) => {
                let (place, to) = self.assignee(&it.left)?;
                let (Both { shadow, tree }, eq) = (self.expr(&it.right)?, it.eq_token);
                both(quote!(#place #eq #shadow), quote!(E::Assign(&#to, &#tree)))
            }
            Expr::Field(it) => {
                let Both { shadow, tree } = self.expr(&it.base)?;
                let (dot, member, name) = (it.dot_token, &it.member, member_name(&it.member));
                both(
                    quote!(#shadow #dot #member),
                    quote!(E::Field(&#tree, #name)),
                )
            }
            Expr::Index(it) => self.index(it, span),
            Expr::Reference(it) => self.borrow(it, span),
            Expr::Tuple(it) => {
                let (shadows, trees) = self.exprs(&it.elems)?;
                both(
                    quote_spanned!(at=> (#(#shadows,)*)),
                    quote!(E::Tuple(&[#(#trees),*])),
                )
            }
            Expr::Array(it) => {
                let (shadows, trees) = self.exprs(&it.elems)?;
                let (slot, ty) = self.type_slot(span);
                both(
                    quote_spanned!(at=> #slot.data([#(#shadows),*])),
                    quote!(E::Array(#ty, &[#(#trees),*])),
                )
            }
            Expr::Repeat(it) => {
                let Both { shadow, tree } = self.expr(&it.expr)?;
                let ((slot, ty), len) = (self.type_slot(span), &it.len);
                both(
                    quote_spanned!(at=> #slot.data([#shadow; #len])),
                    quote!(E::Repeat(#ty, &#tree)),
                )
            }
            Expr::Struct(it) => {
                let fields = it
                    .fields
                    .iter()
                    .map(|field| (field.member.clone(), &field.expr));
                self.structure(&it.path, fields.collect(), it.rest.as_deref(), span)
            }
            Expr::Const(it) => Ok(self.build_time(quote!(#it), span)),
            Expr::Call(it) => self.call(it, span),
            Expr::MethodCall(it) => self.method(it, span),
            Expr::Macro(it) => self.invocation(&it.mac),
            Expr::Closure(it) => refuse(
                it,
                "a closure can only be the argument of a built-in method, such as `map` or `any`: use a `#[function]`",
            ),
            Expr::Range(it) => refuse(
                it,
                "a range can't be kept: write it where it is used, or keep its two ends",
            ),
            Expr::Unsafe(it) => refuse(
                it.unsafe_token,
                "programs have no `unsafe`: read memory by `read_kernel` or `read_user`",
            ),
            _ => self.control(expr, span),
        }
    }

    fn number(&mut self, literal: &Expr, value: i128, suffix: &str, span: Span) -> Result<Both> {
        let (slot, ty) = match suffix {
            "" => self.type_slot(span),
            _ => self.shared_slot(suffix.to_owned(), span),
        };
        both(
            quote_spanned!(generated(span)=> #slot.number(#literal)),
            quote!(E::Literal(#value, #ty)),
        )
    }

    fn cast_slot(&mut self, to: &syn::Type, span: Span) -> (syn::Ident, usize) {
        match to.to_token_stream().to_string() {
            name if INTEGERS.contains(&name.as_str()) => {
                self.shared_slot(format!("as {name}"), span)
            }
            _ => self.type_slot(span),
        }
    }

    fn borrow(&mut self, expr: &syn::ExprReference, span: Span) -> Result<Both> {
        let at = generated(span);
        let Both { mut shadow, tree } = self.expr(&expr.expr)?;
        let (mut and, mutable) = (expr.and_token, expr.mutability);
        let is_mutable = mutable.is_some();
        if !is_mutable && is_promoted(&expr.expr) {
            let reference = checked("promoted", shadow, span);
            (and.span, shadow) = (at, quote_spanned!(at=> *#reference));
        }
        both(
            quote!(#and #mutable #shadow),
            quote!(E::Borrow(#is_mutable, &#tree)),
        )
    }

    fn path(&mut self, path: &ExprPath, span: Span) -> Result<Both> {
        let name = path.path.get_ident();
        if let Some(number) = name.and_then(|name| self.variable(name)) {
            return both(quote!(#path), quote!(E::Variable(#number)));
        }
        if let Some(none) = option(&path.path, "None") {
            return both(none, quote!(E::None));
        }
        let internal = internal(span);
        let item = self.item(quote_spanned!(generated(span)=> #internal::constant(&#path)));
        both(quote!(#path), quote!(E::Constant(#item)))
    }

    /// The left side of `=`.
    fn assignee(&mut self, expr: &Expr) -> Result<(TokenStream, TokenStream)> {
        match bare(expr) {
            Expr::Infer(it) => Ok((quote!(#it), quote!(E::Tuple(&[])))),
            Expr::Tuple(it) => {
                let parts: Result<Vec<_>> = it.elems.iter().map(|it| self.assignee(it)).collect();
                let (shadows, trees): (Vec<_>, Vec<_>) = parts?.into_iter().unzip();
                Ok((quote!((#(#shadows,)*)), quote!(E::Tuple(&[#(#trees),*]))))
            }
            Expr::Array(_) | Expr::Struct(_) | Expr::Call(_) => refuse(
                expr,
                "only a tuple can be taken apart here: assign each part",
            ),
            _ => {
                self.check_assignable(expr)?;
                self.expr(expr).map(|it| (it.shadow, it.tree))
            }
        }
    }

    /// Refuses an assignment to a value of build time, which Rust would allow for a constant's field
    /// or through a `&mut` parameter.
    fn check_assignable(&self, expr: &Expr) -> Result<()> {
        match bare(expr) {
            Expr::Field(it) => self.check_assignable(&it.base),
            Expr::Index(it) => self.check_assignable(&it.expr),
            Expr::Unary(it) => self.check_assignable(&it.expr),
            Expr::Path(it)
                if it
                    .path
                    .get_ident()
                    .and_then(|it| self.variable(it))
                    .is_none() =>
            {
                refuse(
                    it,
                    "this is no variable of the program: declare one by `let mut`",
                )
            }
            _ => Ok(()),
        }
    }

    fn unary(&mut self, expr: &syn::ExprUnary) -> Result<Both> {
        let (op, node) = match expr.op {
            UnOp::Deref(_) => (expr.op, quote!(Deref)),
            UnOp::Not(_) => (expr.op, quote!(Not)),
            _ => (expr.op, quote!(Negate)),
        };
        let Both { shadow, tree } = match op {
            UnOp::Deref(_) => self.expr(&expr.expr)?,
            _ => self.checked("operand", &expr.expr)?,
        };
        both(quote!(#op #shadow), quote!(E::#node(&#tree)))
    }

    fn binary(&mut self, expr: &ExprBinary) -> Result<Both> {
        let op = expr.op;
        let text = op.to_token_stream().to_string();
        let comparison = match op {
            BinOp::Eq(_) => Some(("comparable", quote!(Eq))),
            BinOp::Ne(_) => Some(("comparable", quote!(Ne))),
            BinOp::Lt(_) => Some(("operand", quote!(Lt))),
            BinOp::Le(_) => Some(("operand", quote!(Le))),
            BinOp::Gt(_) => Some(("operand", quote!(Gt))),
            BinOp::Ge(_) => Some(("operand", quote!(Ge))),
            _ => None,
        };
        let arithmetic = match text.trim_end_matches('=') {
            "+" => quote!(Add),
            "-" => quote!(Sub),
            "*" => quote!(Mul),
            "/" => quote!(Div),
            "%" => quote!(Rem),
            "&" => quote!(And),
            "|" => quote!(Or),
            "^" => quote!(Xor),
            "<<" => quote!(Shl),
            _ => quote!(Shr),
        };
        let (left, right, node, first) = if let Some((check, comparison)) = comparison {
            let left = self.compared_side(check, &expr.left)?;
            let right = self.compared_side(check, &expr.right)?;
            (left, right, quote!(Compare), quote!(Cmp::#comparison,))
        } else if matches!(op, BinOp::And(_) | BinOp::Or(_)) {
            let node = if text == "&&" {
                quote!(And)
            } else {
                quote!(Or)
            };
            (
                self.expr(&expr.left)?,
                self.expr(&expr.right)?,
                node,
                quote!(),
            )
        } else if text.ends_with('=') {
            self.check_assignable(&expr.left)?;
            let left = self.expr(&expr.left)?;
            let right = self.checked("operand", &expr.right)?;
            (left, right, quote!(Update), quote!(Op::#arithmetic,))
        } else {
            let left = self.checked("operand", &expr.left)?;
            let right = self.checked("operand", &expr.right)?;
            (left, right, quote!(Binary), quote!(Op::#arithmetic,))
        };
        let ([a, b], [x, y]) = ([left.shadow, right.shadow], [left.tree, right.tree]);
        both(quote!(#a #op #b), quote!(E::#node(#first &#x, &#y)))
    }

    /// `==` borrows a place, which may be a slice or lack `Copy`.
    fn compared_side(&mut self, check: &str, expr: &Expr) -> Result<Both> {
        if check != "comparable" || !is_place(expr) {
            return self.checked(check, expr);
        }
        let (Both { shadow, tree }, span) = (self.expr(expr)?, anchor(expr));
        let reference = checked(check, quote_spanned!(generated(span)=> &#shadow), span);
        both(quote_spanned!(generated(span)=> *#reference), tree)
    }

    fn index(&mut self, expr: &syn::ExprIndex, span: Span) -> Result<Both> {
        let Both { shadow, tree } = self.expr(&expr.expr)?;
        let index = match bare(&expr.index) {
            Expr::Range(range) => self.index_range(range)?,
            index => self.checked("index", index)?,
        };
        let (inner, number) = (index.shadow, index.tree);
        both(
            quote_spanned!(generated(span)=> #shadow[#inner]),
            quote!(E::Index(&#tree, &#number)),
        )
    }

    /// The range of a sub-slice.
    pub(crate) fn index_range(&mut self, range: &ExprRange) -> Result<Both> {
        let [start, end] = [&range.start, &range.end].map(|limit| match limit {
            Some(limit) => {
                let Both { shadow, tree } = self.checked("index", limit)?;
                both(shadow, quote!(Some(&#tree)))
            }
            None => both(quote!(), quote!(None)),
        });
        let (start, end, limits) = (start?, end?, range.limits);
        let is_inclusive = matches!(limits, syn::RangeLimits::Closed(_));
        let ([a, b], [x, y]) = ([start.shadow, end.shadow], [start.tree, end.tree]);
        both(
            quote!(#a #limits #b),
            quote!(E::Range(#x, #y, #is_inclusive)),
        )
    }

    /// A struct, or a variant of an enum.
    pub(crate) fn structure(
        &mut self,
        path: &syn::Path,
        fields: Vec<(Member, &Expr)>,
        rest: Option<&Expr>,
        span: Span,
    ) -> Result<Both> {
        let (members, values): (Vec<_>, Vec<_>) = fields.into_iter().unzip();
        let (shadows, trees) = self.exprs(values)?;
        let names = members.iter().map(member_name);
        // clippy would report `port: port` in the author's code.
        let fields = members
            .iter()
            .zip(&shadows)
            .map(|(member, shadow)| match member {
                Member::Named(name) if *name == shadow.to_string() => quote!(#shadow),
                _ => quote_spanned!(generated(span)=> #member: #shadow),
            });
        let (rest, base) = match rest {
            Some(rest) => {
                let Both { shadow, tree } = self.expr(rest)?;
                (quote!(..#shadow), quote!(Some(&#tree)))
            }
            None => (quote!(), quote!(None)),
        };
        let (
            (slot, ty),
            Both {
                shadow: path,
                tree: variant,
            },
        ) = (self.type_slot(span), constructor(path));
        both(
            quote_spanned!(generated(span)=> #slot.structure(#path { #(#fields,)* #rest })),
            quote!(E::Struct(#ty, #variant, &[#((#names, #trees)),*], #base)),
        )
    }
}

pub(crate) fn both(shadow: TokenStream, tree: TokenStream) -> Result<Both> {
    Ok(Both { shadow, tree })
}

/// A shadow inside the identity function `check`.
pub(crate) fn checked(check: &str, shadow: TokenStream, span: Span) -> TokenStream {
    let (internal, check) = (internal(span), syn::Ident::new(check, generated(span)));
    quote_spanned!(generated(span)=> #internal::#check(#shadow))
}

/// The full path of `Some` or `None`, if `path` names it. The shadow then means what the tree does.
pub(crate) fn option(path: &syn::Path, variant: &str) -> Option<TokenStream> {
    let mut segments = path.segments.iter().rev();
    let last = segments.next().filter(|last| last.ident == variant)?;
    let arguments = match segments.next() {
        Some(before) if before.ident == "Option" => Some(&before.arguments),
        Some(_) => return None,
        None => None,
    };
    Some(quote_spanned!(last.ident.span()=> ::core::option::Option #arguments::#last))
}

/// The path of a struct or a variant. The tree is the variant's name if its enum stands before it, since `use` can
/// rename a variant.
pub(crate) fn constructor(path: &syn::Path) -> Both {
    let segments: Vec<_> = path.segments.iter().collect();
    let (shadow, variant) = match segments[..] {
        [only] if only.ident == "Ok" || only.ident == "Err" => (
            quote_spanned!(only.ident.span()=> ::core::result::Result::#only),
            Some(only),
        ),
        [.., owner, last] if owner.ident.to_string().starts_with(char::is_uppercase) => {
            (quote!(#path), Some(last))
        }
        _ => (quote!(#path), None),
    };
    let name = variant.map(|variant| variant.ident.unraw().to_string());
    let tree = name.map_or(quote!(None), |name| quote!(Some(#name)));
    Both { shadow, tree }
}

/// The tree of an [`is_literal`] that has the type `ty`.
fn literal_as(expr: &Expr, ty: usize) -> Result<TokenStream> {
    if let Some((value, _)) = integer(expr) {
        return Ok(quote!(E::Literal(#value, #ty)));
    }
    let Expr::Unary(unary) = bare(expr) else {
        return refuse(
            expr,
            "this number is too large: integers have up to 64 bits",
        );
    };
    let inner = literal_as(&unary.expr, ty)?;
    Ok(match unary.op {
        UnOp::Not(_) => quote!(E::Not(&#inner)),
        _ => quote!(E::Negate(&#inner)),
    })
}
