//! eBPF programs in ordinary Rust.

pub use bpf_asm_macros::{Data, Kernel, function, program};

pub use crate::builder::lang::callee::{Bpf, Code};
pub use crate::builder::lang::helpers::{
    Atomic, address, atomic_add, atomic_compare_exchange, atomic_exchange, atomic_fetch_add, cpu,
    current_cgroup, current_group, current_name, current_process, current_task, current_thread,
    current_user, kernel, kernel_has, ktime_boot_ns, ktime_ns, random_u32, read_kernel,
    read_kernel_text, read_user, read_user_text,
};
pub use crate::builder::lang::hooks::{Ctx, Verdict};
pub use crate::builder::lang::maps::Events;
pub use crate::builder::lang::types::{Be16, Be32, Be64, Data, Int, Kernel, Typed};
#[doc(no_inline)]
pub use crate::builder::{
    Array, CgroupDevice, CgroupSkb, CgroupSock, CgroupSockAddr, CgroupSockopt, CgroupSysctl,
    Constant, Fentry, Fexit, FlowDissector, Global, Hash, Iter, Kprobe, Kretprobe, Kretsyscall,
    Ksyscall, LpmTrie, Lsm, NF_ACCEPT, NF_DROP, Netfilter, PerfEvent, RawTracepoint, SK_DROP,
    SK_PASS, SkLookup, SkMsg, SkReuseport, SkSkb, SleepableUprobe, SleepableUretprobe, SockOps,
    SocketFilter, TC_ACT_OK, TC_ACT_REDIRECT, TC_ACT_SHOT, TC_ACT_UNSPEC, Tc, TpBtf, Tracepoint,
    Uprobe, Uretprobe, XDP_ABORTED, XDP_DROP, XDP_PASS, XDP_REDIRECT, XDP_TX, Xdp,
};

/// For the code that the attributes generate. It may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::builder::lang::bridge::{Lift, Lower};
    pub use crate::builder::lang::callee::{Callee, Item, Receiver, Written};
    pub use crate::builder::lang::hooks::build;
    pub use crate::builder::lang::shadow::*;
    pub use crate::builder::lang::tree::*;
    pub use crate::builder::lang::types::Stored;
    pub use crate::builder::lang::value::{Member, Ty, Value};
}
