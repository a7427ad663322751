//! Random expressions of a given type.

use crate::{Generator, Int, Ty};

/// The integer fields of `Record`.
const FIELDS: [(&str, Int); 4] = [
    ("small", "i8"),
    ("word", "u32"),
    ("halves[1]", "i16"),
    ("long", "u64"),
];

fn bits(int: Int) -> u32 {
    int[1..].parse().unwrap_or(64)
}

fn is_signed(int: Int) -> bool {
    int.starts_with('i')
}

impl Generator {
    /// A number of this type, often one at an edge.
    fn number(&mut self, int: Int) -> i128 {
        let (bits, unused) = (bits(int), 128 - bits(int));
        let edges = [
            0,
            1,
            -1,
            1 << (bits - 1),
            (1 << (bits - 1)) - 1,
            bits.into(),
        ];
        let number = match self.below(4) {
            0 => self.pick(&edges),
            1 => self.next().into(),
            _ => self.below(9) as i128,
        };
        if is_signed(int) {
            number << unused >> unused
        } else {
            number & ((1 << bits) - 1)
        }
    }

    /// The places in scope that hold an integer.
    pub(crate) fn places(&self, only_mutable: bool) -> Vec<(String, Int)> {
        let mut all = Vec::new();
        for variable in self
            .variables
            .iter()
            .filter(|it| it.is_mutable || !only_mutable)
        {
            let name = &variable.name;
            match variable.ty {
                Ty::Int(int) => all.extend([(name.clone(), int), (name.clone(), int)]),
                Ty::Pair(a, b) => all.extend([(format!("{name}.0"), a), (format!("{name}.1"), b)]),
                Ty::Array(int) => all.extend([0, 3].map(|index| (format!("{name}[{index}]"), int))),
                Ty::Record => {
                    all.extend(FIELDS.map(|(field, int)| (format!("{name}.{field}"), int)))
                }
                Ty::Bool | Ty::Option(_) => {}
            }
        }
        all
    }

    /// A `u64` that depends on every variable in scope.
    pub(crate) fn digest(&self) -> String {
        let parts = self.variables.iter().map(|variable| {
            let name = &variable.name;
            match variable.ty {
                Ty::Int(_) | Ty::Bool => format!("{name} as u64"),
                Ty::Option(_) => format!("{name}.unwrap_or(77) as u64"),
                Ty::Pair(..) => format!("{name}.0 as u64 * 5 + {name}.1 as u64"),
                Ty::Array(_) => format!("sum({name}) as u64"),
                Ty::Record => format!("{name}.digest()"),
            }
        });
        parts.fold("1u64".to_owned(), |all, part| {
            format!("({all} * 31 + ({part}))")
        })
    }

    /// An index of an array, which is sometimes out of range.
    pub(crate) fn index(&mut self, depth: usize) -> String {
        let number = self.expression(Ty::Int("usize"), depth);
        match self.below(12) {
            0 => format!("{number} % 5"),
            1..=4 => format!("{number}.min(3)"),
            5..=7 => format!("{number} % 3"),
            _ => format!("{number} & 3"),
        }
    }

    /// An expression whose type rustc knows without its surroundings. It can be a receiver.
    pub(crate) fn expression(&mut self, ty: Ty, depth: usize) -> String {
        let same = self.variables.iter().filter(|it| it.ty == ty);
        let same: Vec<String> = same.map(|it| it.name.clone()).collect();
        if !same.is_empty() && self.below(if depth == 0 { 5 } else { 12 }) < 3 {
            return self.pick(&same);
        }
        let below = depth.saturating_sub(1);
        let text = match (if depth == 0 { 99 } else { self.below(16) }, ty) {
            (0, _) => {
                let test = self.expression(Ty::Bool, below);
                format!(
                    "if {test} {{ {} }} else {{ {} }}",
                    self.expression(ty, below),
                    self.expression(ty, below)
                )
            }
            (1, _) => self.matching(below, |it| it.expression(ty, below)),
            (2, _) => {
                let int = self.int();
                let (option, other) = (
                    self.expression(Ty::Option(int), below),
                    self.expression(ty, below),
                );
                self.scoped(|it| {
                    let name = it.declare(Ty::Int(int), false);
                    let (test, then) = (it.expression(Ty::Bool, below), it.expression(ty, below));
                    format!(
                        "if let Some({name}) = {option} && {test} {{ {then} }} else {{ {other} }}"
                    )
                })
            }
            // An operand that changes a variable shows the order of evaluation.
            (3, _) => format!(
                "{{ {} {} }}",
                self.update(below),
                self.expression(ty, below)
            ),
            (_, Ty::Int(int)) => self.integer(int, depth),
            (_, Ty::Bool) => self.condition(below),
            (_, Ty::Option(int)) => self.option(int, below),
            (_, Ty::Pair(a, b)) => format!(
                "{}, {}",
                self.expression(Ty::Int(a), below),
                self.expression(Ty::Int(b), below)
            ),
            (0..=7, Ty::Array(int)) => format!("[{}; 4]", self.expression(Ty::Int(int), below)),
            (_, Ty::Array(int)) => format!(
                "[{}]",
                [(); 4]
                    .map(|()| self.expression(Ty::Int(int), 0))
                    .join(", ")
            ),
            (_, Ty::Record) => {
                let [word, small, port] =
                    ["u32", "i8", "u16"].map(|int| self.expression(Ty::Int(int), 0));
                let rest = if same.is_empty() {
                    "SAMPLE".to_owned()
                } else {
                    self.pick(&same)
                };
                format!(
                    "Record {{ word: {word}, small: {small}, port: Be16::new({port}), ..{rest} }}"
                )
            }
        };
        format!("({text})")
    }

