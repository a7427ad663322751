//! The arguments of static probes in programs and libraries.

use super::super::arithmetic::covering_bits;
use super::super::error::BuildErrorKind;
use super::super::function::Function;
use super::super::hooks::{Kind, SleepableUprobe, Uprobe};
use super::super::ir::{Arg, Operand};
use super::super::scalar::Field;
use super::super::value::Val;
use crate::helper;
use crate::usdt::{Argument, Place, Probe};

macro_rules! uprobes {
    ($($kind:ident)*) => {$(
        impl<'f> Function<'f, $kind> {
            /// An argument of a [USDT probe](crate::usdt), counted from 0. A signed one is
            /// sign-extended. The program has to be attached to the probe's sites, each with its
            /// cookie; without that the result is 0.
            #[track_caller]
            pub fn usdt_argument(self, probe: &Probe, number: usize) -> Val<'f, u64> {
                argument(self, probe, number)
            }
        }
    )*};
}
uprobes! { Uprobe SleepableUprobe }

#[track_caller]
fn argument<'f, K: Kind>(f: Function<'f, K>, probe: &Probe, number: usize) -> Val<'f, u64> {
    let mut forms: Vec<(Option<u64>, Argument)> = Vec::new();
    for site in probe.sites() {
        let text = site.arguments.get(number);
        let Some(argument) = text.and_then(|text| Argument::parse(text)) else {
            f.body.fail(match text {
                None => BuildErrorKind::OutOfRange {
                    index: number as u64,
                    len: site.arguments.len() as u64,
                },
                Some(text) => BuildErrorKind::UsdtArgument {
                    probe: probe.name().to_owned(),
                    operand: text.clone(),
                },
            });
            return f.value(0);
        };
        if !forms.contains(&(site.cookie, argument)) {
            forms.push((site.cookie, argument));
        }
    }
    if let [(None, argument)] = forms[..] {
        return read(f, argument);
    }
    let body = f.body;
    let cookie = body.helper(helper::GET_ATTACH_COOKIE, vec![Arg::Value(f.context())]);
    let cookie = Val::<u64>::new(body, Operand::Reg(cookie));
    let (result, done) = (f.var(0u64), body.block());
    for (own, argument) in forms {
        let (this, other) = (body.block(), body.block());
        cookie.eq(own.unwrap_or_default()).branch(this, other);
        body.begin(this);
        result.set(read(f, argument));
        body.jump(done);
        body.begin(other);
    }
    body.jump(done);
    body.begin(done);
    result.get()
}

#[track_caller]
fn read<K: Kind>(f: Function<'_, K>, argument: Argument) -> Val<'_, u64> {
    let word = match argument.place {
        Place::Constant(value) => f.value(value.cast_unsigned()),
        Place::Register(register) => f.context_field::<u64>(register),
        Place::Memory {
            base,
            offset,
            index,
        } => {
            let mut address = f.context_field::<u64>(base) + offset.cast_unsigned();
            if let Some((index, scale)) = index {
                address = address + f.context_field::<u64>(index) * scale;
            }
            // A wider read could reach into a page that isn't there.
            match argument.bytes {
                1 => f.user::<u8>(address).load(Field::whole()).widen(),
                2 => f.user::<u16>(address).load(Field::whole()).widen(),
                4 => f.user::<u32>(address).load(Field::whole()).widen(),
                _ => f.user::<u64>(address).load(Field::whole()),
            }
        }
    };
    let bits = 8 * u32::from(argument.bytes);
    if argument.signed {
        let unused = i64::from(64 - bits);
        (word.cast::<i64>() << unused >> unused).cast()
    } else {
        word & covering_bits(bits)
    }
}
