//! The state of one function's translation: its variables, labels, slots and lines.

use proc_macro2::{Delimiter, Ident, Span, TokenStream, TokenTree};
use quote::{ToTokens, quote, quote_spanned};
use syn::ext::IdentExt;
use syn::{Error, ItemConst, Lifetime, LitStr, Result};

/// The two translations of a piece of syntax.
pub(crate) struct Both {
    /// Rust for rustc to check.
    pub(crate) shadow: TokenStream,
    /// An expression of the types in `bpf-asm`'s `tree.rs`. `E` stands for `Expr`, and `P` for `Pattern`.
    pub(crate) tree: TokenStream,
}

/// Separates a list of translations.
pub(crate) fn unzip(all: Vec<Both>) -> (Vec<TokenStream>, Vec<TokenStream>) {
    all.into_iter().map(|it| (it.shadow, it.tree)).unzip()
}

/// An error at these tokens.
pub(crate) fn refuse<T>(tokens: impl ToTokens, message: &str) -> Result<T> {
    Err(Error::new_spanned(tokens, message))
}

/// A span for generated code: errors point at the user's tokens, and lints leave it alone.
pub(crate) fn generated(span: Span) -> Span {
    Span::mixed_site().located_at(span)
}

/// The module with all that generated code uses.
pub(crate) fn internal(span: Span) -> TokenStream {
    quote_spanned!(generated(span)=> ::bpf_asm::lang::internal)
}

/// The kind of function, which decides what `return` and `?` mean.
pub(crate) enum Owner {
    /// A `#[function]`.
    Function,
    /// The argument of a built-in method.
    Closure,
    /// A `#[program]`, and whether it has a result for a failed `?`.
    Program { can_fail: bool },
}

/// A loop or a labeled block.
pub(crate) struct Label {
    pub(crate) name: Option<Lifetime>,
    pub(crate) is_loop: bool,
}

pub(crate) struct Translator {
    pub(crate) owner: Owner,
    /// Whether the function has type parameters.
    pub(crate) is_generic: bool,
    /// The variables in scope with their numbers, the innermost last.
    pub(crate) scope: Vec<(Ident, usize)>,
    pub(crate) variables: usize,
    /// The labels in scope. The number of one is its place here.
    pub(crate) labels: Vec<Label>,
    /// The `const`s of each block around the code, the innermost last.
    pub(crate) constants: Vec<Vec<ItemConst>>,
    /// Whether the code is an argument of a log message.
    pub(crate) is_in_message: bool,
    /// The slots of the types that the source names, by a suffix or in a cast.
    shared: Vec<(String, (Ident, usize))>,
    slots: Vec<Ident>,
    /// What the tree refers to by number: types, values of build time, and callees.
    items: Vec<TokenStream>,
    /// Each line that has code, and a span on it.
    lines: Vec<(usize, Span)>,
    /// The number in `lines` of the expression around the current one.
    line: Option<usize>,
}

impl Translator {
    pub(crate) fn new(owner: Owner, generics: &syn::Generics) -> Translator {
        Translator {
            owner,
            is_generic: generics.type_params().next().is_some(),
            scope: Vec::new(),
            variables: 0,
            labels: Vec::new(),
            constants: Vec::new(),
            is_in_message: false,
            shared: Vec::new(),
            slots: Vec::new(),
            items: Vec::new(),
            lines: Vec::new(),
            line: None,
        }
    }

    /// Brings a new variable into scope.
    pub(crate) fn declare(&mut self, name: &Ident) -> usize {
        self.scope.push((name.clone(), self.variables));
        self.variables += 1;
        self.variables - 1
    }

    /// The variable that a name means, if any.
    pub(crate) fn variable(&self, name: &Ident) -> Option<usize> {
        let mut variables = self.scope.iter().rev();
        let found = variables.find(|(other, _)| is_same(other, name));
        found.map(|(_, number)| *number)
    }

    /// Runs `translate`, and ends the scope of the variables that it declares.
    pub(crate) fn scoped<T>(&mut self, translate: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.scope.len();
        let result = translate(self);
        self.scope.truncate(outer);
        result
    }

