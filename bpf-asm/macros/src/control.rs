//! Blocks, branches, loops and jumps.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{
    Attribute, Block, Expr, ExprForLoop, ExprMatch, ExprTry, ExprWhile, Lifetime, Local, Pat,
};
use syn::{Item, Result, Stmt, Type};

use crate::expression::both;
use crate::item::check_declared;
use crate::pattern::{flattened, has_inner_alternatives};
use crate::translator::{Both, Label, Owner, Translator, generated, internal, refuse, unzip};

/// The pattern of a `let`, and its type if it has one.
fn annotated(pattern: &Pat) -> Result<(&Pat, Option<&Type>)> {
    let Pat::Type(typed) = pattern else {
        return Ok((pattern, None));
    };
    check_declared(&typed.ty)?;
    Ok((&typed.pat, Some(&typed.ty)))
}

impl Translator {
    pub(crate) fn control(&mut self, expr: &Expr, span: Span) -> Result<Both> {
        let at = generated(span);
        match expr {
            Expr::Block(it) => {
                let Some(label) = &it.label else {
                    return self.block(&it.block);
                };
                let (number, Both { shadow, tree }) =
                    self.labeled(Some(label), false, &it.block)?;
                both(quote!(#label #shadow), quote!(E::Labeled(#number, &#tree)))
            }
            Expr::If(it) => {
                let (condition, then) = self.scoped(|this| {
                    Ok::<_, syn::Error>((this.expr(&it.cond)?, this.block(&it.then_branch)?))
                })?;
                let (other, otherwise) = match &it.else_branch {
                    Some((else_, other)) => {
                        let Both { shadow, tree } = self.expr(other)?;
                        (quote!(#else_ #shadow), tree)
                    }
                    None => (quote!(), quote!(E::Tuple(&[]))),
                };
                let (if_, [a, b]) = (it.if_token, [condition.shadow, then.shadow]);
                let [x, y] = [condition.tree, then.tree];
                both(
                    quote!(#if_ #a #b #other),
                    quote!(E::If(&#x, &#y, &#otherwise)),
                )
            }
            Expr::Let(it) => {
                let (value, pattern) = (self.expr(&it.expr)?, self.pattern(&it.pat)?);
                let (let_, [a, b]) = (it.let_token, [pattern.shadow, value.shadow]);
                let [x, y] = [pattern.tree, value.tree];
                both(quote!(#let_ #a = #b), quote!(E::Test(&#x, &#y)))
            }
            Expr::Match(it) => self.matching(it),
            Expr::While(it) => self.scoped(|this| this.while_loop(it, span)),
            Expr::Loop(it) => {
                let (bound, label) = (self.needed_bound(&it.attrs, span)?, &it.label);
                let (number, Both { shadow, tree }) =
                    self.labeled(label.as_ref(), true, &it.body)?;
                both(
                    quote_spanned!(at=> #label loop #shadow),
                    quote!(E::While(#number, #bound, &E::Bool(true), &#tree)),
                )
            }
            Expr::ForLoop(it) => self.scoped(|this| this.for_loop(it, span)),
            Expr::Break(it) => {
                let (number, label) = (self.label(it.label.as_ref(), expr)?, &it.label);
                let (Both { shadow, tree }, break_) = (self.or_unit(&it.expr)?, it.break_token);
                both(
                    quote!(#break_ #label #shadow),
                    quote!(E::Break(#number, &#tree)),
                )
            }
            Expr::Continue(it) => {
                let number = self.label(it.label.as_ref(), expr)?;
                both(quote!(#it), quote!(E::Continue(#number)))
            }
            Expr::Return(_) | Expr::Try(_) if matches!(self.owner, Owner::Closure) => refuse(
                expr,
                "a program's closure has no `return` or `?`: move its body to a `#[function]`",
            ),
            Expr::Return(it) => {
                let Both { mut shadow, tree } = self.or_unit(&it.expr)?;
                if it.expr.is_none() {
                    shadow = quote_spanned!(at=> ());
                }
                let value = self.returned(shadow, span);
                both(
                    quote_spanned!(at=> return #value),
                    quote!(E::Return(&#tree)),
                )
            }
            Expr::Try(it) => self.question_mark(it, span),
            _ => refuse(
                expr,
                "programs don't have this kind of expression: compute it in `build_time!(..)`",
            ),
        }
    }

    fn question_mark(&mut self, expr: &ExprTry, span: Span) -> Result<Both> {
        let at = generated(span);
        let Both { shadow, tree } = self.expr(&expr.expr)?;
        let (internal, result) = (internal(span), quote_spanned!(at=> ::core::result::Result));
        let failed = match self.owner {
            Owner::Function | Owner::Closure => {
                self.returned(quote_spanned!(at=> #internal::failed(_failure)), span)
            }
            Owner::Program { can_fail: true } => quote_spanned!(at=> #internal::any()),
            Owner::Program { can_fail: false } => {
                return refuse(
                    expr.question_token,
                    "the program needs a result for a failed `?`: add `otherwise = ..` to `#[program]`, or use `let .. else`",
                );
            }
        };
        both(
            quote_spanned!(at=> (match #internal::branch(#shadow) {
                #result::Ok(value) => value,
                #result::Err(_failure) => return #failed,
            })),
            quote!(E::Try(&#tree)),
        )
    }

    fn or_unit(&mut self, expr: &Option<Box<Expr>>) -> Result<Both> {
        match expr {
            Some(expr) => self.expr(expr),
            None => both(quote!(), quote!(E::Tuple(&[]))),
        }
    }

    pub(crate) fn block(&mut self, block: &Block) -> Result<Both> {
        let constants = block.stmts.iter().filter_map(|statement| match statement {
            Stmt::Item(Item::Const(constant)) => Some(constant.clone()),
            _ => None,
        });
        self.constants.push(constants.collect());
        let all: Result<Vec<Both>> =
            self.scoped(|this| block.stmts.iter().map(|it| this.statement(it)).collect());
        self.constants.pop();
        let (shadows, mut trees) = unzip(all?);
        let has_value = match block.stmts.last() {
            Some(Stmt::Expr(_, semicolon)) => semicolon.is_none(),
            Some(Stmt::Macro(it)) => it.semi_token.is_none(),
            _ => false,
        };
        let value = trees.pop_if(|_| has_value);
        let value = value.unwrap_or_else(|| quote!(E::Tuple(&[])));
        let mut shadow = TokenStream::new();
        let braces = block.brace_token;
        braces.surround(&mut shadow, |inner| inner.extend(shadows));
        both(shadow, quote!(E::Block(&[#(#trees),*], &#value)))
    }

    fn statement(&mut self, statement: &Stmt) -> Result<Both> {
        let (Both { shadow, tree }, semicolon) = match statement {
            Stmt::Local(it) => return self.on_line(it.let_token.span, |this| this.local(it)),
            Stmt::Expr(it, semicolon) => (self.expr(it)?, semicolon),
            Stmt::Macro(it) => {
                let both = self.on_line(it.mac.path.span(), |this| this.invocation(&it.mac))?;
                (both, &it.semi_token)
            }
            Stmt::Item(Item::Const(constant)) => {
                if self.variable(&constant.ident).is_some() {
                    return refuse(
                        &constant.ident,
                        "this constant would hide a variable: choose another name",
                    );
                }
                // The shadow doesn't name a constant that only code of build time uses.
                return both(quote!(#[allow(dead_code)] #constant), quote!(E::Tuple(&[])));
            }
            Stmt::Item(it) => return refuse(it, "declare this outside of the function"),
        };
        both(quote!(#shadow #semicolon), tree)
    }

    fn local(&mut self, local: &Local) -> Result<Both> {
        let Some(init) = &local.init else {
            return self.declaration(local);
        };
        let value = self.expr(&init.expr)?;
        let (other, otherwise) = match &init.diverge {
            Some((else_, other)) => {
                let Both { shadow, tree } = self.expr(other)?;
                (quote!(#else_ #shadow), quote!(Some(&#tree)))
            }
            None => (quote!(), quote!(None)),
        };
        let (pattern, ty) = annotated(&local.pat)?;
        let (pattern, types) = self.typed_pattern(pattern)?;
        let (let_, semicolon, ty) = (local.let_token, local.semi_token, ty.into_iter());
        let ([a, b], [x, y]) = ([pattern.shadow, value.shadow], [pattern.tree, value.tree]);
        both(
            quote!(#let_ #a #(: #ty)* = #b #other #semicolon #types),
            quote!(E::Let(&#x, &#y, #otherwise)),
        )
    }

    /// A `let` without a value.
    fn declaration(&mut self, local: &Local) -> Result<Both> {
        let (pattern, ty) = annotated(&local.pat)?;
        let name = match pattern {
            Pat::Ident(name) if name.by_ref.is_none() && name.subpat.is_none() => name,
            _ => {
                return refuse(
                    pattern,
                    "without a value, a `let` declares one variable: write `let a; let b;`",
                );
            }
        };
        let (ident, mutable, ty) = (&name.ident, name.mutability, ty.into_iter());
        let (at, internal) = (generated(ident.span()), internal(ident.span()));
        let (slot, item) = self.type_slot(ident.span());
        let number = self.declare(ident);
        // The assignment shows the type to the slot. Its branch never ends, so it doesn't count as the first one.
        both(
            quote_spanned! {at=>
                #[allow(clippy::needless_late_init)]
                let #mutable #ident #(: #ty)*;
                #[allow(unused_assignments)]
                if false { #ident = #slot.unassigned(); let _ = &#ident; #internal::panic() }
            },
            quote!(E::Declare(#number, #item)),
        )
    }

    pub(crate) fn matching(&mut self, expr: &ExprMatch) -> Result<Both> {
        let Both { shadow, tree } = self.expr(&expr.expr)?;
        let mut arms = Vec::new();
        for arm in &expr.arms {
            arms.push(self.scoped(|this| {
                let (written, guard) = match &arm.pat {
                    Pat::Guard(it) => (&*it.pat, Some((it.if_token, &it.guard))),
                    plain => (plain, None),
                };
                let flat = flattened(written);
                let pattern = this.pattern(&flat)?;
                let (guard, condition) = match guard {
                    Some(_) if has_inner_alternatives(&flat) => {
                        return refuse(
                            written,
                            "before a guard, `|` has to be outermost: `Some(1) | Some(2) if ..`",
                        );
                    }
                    Some((if_, guard)) => {
                        let Both { shadow, tree } = this.expr(guard)?;
                        (quote!(#if_ #shadow), quote!(Some(&#tree)))
                    }
                    None => (quote!(), quote!(None)),
                };
                let body = this.expr(&arm.body)?;
                let ([a, b], [x, y]) = ([pattern.shadow, body.shadow], [pattern.tree, body.tree]);
                both(quote!(#a #guard => #b,), quote!(Arm(#x, #condition, #y)))
            })?);
        }
        let ((shadows, trees), match_) = (unzip(arms), expr.match_token);
        both(
            quote!(#match_ #shadow { #(#shadows)* }),
            quote!(E::Match(&#tree, &[#(#trees),*])),
        )
    }

    fn while_loop(&mut self, expr: &ExprWhile, span: Span) -> Result<Both> {
        let bound = self.needed_bound(&expr.attrs, span)?;
        let name = expr.label.as_ref().map(|label| label.name.clone());
        self.labels.push(Label {
            name,
            is_loop: true,
        });
        let condition = self.expr(&expr.cond)?;
        self.labels.pop();
        let (number, body) = self.labeled(expr.label.as_ref(), true, &expr.body)?;
        let (label, [a, b]) = (&expr.label, [condition.shadow, body.shadow]);
        let [x, y] = [condition.tree, body.tree];
        both(
            quote_spanned!(generated(span)=> #label while #a #b),
            quote!(E::While(#number, #bound, &#x, &#y)),
        )
    }

    fn for_loop(&mut self, expr: &ExprForLoop, span: Span) -> Result<Both> {
        let bound = match self.bound(&expr.attrs)? {
            Some(bound) => quote!(Some(#bound)),
            None => quote!(None),
        };
        let (source, pattern) = (self.source(&expr.expr)?, self.pattern(&expr.pat)?);
        let (number, body) = self.labeled(expr.label.as_ref(), true, &expr.body)?;
        let (label, [a, b, c]) = (&expr.label, [pattern.shadow, source.shadow, body.shadow]);
        let [x, y, z] = [pattern.tree, source.tree, body.tree];
        both(
            quote_spanned!(generated(span)=> #label for #a in #b #c),
            quote!(E::For(#number, #bound, &#x, &#y, &#z)),
        )
    }

    /// The block of a loop or a label, and the number by which jumps name it.
    fn labeled(
        &mut self,
        label: Option<&syn::Label>,
        is_loop: bool,
        block: &Block,
    ) -> Result<(usize, Both)> {
        let name = label.map(|label| label.name.clone());
        self.labels.push(Label { name, is_loop });
        let both = self.block(block);
        self.labels.pop();
        Ok((self.labels.len(), both?))
    }

    /// The target of `break` or `continue`.
    fn label(&self, name: Option<&Lifetime>, jump: &Expr) -> Result<usize> {
        let found = self
            .labels
            .iter()
            .rposition(|label| match (name, &label.name) {
                (Some(name), Some(other)) => crate::translator::is_same(&name.ident, &other.ident),
                (Some(_), None) => false,
                (None, _) => label.is_loop,
            });
        found.map_or_else(|| refuse(jump, "there is no such loop around this"), Ok)
    }

    /// The item of `#[bound(..)]`.
    fn bound(&mut self, attributes: &[Attribute]) -> Result<Option<usize>> {
        let Some(attribute) = attributes.iter().find(|it| it.path().is_ident("bound")) else {
            return Ok(None);
        };
        let bound = &attribute.meta.require_list()?.tokens;
        self.check_build_time(bound.clone())?;
        let internal = internal(attribute.span());
        Ok(Some(
            self.item(quote!(#internal::constant::<usize>(&(#bound)))),
        ))
    }

    fn needed_bound(&mut self, attributes: &[Attribute], span: Span) -> Result<usize> {
        let message = "the verifier needs a bound for this loop: write `#[bound(64)]` before it, or use `for` over a range";
        self.bound(attributes)?
            .ok_or_else(|| syn::Error::new(span, message))
    }
}