    /// A right operand, which may take its type from the left one.
    pub(crate) fn operand(&mut self, int: Int, depth: usize) -> String {
        if self.below(3) == 0 {
            self.number(int).to_string()
        } else {
            self.expression(Ty::Int(int), depth)
        }
    }

    fn integer(&mut self, int: Int, depth: usize) -> String {
        if depth == 0 {
            let places = self.places(false);
            return match self.below(7) {
                _ if places.is_empty() => format!("{}{int}", self.number(int)),
                0 => format!("{}{int}", self.number(int)),
                _ => format!("{} as {int}", self.pick(&places).0),
            };
        }
        let (depth, other) = (depth - 1, self.int());
        let a = self.expression(Ty::Int(int), depth);
        match self.below(20) {
            0..=4 => format!(
                "{a} {} {}",
                self.pick(&["+", "-", "*", "&", "|", "^"]),
                self.operand(int, depth)
            ),
            5 => {
                // Most divisors aren't 0, so that most runs reach their end.
                let odd = if self.below(6) == 0 { 0 } else { 1 };
                format!(
                    "{a} {} ({} | {odd})",
                    self.pick(&["/", "%"]),
                    self.expression(Ty::Int(int), depth)
                )
            }
            6 => format!("{a} {} {}", self.pick(&["/", "%"]), 1 + self.below(17)),
            7 => format!(
                "{a} {} {}",
                self.pick(&["<<", ">>"]),
                self.expression(Ty::Int(other), depth)
            ),
            8 => format!(
                "{a} {} {}",
                self.pick(&["<<", ">>"]),
                self.below(bits(int) as usize)
            ),
            9 => format!(
                "{}{a}",
                if is_signed(int) {
                    self.pick(&["-", "!"])
                } else {
                    "!"
                }
            ),
            10 => format!("{} as {int}", self.expression(Ty::Int(other), depth)),
            11 => format!("{} as {int}", self.expression(Ty::Bool, depth)),
            12 | 13 => {
                let methods = [
                    "min",
                    "max",
                    "saturating_add",
                    "saturating_sub",
                    "wrapping_sub",
                    "wrapping_mul",
                    "abs_diff",
                ];
                format!(
                    "{a}.{}({}) as {int}",
                    self.pick(&methods),
                    self.operand(int, depth)
                )
            }
            14 => {
                let methods = [
                    "count_ones",
                    "leading_zeros",
                    "trailing_zeros",
                    "swap_bytes",
                    "to_be",
                    "wrapping_neg",
                ];
                let method = if is_signed(int) && self.below(4) == 0 {
                    "wrapping_abs"
                } else {
                    self.pick(&methods)
                };
                format!("{a}.{method}() as {int}")
            }
            15 => {
                let method = self.pick(&[
                    "rotate_left",
                    "rotate_right",
                    "wrapping_shl",
                    "wrapping_shr",
                ]);
                format!("{a}.{method}({})", self.operand("u32", depth))
            }
            16 => match self.functions.last() {
                Some((_, Ty::Option(_))) => format!("{}?", self.expression(Ty::Option(int), depth)),
                _ => format!("{}.unwrap_or({a})", self.expression(Ty::Option(int), depth)),
            },
            17 => {
                let element = self.fixed_int();
                format!(
                    "{}[{}] as {int}",
                    self.expression(Ty::Array(element), depth),
                    self.index(depth)
                )
            }
            18 => format!(
                "{int}::from_{}_bytes({a}.to_{}_bytes())",
                self.pick(&["be", "le"]),
                self.pick(&["be", "le"])
            ),
            _ => {
                let fixed = self.fixed_int();
                format!(
                    "middle({a} as {fixed}, {}) as {int}",
                    self.operand(fixed, depth)
                )
            }
        }
    }

