//! Random statements. An attribute has a line of its own, so that the native text can drop it.

use crate::{Generator, Ty};

impl Generator {
    pub(crate) fn statements(&mut self, count: usize, depth: usize) -> String {
        (0..count).map(|_| self.statement(depth) + "\n").collect()
    }

    fn block(&mut self, depth: usize) -> String {
        let count = 1 + self.below(2);
        self.scoped(|it| format!("{{\n{}{}\n}}", it.statements(count, depth), it.update(1)))
    }

    /// A change of an integer.
    pub(crate) fn update(&mut self, depth: usize) -> String {
        let places = self.places(true);
        if places.is_empty() {
            return String::new();
        }
        let (place, int) = self.pick(&places);
        let op = self.pick(&["=", "+=", "+=", "-=", "*=", "^=", "|=", "&=", ">>=", "<<="]);
        let value = if op.len() == 3 {
            self.expression(Ty::Int(int), depth)
        } else {
            self.operand(int, depth)
        };
        format!("{place} {op} {value};")
    }

    /// A call of an earlier function, whose result becomes a variable.
    pub(crate) fn call(&mut self, number: usize) -> String {
        self.is_called[number] = true;
        let (parameters, result) = self.functions[number].clone();
        let arguments: Vec<String> = parameters
            .iter()
            .map(|ty| self.expression(*ty, 1))
            .collect();
        format!(
            "let mut {} = f{number}({});",
            self.declare(result, true),
            arguments.join(", ")
        )
    }

    /// Leaves a loop or the function.
    fn jump(&mut self) -> String {
        if self.loops.is_empty() || self.below(5) == 0 {
            let result = self.functions.last().map_or(Ty::Bool, |it| it.1);
            return format!("return {}", self.expression(result, 1));
        }
        let label = self.pick(&self.loops.clone());
        format!(
            "{} {}",
            self.pick(&["break", "continue"]),
            self.pick(&[label.as_str(), ""])
        )
    }

    fn statement(&mut self, depth: usize) -> String {
        let mutable = self.variables.iter().filter(|it| it.is_mutable);
        let mutable: Vec<(String, Ty)> = mutable.map(|it| (it.name.clone(), it.ty)).collect();
        let ((name, ty), int) = (self.pick(&mutable), self.int());
        match (self.below(if depth == 0 { 11 } else { 19 }), ty) {
            (0..=2, _) => {
                let (ty, is_mutable) = (self.ty(), self.below(3) > 0);
                let value = self.expression(ty, 2);
                format!(
                    "let {}{} = {value};",
                    if is_mutable { "mut " } else { "" },
                    self.declare(ty, is_mutable)
                )
            }
            (3, _) => format!("{name} = {};", self.expression(ty, 2)),
            (4..=6, Ty::Array(int)) => {
                format!("{name}[{}] ^= {};", self.index(1), self.operand(int, 1))
            }
            (4 | 5, Ty::Record) => format!("{name}.port.set({});", self.operand("u16", 1)),
            (6, Ty::Record) => format!("{name}.stir({});", self.operand("u32", 0)),
            (4..=6, Ty::Option(int)) => {
                let by = self.expression(Ty::Int(int), 1);
                format!("{{ let by = {by}; if let Some(it) = &mut {name} {{ *it += by; }} }}")
            }
            (4, Ty::Int(int)) if !int.ends_with("size") => {
                format!(
                    "{{ let by = {}; bump(&mut {name}, by); }}",
                    self.operand(int, 1)
                )
            }
            (4..=6, Ty::Pair(a, b)) => {
                format!("({name}.0, {name}.1) = ({name}.1 as {a}, {name}.0 as {b});")
            }
            (7 | 8, _) if self.calls > 0 && self.functions.len() > 1 => {
                self.calls -= 1;
                let number = self.below(self.functions.len() - 1);
                self.call(number)
            }
            (9, _) if self.below(2) == 0 => {
                let (option, jump) = (self.expression(Ty::Option(int), 1), self.jump());
                format!(
                    "let Some({}) = {option} else {{ {jump} }};",
                    self.declare(Ty::Int(int), false)
                )
            }
            (9, _) => {
                let (number, rarely) = (
                    self.expression(Ty::Int(int), 0),
                    self.expression(Ty::Bool, 1),
                );
                let risky = [
                    format!("assert!({number} & 3 != 1);"),
                    format!("let _ = {number} / {};", self.expression(Ty::Int(int), 0)),
                    format!("let _ = {int}::MIN % ({number} | 1);"),
                    format!("let _ = {number}.checked_add(100).unwrap();"),
                    format!("let _ = [0u8; 3][{number} as usize & 3];"),
                    format!("let _ = {number}.ilog2();"),
                ];
                format!("if {rarely} {{ {} }}", self.pick(&risky))
            }
            (10, _) => format!("if {} {{ {}; }}", self.expression(Ty::Bool, 1), self.jump()),
            (11, _) => format!(
                "if {} {}",
                self.expression(Ty::Bool, 2),
                self.block(depth - 1)
            ),
            (12, _) => {
                format!(
                    "if {} {} else {}",
                    self.expression(Ty::Bool, 2),
                    self.block(depth - 1),
                    self.block(depth - 1)
                )
            }
            (13, _) => self.matching(1, |it| it.block(0)),
            (14..=18, _) => self.scoped(|it| it.looping(depth - 1)),
            _ => self.update(2),
        }
    }

