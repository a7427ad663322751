//! Reports the plain text that processes pass to OpenSSL. Attach it to `SSL_write` of libssl.

#[bpf_asm::tool(Sslsniff)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Written {
        pub(crate) process: u32,
        pub(crate) len: u16,
        pub(crate) is_request: bool,
        pub(crate) text: [u8; 1024],
    }

    pub(crate) const WRITES: RingBuf = RingBuf::new("ssl_writes", 1 << 20);

    #[program(Uprobe(""))]
    pub(crate) fn ssl_write(ctx: &Ctx<Uprobe>) {
        let len = usize::try_from(ctx.argument(2) as i32)?.min(1024);
        let record = WRITES.record::<Written>()?;
        let text = &mut record.text[..len];
        assert!(read_user_slice(text, ctx.argument(1)));
        record.is_request = text.starts_with(b"GET ") || text.starts_with(b"POST ");
        (record.process, record.len) = (current_process(), len as u16);
        submit(record, 0);
    }
}
