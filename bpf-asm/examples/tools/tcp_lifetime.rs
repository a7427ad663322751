//! Reports how long each TCP connection lasted, when it ends.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(TcpLifetime)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct sock {
        __sk_common: sock_common,
    }

    #[derive(Kernel)]
    struct sock_common {
        skc_num: u16,
        skc_dport: Be16,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Lifetime {
        pub(crate) nanoseconds: u64,
        pub(crate) local_port: u16,
        pub(crate) remote_port: Be16,
    }

    /// By socket: its ports, and when its connection was established. The kernel forgets the local port
    /// before the connection ends.
    const BEGUN: Hash<u64, Lifetime> = Hash::lru("begun", 65536);
    pub(crate) const LIFETIMES: Events<Lifetime> = Events::new("lifetimes", 1 << 16);

    const TCP_ESTABLISHED: u32 = 1;
    const TCP_CLOSE: u32 = 7;

    /// The arguments of this tracepoint are the socket, its old state and its new one.
    #[program(TpBtf("inet_sock_set_state"))]
    pub(crate) fn tcp_lifetime(ctx: &Ctx<TpBtf>) {
        let key = ctx.argument(0);
        match ctx.argument(2) as u32 {
            TCP_ESTABLISHED => {
                let socket = &ctx.pointer::<sock>(0).__sk_common;
                let begun = Lifetime {
                    nanoseconds: ktime_ns(),
                    local_port: socket.skc_num,
                    remote_port: socket.skc_dport,
                };
                BEGUN.insert(&key, &begun);
            }
            TCP_CLOSE => {
                let lifetime = BEGUN.get_mut(&key)?;
                lifetime.nanoseconds = ktime_ns() - lifetime.nanoseconds;
                LIFETIMES.send(lifetime);
                BEGUN.remove(&key);
            }
            _ => {}
        }
    }
}
