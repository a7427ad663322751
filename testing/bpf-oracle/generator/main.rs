//! Writes random functions for `tests/oracle`, each of them twice: as plain Rust, and with the
//! attributes of `bpf_asm::lang`. `ORACLE_SEEDS=7..8` chooses the seeds.

mod expressions;
mod forms;
mod statements;

use std::fmt::Write;
use std::path::Path;

/// Some runs of these end in a panic, which few seeds have.
const SEEDS: &str = "32..88";
/// The functions of one seed. Each may call the earlier ones, and the last calls those that no other has called.
const FUNCTIONS: usize = 3;
const INTEGERS: [&str; 10] = [
    "u8", "u16", "u32", "u64", "usize", "i8", "i16", "i32", "i64", "isize",
];

/// An integer type.
type Int = &'static str;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ty {
    Int(Int),
    Bool,
    Option(Int),
    Pair(Int, Int),
    /// Of four elements.
    Array(Int),
    /// The struct of the test.
    Record,
}

impl Ty {
    fn name(self) -> String {
        match self {
            Ty::Int(int) => int.to_owned(),
            Ty::Bool => "bool".to_owned(),
            Ty::Option(int) => format!("Option<{int}>"),
            Ty::Pair(a, b) => format!("({a}, {b})"),
            Ty::Array(int) => format!("[{int}; 4]"),
            Ty::Record => "Record".to_owned(),
        }
    }
}

struct Variable {
    name: String,
    ty: Ty,
    is_mutable: bool,
}

#[derive(Default)]
struct Generator {
    state: u64,
    names: usize,
    variables: Vec<Variable>,
    /// The labels of the loops around the code.
    loops: Vec<String>,
    /// The parameters and the result of each function so far, the current one last.
    functions: Vec<(Vec<Ty>, Ty)>,
    /// The calls that the current function may still make.
    calls: usize,
    is_called: [bool; FUNCTIONS - 1],
    /// The fragment specifiers and the texts of what a macro passes into the function.
    arguments: Vec<(&'static str, String)>,
}

impl Generator {
    /// SplitMix64.
    fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ self.state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, limit: usize) -> usize {
        (self.next() % limit as u64) as usize
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    fn int(&mut self) -> Int {
        self.pick(&INTEGERS)
    }

    /// An integer that memory can hold.
    fn fixed_int(&mut self) -> Int {
        let int = self.int();
        if int.ends_with("size") { "u32" } else { int }
    }

    fn ty(&mut self) -> Ty {
        match self.below(12) {
            0 => Ty::Bool,
            1 | 2 => Ty::Option(self.int()),
            3 => Ty::Pair(self.int(), self.int()),
            4 => Ty::Array(self.fixed_int()),
            5 => Ty::Record,
            _ => Ty::Int(self.int()),
        }
    }

    /// Brings a variable into scope, and returns its name.
    fn declare(&mut self, ty: Ty, is_mutable: bool) -> String {
        self.names += 1;
        let name = format!("v{}", self.names);
        self.variables.push(Variable {
            name: name.clone(),
            ty,
            is_mutable,
        });
        name
    }

    fn scoped(&mut self, write: impl FnOnce(&mut Self) -> String) -> String {
        let outer = self.variables.len();
        let text = write(self);
        self.variables.truncate(outer);
        text
    }

    fn function(&mut self, name: &str, parameters: Vec<Ty>, result: Ty) -> String {
        self.functions.push((parameters.clone(), result));
        self.calls = 2;
        self.scoped(|it| {
            let list = parameters
                .iter()
                .map(|ty| format!("mut {}: {}", it.declare(*ty, true), ty.name()));
            let list = list.collect::<Vec<_>>().join(", ");
            let count = 2 + it.below(4);
            let mut body = it.statements(count, 2);
            for number in 0..FUNCTIONS - 1 {
                if it.functions.len() == FUNCTIONS && !it.is_called[number] {
                    body += &(it.call(number) + "\n");
                }
            }
            let digest = it.digest();
            it.variables.clear();
            let digest = format!("let {}: u64 = {digest};", it.declare(Ty::Int("u64"), false));
            let last = it.variables[0].name.clone();
            let value = match result {
                Ty::Int(int) => format!("({last} ^ {last} >> 32) as {int}"),
                _ => it.expression(result, 2),
            };
            format!(
                "#[function]\npub fn {name}({list}) -> {} {{\n{body}{digest}\n{value}\n}}\n",
                result.name()
            )
        })
    }
}

fn functions(seed: u64) -> String {
    let mut generator = Generator {
        state: seed,
        ..Generator::default()
    };
    let mut text = String::new();
    for number in 0..FUNCTIONS - 1 {
        let parameters = vec![Ty::Int(generator.int()), generator.ty()];
        let result = if generator.below(3) == 0 {
            Ty::Option(generator.int())
        } else {
            generator.ty()
        };
        text += &generator.function(&format!("f{number}"), parameters, result);
    }
    text + &generator.function("top", vec![Ty::Int("u64"); 3], Ty::Int("u64"))
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-env-changed=ORACLE_SEEDS");
    let seeds = std::env::var("ORACLE_SEEDS").unwrap_or_else(|_| SEEDS.to_owned());
    let (from, to) = seeds
        .split_once("..")
        .ok_or("ORACLE_SEEDS is a range: 7..8")?;
    let (mut modules, mut cases) = (String::new(), String::new());
    let mut form_cases = String::new();
    for seed in from.parse::<u64>()?..to.parse()? {
        let text = functions(seed);
        let may_panic = seed.is_multiple_of(2);
        let forms::Function {
            source: forms,
            expanded,
        } = forms::function(seed, may_panic);
        let lines = text
            .lines()
            .chain(forms.lines())
            .filter(|line| !line.starts_with("#["));
        let native = lines.collect::<Vec<_>>().join("\n");
        writeln!(
            modules,
            "mod native_{seed} {{\nuse super::native::*;\n{native}\n}}"
        )?;
        writeln!(
            modules,
            "mod bpf_{seed} {{\nuse super::bpf::*;\n{text}{forms}\nentry!({seed}, top, forms);\n}}"
        )?;
        writeln!(
            cases,
            "({seed}, native_{seed}::top, bpf_{seed}::entry, {text:?}),"
        )?;
        writeln!(
            form_cases,
            "crate::memory::Case {{ seed: {seed}, may_panic: {may_panic}, native: native_{seed}::forms, \
             build: crate::memory::build::<bpf_{seed}::Seed>, text: {expanded:?} }},"
        )?;
    }
    writeln!(
        modules,
        "pub(crate) const FORMS: &[crate::memory::Case] = &[\n{form_cases}];"
    )?;
    let file = Path::new(&std::env::var("OUT_DIR")?).join("cases.rs");
    std::fs::write(
        file,
        format!("{modules}pub(crate) const CASES: &[crate::Case] = &[\n{cases}];\n"),
    )?;
    Ok(())
}