    fn looping(&mut self, depth: usize) -> String {
        self.names += 1;
        let (label, int, count) = (format!("'l{}", self.names), self.int(), self.below(4));
        let (mut before, mut first, mut after) = (String::new(), String::new(), String::new());
        let head = match self.below(7) {
            0 => {
                let start = self.pick(&[
                    format!("{int}::MIN"),
                    format!("{int}::MAX - 3"),
                    format!("1{int}"),
                ]);
                let dots = self.pick(&["..", "..="]);
                format!(
                    "for {} in {start}{dots}{start} + {count}",
                    self.declare(Ty::Int(int), false)
                )
            }
            1 => {
                let (end, dots) = (
                    self.expression(Ty::Int("u16"), 1),
                    self.pick(&["..", "..="]),
                );
                let end = self.pick(&[format!("{end}.min(3)"), format!("{end} % 3")]);
                format!(
                    "for {} in 0{dots}{end}",
                    self.declare(Ty::Int("u16"), false)
                )
            }
            2 => {
                let (start, end) = (
                    self.expression(Ty::Int(int), 0),
                    self.expression(Ty::Int(int), 0),
                );
                before = "#[bound(3)]\n".to_owned();
                format!(
                    "for {} in {start} % 2..{end} % 3",
                    self.declare(Ty::Int(int), false)
                )
            }
            3 => {
                let element = self.fixed_int();
                let array = self.expression(Ty::Array(element), 0);
                let name = self.declare(Ty::Int(element), false);
                self.pick(&[
                    format!("for {name} in {array}"),
                    format!("for &{name} in ({{ {array} }}).iter()"),
                ])
            }
            4 => format!(
                "for {} in build_time!([7{int}, 100])",
                self.declare(Ty::Int(int), false)
            ),
            5 => {
                let left = self.expression(Ty::Int("u8"), 0);
                before = format!("let mut left = {left} & 3;\n#[bound(3)]\n");
                first = "left -= 1;".to_owned();
                "while left > 0".to_owned()
            }
            _ => {
                before = "let mut left = 3;\n#[bound(3)]\n".to_owned();
                first = "left -= 1; if left == 0 { break; }".to_owned();
                after = self.update(0);
                "loop".to_owned()
            }
        };
        self.loops.push(label.clone());
        let body = self.block(depth);
        self.loops.pop();
        format!("{{\n{before}{label}: {head} {{ {first} {body} }}\n{after} }}")
    }
}
