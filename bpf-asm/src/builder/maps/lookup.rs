//! Map look-ups.

use crate::builder::body::Body;
use crate::builder::checks::{branch_if_null, non_null};
use crate::builder::content::{InMemory, Role};
use crate::builder::error::BuildErrorKind;
use crate::builder::ir::{Arg, Base, Operand};
use crate::builder::memory::Ptr;
use crate::builder::scalar::Cell;
use crate::builder::scopes::{Closure, Runs};
use crate::builder::value::{Val, Var};
use crate::helper;

/// `BPF_ANY`: add the entry or replace it.
pub const BPF_ANY: u64 = 0;
/// `BPF_NOEXIST`: only add.
pub const BPF_NOEXIST: u64 = 1;
/// `BPF_EXIST`: only replace.
pub const BPF_EXIST: u64 = 2;

/// Calls `bpf_map_lookup_elem`, and runs `missing` if there is no value.
#[track_caller]
pub(super) fn look_up<'f, V>(
    body: &'f Body,
    map: Arg,
    key: Arg,
    missing: impl FnOnce(),
) -> Ptr<'f, V> {
    let value = body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key]);
    non_null(body, value, missing);
    Ptr::new(body, Base::Reg(value), 0)
}

/// Calls `bpf_map_lookup_elem`, and runs `found` with the value if there is one.
#[track_caller]
pub(super) fn if_found<'f, V>(body: &'f Body, map: Arg, key: Arg, found: impl FnOnce(Ptr<'f, V>)) {
    let value = body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key]);
    let (there, join) = (body.block(), body.block());
    branch_if_null(body, value, join, there);
    body.begin(there);
    let closure = Closure::with_pointer(&found);
    body.in_closure(closure, || found(Ptr::new(body, Base::Reg(value), 0)));
    body.jump(join);
    body.begin(join);
}

/// Calls `bpf_map_lookup_elem`, and reads the value, or takes `default` if there is none.
#[track_caller]
pub(super) fn get_or<'f, V: Cell>(
    body: &'f Body,
    map: Arg,
    key: Arg,
    default: Operand,
) -> Val<'f, V::Value> {
    let result = Var::new(body, default);
    let value = body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key]);
    let (there, join) = (body.block(), body.block());
    branch_if_null(body, value, join, there);
    body.begin(there);
    result.set(Ptr::<V>::new(body, Base::Reg(value), 0).read());
    body.jump(join);
    body.begin(join);
    result.get()
}

/// Calls `bpf_map_lookup_elem`. If there is no value, adds one and looks again. `full` runs if
/// there is still none.
#[track_caller]
pub(super) fn look_up_or_insert<'f, V>(
    body: &'f Body,
    [map, key]: [Arg; 2],
    value: impl InMemory<'f, V>,
    full: impl FnOnce(),
) -> Ptr<'f, V> {
    let found = body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key]);
    let result = body.fresh_variable(true, u64::MAX);
    body.copy(result, Operand::Reg(found));
    let [missing, failed, added] = body.coldly(|| [body.block(), body.block(), body.block()]);
    let join = body.block();
    branch_if_null(body, found, missing, join);
    body.begin(missing);
    let value = value.address(body, Role::Value);
    update(body, map, key, value, Operand::Const(BPF_NOEXIST));
    let second = body.pointer_helper(helper::MAP_LOOKUP_ELEM, vec![map, key]);
    branch_if_null(body, second, failed, added);
    body.begin(failed);
    let closure = Closure::of(&full, Runs::Maybe);
    body.coldly(|| body.in_closure(closure, full));
    if body.falls_through() {
        body.fail(BuildErrorKind::FallsThrough);
        body.jump(added);
    }
    body.begin(added);
    body.copy(result, Operand::Reg(second));
    body.jump(join);
    body.begin(join);
    Ptr::new(body, Base::Reg(result), 0)
}

/// Calls a helper that the verifier replaces by the map's own function: 0 or a negative error. Before
/// Linux 6.4 those functions return an `int` (`struct bpf_map_ops`), so only 32 bits of r0 count.
#[track_caller]
pub(in crate::builder) fn operate(body: &Body, helper: u32, arguments: Vec<Arg>) -> Val<'_, i64> {
    let result = Val::<i64>::new(body, Operand::Reg(body.helper(helper, arguments)));
    result.cast::<i32>().widen()
}

/// `bpf_map_update_elem`: 0 or a negative error.
#[track_caller]
pub(in crate::builder) fn update<'f>(
    body: &'f Body,
    map: Arg,
    key: Arg,
    value: Arg,
    flags: Operand,
) -> Val<'f, i64> {
    let arguments = vec![map, key, value, Arg::Value(flags)];
    operate(body, helper::MAP_UPDATE_ELEM, arguments)
}

/// `bpf_map_delete_elem`: 0 or a negative error.
#[track_caller]
pub(in crate::builder) fn delete<'f>(body: &'f Body, map: Arg, key: Arg) -> Val<'f, i64> {
    operate(body, helper::MAP_DELETE_ELEM, vec![map, key])
}
