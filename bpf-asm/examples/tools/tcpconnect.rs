//! Reports each TCP connection that a process begins.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(Tcpconnect)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct sock {
        __sk_common: sock_common,
    }

    #[derive(Kernel)]
    struct sock_common {
        skc_family: u16,
        skc_dport: Be16,
        skc_daddr: u32,
        skc_v6_daddr: in6_addr,
    }

    #[derive(Kernel)]
    struct in6_addr {}

    #[derive(Clone, Copy, Debug, Data)]
    #[repr(C)]
    pub(crate) struct Connect {
        pub(crate) process: u32,
        pub(crate) name: [u8; 16],
        /// An IPv6 address, or an IPv4-mapped one.
        pub(crate) address: [u32; 4],
        pub(crate) port: u16,
    }

    const AF_INET6: u16 = 10;
    const TCP_SYN_SENT: u32 = 2;
    pub(crate) const CONNECTS: Events<Connect> = Events::new("connects", 1 << 18);

    #[program(TpBtf("inet_sock_set_state"))]
    pub(crate) fn tcpconnect(ctx: &Ctx<TpBtf>) {
        if ctx.argument(2) as u32 != TCP_SYN_SENT {
            return;
        }
        let socket = &ctx.pointer::<sock>(0).__sk_common;
        let mut connect = Connect {
            process: current_process(),
            name: current_name(),
            address: [0, 0, 0xffff_u32.to_be(), socket.skc_daddr],
            port: socket.skc_dport.get(),
        };
        if socket.skc_family == AF_INET6 && kernel_has(&socket.skc_v6_daddr) {
            read_kernel(&mut connect.address, address(&socket.skc_v6_daddr));
        }
        CONNECTS.send(&connect);
    }
}
