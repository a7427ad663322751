//! Every kind of syntax node and every coercion is either in a generated function, or refused.
//!
//! A kind counts as refused if a line of `lang_kinds_that_programs_lack.rs` names it in its comment,
//! and rustc reports an error there. The compile-fail test of `bpf-asm` keeps that report true.

use std::collections::BTreeSet;

use syn::visit::{self, Visit};

macro_rules! of_bpf_asm {
    ($($path:literal)*) => {
        concat!($(include_str!(concat!("../../../../bpf-asm/", $path))),*)
    };
}

const REFUSED: &str = of_bpf_asm!("tests/compile_fail/lang_kinds_that_programs_lack.rs");
const ERRORS: &str = of_bpf_asm!("tests/compile_fail/lang_kinds_that_programs_lack.stderr");
const TRANSLATOR: &str = of_bpf_asm!(
    "macros/src/calls.rs" "macros/src/control.rs" "macros/src/expression.rs" "macros/src/macros.rs" "macros/src/pattern.rs"
    "macros/src/iterators.rs" "macros/src/methods.rs"
);

/// The coercions of the Rust Reference, and the adjustments of receivers and patterns. No syntax
/// shows them, so these are names of forms. Building refuses a `&&T`
/// that is copied: see `bpf-asm/tests/lang/errors.rs`.
const COERCIONS: &[&str] = &[
    "mutable to shared",
    "reborrow",
    "dereferenced argument",
    "argument from a predicate",
    "overloaded dereference",
    "array to slice",
    "mutable slice",
    "slice of two lengths",
    "promoted literal",
    "reference to dyn",
    "reference to pointer",
    "function to pointer",
    "closure to pointer",
    "never to any",
    "common type of branches",
    "borrowed receiver",
    "receiver that is a reference",
    "binding modes",
    "reference to a slice variable",
    "enum of references",
];

/// Kinds that differ from others only by their place, or by an optional part. These are names of forms too.
const VARIETIES: &[&str] = &[
    "let guard",
    "let chain",
    "while let",
    "labeled block",
    "loop with a value",
    "assignment to a tuple",
    "assignment to an array",
    "let without a value",
    "pattern without a value",
    "local constants",
    "local function",
    "names in capitals",
    "ref binding",
    "inner alternatives before a guard",
    "attribute",
    "kept closure",
    "move closure",
    "return in a closure",
    "kept range",
    "string as a value",
    "own macro",
    "macro arguments",
    "const fn",
    "other adapter",
    "converted error",
    "own comparison",
    "hidden method",
    "own method with a built-in name",
];

/// Only a `macro_rules!` makes a group, so it is the form "macro arguments". `builder!`
/// has no native counterpart, and its own random tests. `tests/lang/log.rs` compares logs with `format!`.
const WITHOUT_NATIVE_TEXT: &[&str] = &[
    "Expr::Group",
    "builder!",
    "error!",
    "warn!",
    "info!",
    "debug!",
    "trace!",
];

/// The kinds in some source text.
#[derive(Default)]
struct Kinds(BTreeSet<String>);

macro_rules! nodes {
    ($($type:ident $visit:ident: $($variant:ident)*;)*) => {
        const NODES: &[&str] = &[$($(concat!(stringify!($type), "::", stringify!($variant)),)*)*];

        impl Visit<'_> for Kinds {
            $(fn $visit(&mut self, node: &syn::$type) {
                $(if matches!(node, syn::$type::$variant(..)) {
                    self.0.insert(concat!(stringify!($type), "::", stringify!($variant)).to_owned());
                })*
                visit::$visit(self, node);
            })*

            fn visit_expr_method_call(&mut self, call: &syn::ExprMethodCall) {
                self.0.insert(format!("{}()", call.method));
                visit::visit_expr_method_call(self, call);
            }

            fn visit_macro(&mut self, call: &syn::Macro) {
                self.0.extend(call.path.get_ident().map(|name| format!("{name}!")));
            }
        }
    };
}
// These are all of syn's variants, except two that it makes of no stable Rust: `Lit::Verbatim` and `Pat::Const`.
nodes! {
    Expr visit_expr: Array Assign Async Await Binary Block Break Call Cast Closure Const Continue Field ForLoop Group If
        Index Infer Let Lit Loop Macro Match MethodCall Paren Path Range RawAddr Reference Repeat Return Struct Try
        TryBlock Tuple Unary Unsafe Verbatim While Yield;
    Pat visit_pat: Guard Ident Lit Macro Or Paren Path Range Reference Rest Slice Struct Tuple TupleStruct Type Verbatim Wild;
    Stmt visit_stmt: Expr Item Local Macro;
    Lit visit_lit: Bool Byte ByteStr CStr Char Float Int Str;
    UnOp visit_un_op: Deref Neg Not;
    BinOp visit_bin_op: Add Sub Mul Div Rem And Or BitXor BitAnd BitOr Shl Shr Eq Lt Le Ne Ge Gt AddAssign SubAssign
        MulAssign DivAssign RemAssign BitXorAssign BitAndAssign BitOrAssign ShlAssign ShrAssign;
}