    fn condition(&mut self, depth: usize) -> String {
        let int = self.int();
        match self.below(if depth == 0 { 5 } else { 11 }) {
            0..=3 => {
                let a = self.expression(Ty::Int(int), depth);
                format!(
                    "{a} {} {}",
                    self.pick(&["==", "!=", "<", "<=", ">", ">="]),
                    self.operand(int, depth)
                )
            }
            4 => format!(
                "{} & {} == 0",
                self.expression(Ty::Int(int), depth),
                1 << self.below(7)
            ),
            5..=7 => {
                let a = self.expression(Ty::Bool, depth);
                format!(
                    "{a} {} {}",
                    self.pick(&["&&", "||", "&&", "||", "^", "&", "=="]),
                    self.expression(Ty::Bool, depth)
                )
            }
            8 => format!("!{}", self.expression(Ty::Bool, depth)),
            9 => format!(
                "{}.{}()",
                self.expression(Ty::Option(int), depth),
                self.pick(&["is_some", "is_none"])
            ),
            _ => {
                let element = self.fixed_int();
                let ty = self.pick(&[Ty::Option(int), Ty::Pair(int, "u8"), Ty::Array(element)]);
                format!(
                    "{} {} {}",
                    self.expression(ty, depth),
                    self.pick(&["==", "!="]),
                    self.expression(ty, depth)
                )
            }
        }
    }

    fn option(&mut self, int: Int, depth: usize) -> String {
        let a = self.expression(Ty::Int(int), depth);
        match self.below(8) {
            0 => format!("None::<{int}>"),
            1 | 2 => format!("Some({a})"),
            3 if int == "u32" => {
                let other = self.int();
                format!("{}.checked_ilog2()", self.expression(Ty::Int(other), depth))
            }
            4 if !int.ends_with("size") => {
                let array = self.expression(Ty::Array(int), depth);
                format!(
                    "{array}.get({} % 7).copied()",
                    self.expression(Ty::Int("usize"), depth)
                )
            }
            _ => format!(
                "{a}.{}({})",
                self.pick(&["checked_add", "checked_sub"]),
                self.operand(int, depth)
            ),
        }
    }

    /// A `match` whose arms `arm` writes.
    pub(crate) fn matching(&mut self, depth: usize, arm: impl Fn(&mut Self) -> String) -> String {
        let int = self.int();
        let [low, high] = {
            let mut limits = [self.number(int), self.number(int)];
            limits.sort_unstable();
            limits
        };
        let (number, single) = (self.expression(Ty::Int(int), depth), self.number(int));
        // `@@` stands for a variable.
        let (value, patterns) = match self.below(3) {
            0 => (
                number,
                [
                    format!("{single} | 3"),
                    format!("@@ @ {low}..={high}"),
                    "@@".to_owned(),
                ],
            ),
            1 => (
                self.expression(Ty::Option(int), depth),
                [
                    format!("Some({low}..)"),
                    "None".to_owned(),
                    "Some(@@)".to_owned(),
                ],
            ),
            _ => {
                let (option, flag) = (
                    self.expression(Ty::Option(int), depth),
                    self.expression(Ty::Bool, depth),
                );
                let patterns = [
                    "(Some(@@), _, true) | (_, @@, false)",
                    "(None, ..=5, _)",
                    "(_, @@, _)",
                ];
                (
                    format!("({option}, {number}, {flag})"),
                    patterns.map(str::to_owned),
                )
            }
        };
        let arms = patterns.iter().enumerate().map(|(place, pattern)| {
            self.scoped(|it| {
                let name = if pattern.contains("@@") {
                    it.declare(Ty::Int(int), false)
                } else {
                    String::new()
                };
                let mut guard = String::new();
                if place < 2 && pattern != "None" && it.below(2) == 0 {
                    // A guard can't change what is matched.
                    guard = format!(" if {} & 1 == 0", it.integer(int, 0));
                }
                format!(
                    "{}{guard} => {{ {} }}",
                    pattern.replace("@@", &name),
                    arm(it)
                )
            })
        });
        format!("match {value} {{ {} }}", arms.collect::<Vec<_>>().join(" "))
    }
}
