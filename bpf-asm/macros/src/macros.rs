//! The macros that a function's body may use.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{quote, quote_spanned};
use syn::parse::ParseStream;
use syn::spanned::Spanned;
use syn::{Expr, ExprClosure, LitStr, Macro, Pat, Result, ReturnType, Token, parse_quote_spanned};

use crate::expression::both;
use crate::translator::{Both, Translator, generated, internal, refuse};

/// Skips the message of a panic, which programs can't report.
fn message(input: ParseStream<'_>) -> Result<()> {
    input.parse::<Option<LitStr>>()?;
    input.parse::<Option<Token![,]>>()?;
    if input.is_empty() {
        return Ok(());
    }
    Err(input.error("programs format no messages: use a plain text, or none"))
}

impl Translator {
    pub(crate) fn invocation(&mut self, invocation: &Macro) -> Result<Both> {
        let span = invocation.path.span();
        let (at, internal) = (generated(span), internal(span));
        let last = invocation
            .path
            .segments
            .last()
            .map(|segment| &segment.ident);
        let name = invocation
            .path
            .get_ident()
            .or(last.filter(|name| *name == "offset_of"));
        let name = name.map(ToString::to_string);
        match name.as_deref().unwrap_or_default() {
            "build_time" => {
                let value = self.of_build_time(invocation)?;
                Ok(self.build_time(quote!(#value), span))
            }
            "offset_of" => Ok(self.build_time(quote!(#invocation), span)),
            "builder" => self.builder(&invocation.parse_body()?, span),
            "matches" => {
                let matching = invocation.parse_body_with(|input: ParseStream<'_>| {
                    let (value, _): (Expr, Token![,]) = (input.parse()?, input.parse()?);
                    let arm: TokenStream = input.parse()?;
                    syn::parse2(quote_spanned!(at=> match (#value) { #arm => true, _ => false }))
                })?;
                let Both { shadow, tree } = self.matching(&matching)?;
                both(quote_spanned!(at=> (#shadow)), tree)
            }
            "panic" | "unreachable" => {
                invocation.parse_body_with(message)?;
                both(quote_spanned!(at=> #internal::panic()), quote!(E::Panic))
            }
            "assert" => {
                let condition = invocation.parse_body_with(|input: ParseStream<'_>| {
                    let condition: Expr = input.parse()?;
                    input.parse::<Option<Token![,]>>()?;
                    message(input).map(|()| condition)
                })?;
                self.expr(&parse_quote_spanned!(span=> if (#condition) {} else { panic!() }))
            }
            "assert_eq" | "assert_ne" => {
                let (a, b) = invocation.parse_body_with(|input: ParseStream<'_>| {
                    let (a, _, b): (Expr, Token![,], Expr) =
                        (input.parse()?, input.parse()?, input.parse()?);
                    input.parse::<Option<Token![,]>>()?;
                    message(input).map(|()| (a, b))
                })?;
                let op = if invocation.path.is_ident("assert_eq") {
                    quote!(!=)
                } else {
                    quote!(==)
                };
                self.expr(&parse_quote_spanned!(at=> if (#a) #op (#b) { panic!() }))
            }
            "error" | "warn" | "info" | "debug" | "trace" => self.log(invocation, span),
            _ => refuse(
                &invocation.path,
                "an attribute can't expand this macro: use a `#[function]`, which your macro may define, or put this \
                 into `build_time!(..)`; to print, use `info!`",
            ),
        }
    }

    /// The argument of `build_time!`.
    pub(crate) fn of_build_time(&self, invocation: &Macro) -> Result<Expr> {
        self.check_build_time(invocation.tokens.clone())?;
        invocation.parse_body()
    }

    /// A value that plain Rust computes while the program is built.
    pub(crate) fn build_time(&mut self, value: TokenStream, span: Span) -> Both {
        let at = generated(span);
        let (slot, item) = self.slot(span, |slot| quote_spanned!(at=> #slot.set(#value)));
        Both {
            shadow: quote_spanned!(at=> #slot.get()),
            tree: quote!(E::Constant(#item)),
        }
    }

    /// Refuses the names of the program's variables in code that runs at build time. There they
    /// would mean nothing, or something else.
    pub(crate) fn check_build_time(&self, tokens: TokenStream) -> Result<()> {
        let mut dots = 0;
        for token in tokens {
            match &token {
                TokenTree::Group(group) => self.check_build_time(group.stream())?,
                // After one dot comes a field or a method.
                TokenTree::Ident(name) if dots != 1 && self.variable(name).is_some() => {
                    let message = format!(
                        "`{name}` has its value only when the program runs, and this runs at build time: \
                         use a constant or a parameter of the `#[program]`; `builder!` has to list it"
                    );
                    return refuse(name, &message);
                }
                _ => {}
            }
            let is_dot = matches!(&token, TokenTree::Punct(it) if it.as_char() == '.');
            dots = if is_dot { dots + 1 } else { 0 };
        }
        Ok(())
    }

    /// `builder!(|ctx: &Ctx<Xdp>, port: u16| -> u32 { .. })`: each parameter names a variable, and
    /// gets the builder's handle of it.
    fn builder(&mut self, closure: &ExprClosure, span: Span) -> Result<Both> {
        let (at, internal) = (generated(span), internal(span));
        let (mut names, mut types, mut variables) = (Vec::new(), Vec::new(), Vec::new());
        for input in &closure.inputs {
            if let Pat::Type(typed) = input
                && let Pat::Ident(name) = &*typed.pat
                && let Some(variable) = self.variable(&name.ident)
            {
                names.push(&name.ident);
                types.push(&typed.ty);
                variables.push(variable);
            } else {
                return refuse(
                    input,
                    "name a variable of the program with its type: `port: u16`",
                );
            }
        }
        let body = &closure.body;
        let scope = self.scope.clone();
        self.scope.retain(|(name, _)| !names.contains(&name));
        let checked = self.check_build_time(quote!(#body));
        self.scope = scope;
        checked?;
        let result = match &closure.output {
            ReturnType::Type(_, result) => quote!(#result),
            ReturnType::Default => quote!(()),
        };
        let numbers = 0..names.len();
        let item = self.item(quote_spanned! {at=>
            #internal::Item::Callee(#internal::Callee::native(|writer, arguments| {
                #(let #names = <#types as #internal::Lower>::lower(writer, &arguments[#numbers]);)*
                let result = writer.on_own_lines(|| #body);
                #internal::Lift::<#result>::lift(result, writer)
            }))
        });
        both(
            quote_spanned!(at=> ({ #(let _used: #types = #names;)* #internal::any::<#result>() })),
            quote!(E::Call(#item, None, &[#(E::Variable(#variables)),*])),
        )
    }
}