fn kinds_in(text: &str) -> BTreeSet<String> {
    let mut kinds = Kinds::default();
    kinds.visit_file(&syn::parse_file(text).unwrap());
    kinds.0
}

/// The kinds in the functions that build.
fn generated() -> BTreeSet<String> {
    let (mut kinds, mut texts) = (BTreeSet::new(), BTreeSet::new());
    texts.extend(crate::PROGRAMS.iter().map(|((.., text), _)| *text));
    for (case, ..) in &*crate::memory::PROGRAMS {
        kinds.extend(case.forms().map(str::to_owned));
        texts.insert(case.text);
    }
    kinds.extend(texts.into_iter().flat_map(kinds_in));
    kinds
}

fn refused() -> BTreeSet<String> {
    let kinds = (1..).zip(REFUSED.lines()).filter_map(|(number, line)| {
        let (code, kind) = line.split_once(" // ")?;
        assert!(
            ERRORS.contains(&format!("lack.rs:{number}:")),
            "rustc accepts {line}"
        );
        assert!(
            !NODES.contains(&kind) || kinds_in(code).contains(kind),
            "{line}"
        );
        Some(kind.to_owned())
    });
    kinds.collect()
}

/// The nodes, methods and macros that the attributes' source names, so that no list here can miss a new one.
fn translated() -> Vec<String> {
    let words = TRANSLATOR.split(|letter: char| !letter.is_alphanumeric() && letter != ':');
    let words = words.map(|word| word.trim_start_matches("syn::"));
    let types = ["Expr::", "Pat::", "Stmt::", "Lit::", "UnOp::", "BinOp::"];
    let nodes = words.filter(|word| types.iter().any(|name| word.starts_with(name)));
    let lines_between = |start, end| {
        let (_, rest) = TRANSLATOR.split_once(start).unwrap();
        rest.split_once(end).unwrap().0.lines()
    };
    let methods = lines_between("const METHODS", "];")
        .chain(lines_between("const SOURCES", "fn find"))
        .filter_map(|row| row.split('"').nth(1));
    let arms =
        lines_between("fn invocation", "_ => refuse").filter(|line| line.trim().starts_with('"'));
    let macros = arms.flat_map(|arm| arm.split('"').skip(1).step_by(2));
    let nodes = nodes.map(str::to_owned);
    nodes
        .chain(methods.map(|name| format!("{name}()")))
        .chain(macros.map(|name| format!("{name}!")))
        .collect()
}

#[test]
fn every_kind_of_syntax_and_every_coercion_is_generated_or_refused() {
    if !crate::has_default_seeds() {
        return;
    }
    let (generated, refused, translated) = (generated(), refused(), translated());
    let mut kinds: BTreeSet<&str> = translated.iter().map(String::as_str).collect();
    assert!(kinds.is_superset(&["Pat::Or", "unwrap_or()", "unreachable!"].into()));
    kinds.extend([NODES, COERCIONS, VARIETIES].concat());
    println!("{} kinds, {} of them refused", kinds.len(), refused.len());
    kinds.retain(|kind| {
        generated.contains(*kind) == refused.contains(*kind) && !WITHOUT_NATIVE_TEXT.contains(kind)
    });
    assert!(
        kinds.is_empty(),
        "either add a form to generator/syntax.txt, or refuse: {kinds:?}"
    );
}
