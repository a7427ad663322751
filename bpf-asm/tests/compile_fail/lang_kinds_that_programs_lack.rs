//! One line for each kind that is refused. `testing/bpf-oracle` reads the comments, and generates all other kinds.

use bpf_asm::lang::*;

#[function] fn a() { async {}; } // Expr::Async
#[function] fn b() { 1.await; } // Expr::Await
#[function] fn c() { || 1; } // Expr::Closure
#[function] fn d(x: u8) { &raw const x; } // Expr::RawAddr
#[function] fn e() { try {}; } // Expr::TryBlock
#[function] fn f() { unsafe {} } // Expr::Unsafe
#[function] fn g() { become g(); } // Expr::Verbatim
#[function] fn h() { yield; } // Expr::Yield
#[function] fn i() { let any!() = 1; } // Pat::Macro
#[function] fn j() { let (..) = (1, 2); } // Pat::Rest
#[function] fn k() { let [_] = [1]; } // Pat::Slice
#[function] fn l(x: Word) { let Word { bits } = x; } // Pat::Struct
#[function] fn m() { let box _ = 1; } // Pat::Verbatim
#[function] fn n() { const X: u8 = 1; } // Stmt::Item
#[function] fn o() { c"a"; } // Lit::CStr
#[function] fn p() { 'a'; } // Lit::Char
#[function] fn q() { 1.5; } // Lit::Float
#[function] fn r() { "a"; } // Lit::Str
#[function] fn s(mut x: u8) { [x] = [1]; } // assignment to an array
#[function] fn t() { let x; } // let without a value
#[function] fn u() { let ref x = 1; } // ref binding
#[function] fn v() { matches!(Some(1), Some(1 | 2) if true); } // inner alternatives before a guard
#[function] fn w() { #[cfg(any())] return; } // attribute
#[function] fn x(x: &u8) -> Option<&dyn Send> { Some(x) } // reference to dyn
#[function] fn y() { let _: *const u8 = &1; } // reference to pointer
#[function] fn z() { let _: fn() = main; } // function to pointer
#[function] fn closure() { let _: fn() = || (); } // closure to pointer
#[derive(Typed)] struct Word { bits: u32 } // overloaded dereference

impl std::ops::Deref for Word {
    type Target = u32;

    fn deref(&self) -> &u32 {
        &self.bits
    }
}

fn main() {}