    /// Adds an item, and returns its number.
    pub(crate) fn item(&mut self, mut item: TokenStream) -> usize {
        // Items are evaluated outside of the body, so each gets its own copy of the local constants that it may need.
        let mut constants = self.constants.iter().flatten();
        if constants.any(|constant| mentions(item.clone(), &constant.ident)) {
            for constants in self
                .constants
                .iter()
                .rev()
                .filter(|block| !block.is_empty())
            {
                item = quote!({ #(#[allow(dead_code)] #constants)* #item });
            }
        }
        self.items.push(item);
        self.items.len() - 1
    }

    /// Adds a slot, and the item that `item` makes of it.
    pub(crate) fn slot(
        &mut self,
        span: Span,
        item: impl FnOnce(&Ident) -> TokenStream,
    ) -> (Ident, usize) {
        let slot = Ident::new(&format!("slot{}", self.slots.len()), generated(span));
        self.slots.push(slot.clone());
        let number = self.item(item(&slot));
        (slot, number)
    }

    /// Adds a slot whose item is a type.
    pub(crate) fn type_slot(&mut self, span: Span) -> (Ident, usize) {
        self.slot(span, |slot| quote_spanned!(generated(span)=> #slot.ty()))
    }

    /// One such slot for all uses of a name. rustc's time grows with the square of the number of slots.
    pub(crate) fn shared_slot(&mut self, name: String, span: Span) -> (Ident, usize) {
        if let Some((_, (slot, ty))) = self.shared.iter().find(|(other, _)| *other == name) {
            return (Ident::new(&slot.to_string(), generated(span)), *ty);
        }
        let slot = self.type_slot(span);
        self.shared.push((name, slot.clone()));
        slot
    }

    /// Attributes the code of `translate` to the line of `span`.
    pub(crate) fn on_line(
        &mut self,
        span: Span,
        translate: impl FnOnce(&mut Self) -> Result<Both>,
    ) -> Result<Both> {
        let line = span.unwrap().line();
        let known = self.lines.iter().position(|(other, _)| *other == line);
        let number = known.unwrap_or_else(|| {
            self.lines.push((line, span));
            self.lines.len() - 1
        });
        let outer = self.line.replace(number);
        let both = translate(self);
        self.line = outer;
        let Both { shadow, mut tree } = both?;
        if outer != Some(number) {
            tree = quote!(E::Line(#number, &#tree));
        }
        Ok(Both { shadow, tree })
    }

    /// The shadow of a value that the function returns.
    pub(crate) fn returned(&self, value: TokenStream, span: Span) -> TokenStream {
        let span = generated(span);
        match self.owner {
            Owner::Function => quote_spanned!(span=> ::bpf_asm::lang::Bpf::returning(code, #value)),
            Owner::Program { .. } | Owner::Closure => value,
        }
    }

    /// The statements that declare the slots, and the expression for the function's `Written`.
    pub(crate) fn finish(
        &self,
        parameters: &[TokenStream],
        body: &TokenStream,
    ) -> (TokenStream, TokenStream) {
        let internal = internal(Span::call_site());
        let (slots, items, variables) = (&self.slots, &self.items, self.variables);
        let is_generic = self.is_generic;
        let lines = self.lines.iter();
        let lines =
            lines.map(|(_, span)| quote_spanned!(*span=> ::core::panic::Location::caller()));
        let (mut text, list) = (String::new(), Ident::new("items", Span::mixed_site()));
        spell(
            quote!([#(#parameters)*] #variables #is_generic #body),
            &mut text,
        );
        let written = quote! {{
            let mut #list = #internal::Items::EMPTY;
            #(#internal::Items::add(&mut #list, #items);)*
            #list.written({ static TEXT: #internal::Text = #internal::Text::new(#text); &TEXT }, &[#(#lines),*])
        }};
        (quote!(#(let #slots = #internal::Slot::EMPTY;)*), written)
    }
}

/// Whether some tokens may use a name. A format string can.
fn mentions(tokens: TokenStream, name: &Ident) -> bool {
    tokens.into_iter().any(|token| match token {
        TokenTree::Group(group) => mentions(group.stream(), name),
        other => other.to_string().contains(&name.unraw().to_string()),
    })
}

/// Writes a tree as the words that `Text` reads: variants, literals, and a `]` at the end of each list.
fn spell(tree: TokenStream, text: &mut String) {
    let mut last = text.len();
    for token in tree {
        match token {
            TokenTree::Group(group) => {
                spell(group.stream(), text);
                if group.delimiter() == Delimiter::Bracket {
                    *text += "] ";
                }
            }
            // The word before `::` is a type, which the reader knows.
            TokenTree::Punct(sign) if sign.as_char() == ':' => text.truncate(last),
            TokenTree::Punct(sign) if sign.as_char() == '-' => text.push('-'),
            TokenTree::Punct(_) => {}
            word => {
                last = text.len();
                let spelled = word.to_string();
                // A name in quotes may have escapes.
                let name = spelled
                    .starts_with('"')
                    .then(|| syn::parse2::<LitStr>(word.into()).ok());
                *text += &name.flatten().map_or(spelled, |name| name.value());
                text.push(' ');
            }
        }
    }
}

/// Whether two names are the same variable. Those of different `macro_rules!` expansions aren't,
/// which only the debug form of a span shows: `#7 bytes(1..2)`.
pub(crate) fn is_same(a: &Ident, b: &Ident) -> bool {
    let expansion = |name: &Ident| {
        let text = format!("{:?}", name.span());
        text.split(' ').next().map(str::to_owned)
    };
    a.unraw() == b.unraw() && expansion(a) == expansion(b)
}
