//! The library `bit`: operations on 32-bit integers.

use mlua::{Lua, Table, Variadic};

/// 2^52 + 2^51. Adding it rounds a number and leaves its low 32 bits in those of the sum.
const BIAS: f64 = 6_755_399_441_055_744.0;

type Unary = fn(u32) -> u32;
type Binary = fn(u32, u32) -> u32;

fn bits(number: f64) -> u32 {
    (number + BIAS).to_bits() as u32
}

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let bit = lua.create_table()?;
    let unary: [(&str, Unary); 3] = [
        ("tobit", |x| x),
        ("bnot", |x| !x),
        ("bswap", u32::swap_bytes),
    ];
    for (name, apply) in unary {
        bit.set(
            name,
            lua.create_function(move |_, x: f64| Ok(apply(bits(x)).cast_signed()))?,
        )?;
    }
    let shifts: [(&str, Binary); 5] = [
        ("lshift", u32::wrapping_shl),
        ("rshift", u32::wrapping_shr),
        ("arshift", |x, by| {
            x.cast_signed().wrapping_shr(by).cast_unsigned()
        }),
        ("rol", u32::rotate_left),
        ("ror", u32::rotate_right),
    ];
    for (name, apply) in shifts {
        let shift = move |_: &Lua, (x, by): (f64, f64)| Ok(apply(bits(x), bits(by)).cast_signed());
        bit.set(name, lua.create_function(shift)?)?;
    }
    let folds: [(&str, Binary); 3] = [
        ("band", |a, b| a & b),
        ("bor", |a, b| a | b),
        ("bxor", |a, b| a ^ b),
    ];
    for (name, apply) in folds {
        let fold = move |_: &Lua, (first, rest): (f64, Variadic<f64>)| {
            Ok(rest
                .into_iter()
                .map(bits)
                .fold(bits(first), apply)
                .cast_signed())
        };
        bit.set(name, lua.create_function(fold)?)?;
    }
    let hex = |_: &Lua, (x, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, |digits| bits(digits).cast_signed());
        let all = if digits < 0 {
            format!("{:08X}", bits(x))
        } else {
            format!("{:08x}", bits(x))
        };
        Ok(all[8 - digits.unsigned_abs().min(8) as usize..].to_owned())
    };
    bit.set("tohex", lua.create_function(hex)?)?;
    Ok(bit)
}
