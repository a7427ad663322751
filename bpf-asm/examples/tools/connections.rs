//! Reports each TCP or UDP connection that a process of a control group makes, with the process.
//! `bpf-asm load` attaches it with `--cgroup /sys/fs/cgroup`.

#[bpf_asm::tool(Connections)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Connection {
        pub(crate) process: u32,
        pub(crate) address: Be32,
        pub(crate) port: Be16,
        pub(crate) unused: [u8; 6],
        pub(crate) name: [u8; 16],
    }

    pub(crate) const CONNECTIONS: Events<Connection> = Events::new("connections", 1 << 16);
    const ALLOW: u32 = 1;

    #[program(CgroupSockAddr::Connect4)]
    pub(crate) fn connect(ctx: &Ctx<CgroupSockAddr>) -> u32 {
        CONNECTIONS.send(&Connection {
            process: current_process(),
            name: current_name(),
            address: ctx.user_ip4(),
            port: ctx.user_port(),
            unused: [0; 6],
        });
        ALLOW
    }
}
