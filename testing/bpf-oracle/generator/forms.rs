//! Functions over references, made of the forms in `syntax.txt` and `memory.txt`. Consecutive seeds
//! take the forms in turn, so the default seeds have each of them.
//!
//! | hole | is filled with |
//! | --- | --- |
//! | `$T` | an integer type, the same in the whole form |
//! | `$x`, `$o` | an expression of `$T` or `Option<$T>`, which may panic or change `p` |
//! | `$n`, `$c`, `$i` | a `u64`, a `bool`, and an index 0 or 1, which depend on the input |
//! | `$k` | a literal from 1 to 8 |
//! | `$e`, `$p` | a constant `usize` and a pattern, with operators; the macro that defines the function passes them |
//! | `$(a ~ b)$` | `a` or `b` |

use crate::{Generator, Ty, Variable};

/// The forms that a function takes in turn.
const IN_TURN: usize = 3;

/// The names and the texts of a file's forms.
fn forms(file: &str) -> Vec<(&str, &str)> {
    let lines = file
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| line.split_once(": ").expect("a form has a name"))
        .collect()
}

/// A function of forms.
pub(crate) struct Function {
    /// A `macro_rules!` that defines it, and the call of that macro.
    pub(crate) source: String,
    /// What Rust makes of that call.
    pub(crate) expanded: String,
}

impl Generator {
    /// Adds an argument to the macro around the function, and returns its name.
    fn argument(&mut self, fragment: &'static str, text: String) -> String {
        self.arguments.push((fragment, text));
        format!("$argument{}_", self.arguments.len())
    }

    fn fill(&mut self, mut form: &str) -> String {
        let (int, mut text) = (self.fixed_int(), String::new());
        let mut shift = self.below(57);
        while let Some((before, after)) = form.split_once('$') {
            // The holes of one form get different bits.
            shift = (shift + 8) % 57;
            let (hole, number) = (&after[..1], format!("(h >> {shift})"));
            form = &after[1..];
            text += before;
            text += &match hole {
                "T" => int.to_owned(),
                "x" => self.expression(Ty::Int(int), 1),
                "o" => self.expression(Ty::Option(int), 1),
                "n" => number,
                "c" => format!("({number} & 1 == 0)"),
                "i" => format!("({number} as usize & 1)"),
                "k" => (1 + self.below(8)).to_string(),
                "e" => {
                    let operator = self.pick(&["+", "|", "^", "<<"]);
                    let (left, right) = (1 + self.below(8), 1 + self.below(3));
                    self.argument("expr", format!("{left}usize {operator} {right}"))
                }
                "p" => {
                    let pattern = format!("{} | 3", self.below(3));
                    self.argument("pat", pattern)
                }
                "(" => {
                    let (choices, rest) = form.split_once(")$").expect("a choice ends");
                    form = rest;
                    self.pick(&choices.split(" ~ ").collect::<Vec<_>>())
                        .to_owned()
                }
                _ => panic!("there is no hole `${hole}`"),
            };
        }
        // The native text drops the lines of attributes.
        (text + form).replace("#[bound(4)]", "\n#[bound(4)]\n")
    }
}

/// A seed's function. One that can't panic has only forms of memory.
pub(crate) fn function(seed: u64, may_panic: bool) -> Function {
    let variables = [
        ("v0", Ty::Int("u64"), true),
        ("p.record", Ty::Record, true),
        ("p.words", Ty::Array("u32"), true),
        ("r.record", Ty::Record, false),
    ];
    let variables = variables.map(|(name, ty, is_mutable)| Variable {
        name: name.to_owned(),
        ty,
        is_mutable,
    });
    let mut generator = Generator {
        state: seed,
        variables: variables.into(),
        ..Generator::default()
    };
    let (syntax, memory) = (
        forms(include_str!("syntax.txt")),
        forms(include_str!("memory.txt")),
    );
    let (own, first) = (
        if may_panic { &syntax } else { &memory },
        seed as usize / 2 * IN_TURN,
    );
    let mut chosen: Vec<_> = (first..first + IN_TURN)
        .map(|number| own[number % own.len()])
        .collect();
    if may_panic {
        chosen.insert(0, generator.pick(&memory));
    }
    let statements = chosen.iter().map(|(name, form)| {
        format!(
            "// {name}\nh = h * 31 + ({}) as u64;\n",
            generator.fill(form)
        )
    });
    let body = format!(
        "#[function]\npub fn forms(p: &mut Block, q: &mut Long, r: &Block, mut h: u64, mut v0: u64) -> u64 {{\n{}h ^ v0\n}}\n",
        statements.collect::<String>()
    );
    let mut expanded = body.clone();
    let mut parameters = String::new();
    let mut arguments = String::new();
    for (number, (fragment, text)) in (1..).zip(&generator.arguments) {
        let name = format!("$argument{number}_");
        expanded = expanded.replace(&name, &format!("({text})"));
        parameters += &format!("{name}:{fragment},");
        arguments += &format!("{text},");
    }
    Function {
        source: format!(
            "macro_rules! define {{ ({parameters}) => {{\n{body}}} }}\ndefine!({arguments});\n"
        ),
        expanded,
    }
}
