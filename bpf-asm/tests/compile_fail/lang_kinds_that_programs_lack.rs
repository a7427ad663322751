//! One line for each kind that is refused. `testing/bpf-oracle` reads the comments, and generates all other kinds.

use bpf_asm::lang::*;

#[function] fn a() { async {}; } // Expr::Async
#[function] fn b() { 1.await; } // Expr::Await
#[function] fn c() { || 1; } // kept closure
#[function] fn d(x: u8) { &raw const x; } // Expr::RawAddr
#[function] fn e() { try {}; } // Expr::TryBlock
#[function] fn f() { unsafe {} } // Expr::Unsafe
#[function] fn g() { become g(); } // Expr::Verbatim
#[function] fn h() { yield; } // Expr::Yield
#[function] fn i() { let any!() = 1; } // Pat::Macro
#[function] fn m() { let box _ = 1; } // Pat::Verbatim
#[function] fn n() { fn inner() {} } // local function
#[function] fn o() { c"a"; } // Lit::CStr
#[function] fn p() { 'a'; } // Lit::Char
#[function] fn q() { 1.5; } // Lit::Float
#[function] fn r() { "a"; } // string as a value
#[function] fn s(mut x: u8) { [x] = [1]; } // assignment to an array
#[function] fn t() { let (x, y); } // pattern without a value
#[function] fn u() { let ref x = 1; } // ref binding
#[function] fn v() { matches!(Some(1), Some(1 | 2) if true); } // inner alternatives before a guard
#[function] fn w() { #[cfg(any())] return; } // attribute
#[function] fn x(x: &u8) -> Option<&dyn Send> { Some(x) } // reference to dyn
#[function] fn y() { let _: *const u8 = &1; } // reference to pointer
#[function] fn z() { let _: fn() = main; } // function to pointer
#[function] fn closure() { let _: fn() = || (); } // closure to pointer
#[function] fn moved() { Some(1).map(move |x| x); } // move closure
#[function] fn early() { Some(1).map(|x| return x); } // return in a closure
#[function] fn range() { let _ = 0..1; } // kept range
#[function] fn expanded() { own!(); } // own macro
#[function] const fn constant() {} // const fn
#[function] fn cycle() { for _ in (0..1).cycle() {} } // other adapter
#[function] fn wider(x: Result<u8, u8>) -> Result<u8, u16> { Ok(x?) } // converted error
#[function] fn same(x: Word) -> bool { x == x } // own comparison
#[function] fn of_array(x: [u8; 4]) -> usize { x.len() } // hidden method
#[function] fn of_reference(x: (&u8,)) -> u32 { x.0.count_ones() } // hidden method
#[function] fn of_option() -> bool { Some(1u8).is_some() } // hidden method
#[derive(PartialEq, Typed)] struct Word { bits: u32 } // overloaded dereference

impl std::ops::Deref for Word {
    type Target = u32;

    fn deref(&self) -> &u32 {
        &self.bits
    }
}

trait Hiding: Sized {
    fn len(&self) -> usize { 0 }
    fn count_ones(self) -> u32 { 0 }
    fn is_some(self) -> bool { false }
}
impl Hiding for [u8; 4] {}
impl Hiding for &u8 {}
impl Hiding for Option<u8> {}

fn main() {}
