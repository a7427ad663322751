//! Parses the arguments of a probe: a size, and an operand in the syntax of the processor's assembler.

/// An integer argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Argument {
    /// 1, 2, 4 or 8.
    pub(crate) bytes: u8,
    pub(crate) signed: bool,
    pub(crate) place: Place,
}

/// Where an argument is. Registers are offsets in the program's context.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Constant(i64),
    Register(i32),
    /// At `base + offset`, plus a register times a scale.
    Memory {
        base: i32,
        offset: i64,
        index: Option<(i32, u64)>,
    },
}

/// Splits at spaces, except between the brackets of an address.
pub(super) fn split(all: &str) -> Vec<String> {
    let mut is_in_brackets = false;
    let parts = all.split(|c| {
        is_in_brackets = matches!(c, '[' | '(') || is_in_brackets && !matches!(c, ']' | ')');
        c == ' ' && !is_in_brackets
    });
    let parts = parts.filter(|part| !part.is_empty());
    parts.map(str::to_owned).collect()
}

impl Argument {
    /// `None` for a floating-point number, or for an address that names a symbol.
    pub(crate) fn parse(text: &str) -> Option<Argument> {
        let (size, operand) = text.split_once('@').unwrap_or(("8", text));
        let size: i8 = size.parse().ok()?;
        let bytes = size.unsigned_abs();
        let place = if cfg!(target_arch = "aarch64") {
            aarch64(operand)?
        } else {
            x86_64(operand)?
        };
        matches!(bytes, 1 | 2 | 4 | 8).then_some(Argument {
            bytes,
            signed: size < 0,
            place,
        })
    }
}

fn integer(text: &str) -> Option<i64> {
    let text = text.trim();
    let (sign, digits) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let magnitude = match digits.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => digits.parse(),
    };
    Some(magnitude.ok()?.cast_signed().wrapping_mul(sign))
}

/// `$5`, `%edi`, `-8(%rbp)`, `16(%rax,%rdx,8)`.
fn x86_64(operand: &str) -> Option<Place> {
    if let Some(constant) = operand.strip_prefix('$') {
        return integer(constant).map(Place::Constant);
    }
    let Some((offset, address)) = operand.split_once('(') else {
        return x86_64_register(operand).map(Place::Register);
    };
    let parts: Vec<&str> = address.strip_suffix(')')?.split(',').collect();
    let index = match parts[1..] {
        [] => None,
        [index] => Some((x86_64_register(index)?, 1)),
        [index, scale] => Some((x86_64_register(index)?, scale.trim().parse().ok()?)),
        _ => return None,
    };
    Some(Place::Memory {
        base: x86_64_register(parts[0])?,
        offset: if offset.is_empty() {
            0
        } else {
            integer(offset)?
        },
        index,
    })
}

fn x86_64_register(name: &str) -> Option<i32> {
    /// The names of the registers in the order of `struct pt_regs`; the stack pointer comes later.
    const ORDER: [&str; 15] = [
        "r15", "r14", "r13", "r12", "bp", "bx", "r11", "r10", "r9", "r8", "ax", "cx", "dx", "si",
        "di",
    ];
    const STACK_POINTER: i32 = 152;
    let name = name.trim().strip_prefix('%')?;
    let is = |register: &str| match register.strip_prefix('r') {
        Some(_) => matches!(name.strip_prefix(register), Some("" | "d" | "w" | "b")),
        None => {
            matches!(name.strip_suffix(register), Some("" | "e" | "r"))
                || name.strip_suffix('l') == Some(register.trim_end_matches('x'))
        }
    };
    let place = (0..).zip(ORDER).find(|(_, register)| is(register));
    let offset = place.map(|(place, _)| 8 * place);
    offset.or(is("sp").then_some(STACK_POINTER))
}

/// `5`, `x0`, `[sp, 16]`, `[x0, x1]`.
fn aarch64(operand: &str) -> Option<Place> {
    let constant = |text: &str| integer(text.trim().trim_start_matches('#'));
    let Some(address) = operand.strip_prefix('[') else {
        return match operand {
            "xzr" | "wzr" => Some(Place::Constant(0)),
            _ => (aarch64_register(operand).map(Place::Register))
                .or_else(|| constant(operand).map(Place::Constant)),
        };
    };
    let address = address.strip_suffix(']')?;
    let (base, rest) = address.split_once(',').unwrap_or((address, "0"));
    let index = aarch64_register(rest).map(|index| (index, 1));
    Some(Place::Memory {
        base: aarch64_register(base)?,
        offset: if index.is_some() { 0 } else { constant(rest)? },
        index,
    })
}

fn aarch64_register(name: &str) -> Option<i32> {
    let number = match name.trim() {
        "sp" => 31,
        name => name
            .strip_prefix(['x', 'w'])?
            .parse()
            .ok()
            .filter(|number| *number < 31u8)?,
    };
    Some(8 * i32::from(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn memory(base: i32, offset: i64, index: Option<(i32, u64)>) -> Option<Place> {
        Some(Place::Memory {
            base,
            offset,
            index,
        })
    }

    #[test]
    fn operands_of_x86_64_are_found_in_its_registers() {
        for (names, offset) in [
            ("%rax %eax %ax %al", 80),
            ("%rdx %edx %dx %dl", 96),
            ("%rdi %edi %di %dil", 112),
            ("%rbp %bpl", 32),
            ("%r8 %r8d %r8w %r8b", 72),
            ("%r15", 0),
            ("%rsp %esp", 152),
        ] {
            for name in split(names) {
                assert_eq!(x86_64(&name), Some(Place::Register(offset)), "{name}");
            }
        }
        assert_eq!(x86_64("$-0x10"), Some(Place::Constant(-16)));
        assert_eq!(x86_64("(%rax)"), memory(80, 0, None));
        assert_eq!(x86_64("-8(%rbp,%rcx,4)"), memory(32, -8, Some((88, 4))));
        for other in [
            "%ah",
            "%xmm0",
            "count(%rip)",
            "8(%rip)",
            "(,%rax,8)",
            "%r1",
            "",
        ] {
            assert_eq!(x86_64(other), None, "{other}");
        }
    }

    #[test]
    fn operands_of_aarch64_are_found_in_its_registers() {
        let all = split("x1 [sp, 16] [x2] [x0, x3] -5 x31 [x0, x1, lsl 3]");
        let all: Vec<_> = all.iter().map(|operand| aarch64(operand)).collect();
        let expected = [
            Some(Place::Register(8)),
            memory(248, 16, None),
            memory(16, 0, None),
            memory(0, 0, Some((24, 1))),
            Some(Place::Constant(-5)),
            None,
            None,
        ];
        assert_eq!(all, expected);
    }
}
