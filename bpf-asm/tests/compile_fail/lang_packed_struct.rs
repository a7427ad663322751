#[derive(Clone, Copy, bpf_asm::lang::Data)]
#[repr(C, packed)]
struct Header {
    kind: u8,
    length: u32,
}

fn main() {}
