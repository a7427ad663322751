//! Libraries of Lua functions, in files and in the payload of FUNCTION DUMP: for each an opcode and its code.

use std::io;

use super::input::Input;
use super::payload::{Payload, seal};
use super::write::Output;
use super::{VERSION, opcode};
use crate::level;

/// The key in the internal database of a hash with the code of each library, by its name.
pub const KEY: &[u8] = b"libraries";

impl<W: io::Write> Output<W> {
    pub(super) fn library(&mut self, code: &[u8]) -> io::Result<()> {
        self.bytes(&[opcode::FUNCTION])?;
        self.string(code)
    }
}

/// The payload of these libraries.
pub fn encode<'a>(codes: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut output = Output {
        out: Vec::new(),
        version: VERSION,
    };
    for code in codes {
        output.library(code).expect("a vector takes everything");
    }
    seal(output.out, VERSION)
}

/// The libraries of a payload; `None` if it isn't one, or has far more than a store takes.
#[must_use]
pub fn decode(payload: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut body = Payload::verify(payload, level::LATEST)?.body;
    let length = body.len() as u64;
    let (mut input, mut codes) = (Input::of_payload(&mut body), Vec::new());
    let mut bytes = 0;
    while input.offset < length {
        (input.byte().ok()? == opcode::FUNCTION).then_some(())?;
        let code = input.string().ok()?;
        bytes += code.len();
        (codes.len() < 100_000 && bytes <= 128 << 20).then_some(())?;
        codes.push(code);
    }
    Some(codes)
}
