//! Sends the data of TCP connections back without waking a process: what arrives at a socket of the
//! map leaves by the same socket. A server puts the sockets that it accepts into the map, and attaches
//! the program to it.

#[bpf_asm::tool(SocketEcho)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    /// The sockets by the port of the other side.
    pub(crate) const SOCKETS: SockHash<u32> = SockHash::new("sockets", 1024);

    #[program(SkSkb::Verdict)]
    pub(crate) fn socket_echo(ctx: &Ctx<SkSkb>) -> u32 {
        SOCKETS.redirect_to(ctx, &ctx.remote_port().get(), 0)
    }
}
