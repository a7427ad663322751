//! Counts the packets that the kernel drops, by reason, socket and call stack. It needs Linux 5.17.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(Drops)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct sk_buff {
        sk: &'static sock,
    }

    #[derive(Kernel)]
    struct sock {
        __sk_common: sock_common,
        sk_socket: &'static socket,
    }

    #[derive(Kernel)]
    struct sock_common {
        skc_num: u16,
    }

    #[derive(Kernel)]
    struct socket {
        #[kernel(enum = "")]
        state: u32,
    }

    #[derive(Clone, Copy, Debug, Data)]
    #[repr(C)]
    pub(crate) struct Cause {
        pub(crate) reason: u32,
        pub(crate) stack: u32,
        /// 0 for a packet without a socket.
        pub(crate) port: u16,
        pub(crate) is_connected: bool,
    }

    const SS_CONNECTED: u32 = 3;

    pub(crate) const CAUSES: Hash<Cause, u64> = Hash::new("causes", 4096);
    pub(crate) const STACKS: StackTraces = StackTraces::new("drop_stacks", 1024);

    #[program(TpBtf("kfree_skb"))]
    pub(crate) fn drops(ctx: &Ctx<TpBtf>) {
        let socket = ctx.pointer::<sk_buff>(0).sk;
        let cause = Cause {
            reason: ctx.argument(2) as u32,
            stack: STACKS.capture(ctx, 0).unwrap_or(u32::MAX),
            port: socket.__sk_common.skc_num,
            is_connected: socket.sk_socket.state == SS_CONNECTED,
        };
        atomic_add(CAUSES.get_or_zeroed(&cause)?, 1);
    }
}
