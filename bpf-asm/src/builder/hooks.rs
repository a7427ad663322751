//! The kinds of programs as Rust types. The type decides the context, and with it the methods of a
//! function.

use super::body::Body;
use super::error::BuildErrorKind;
use super::scalar::Sealed;
use crate::hook::{Attach, registers};
use crate::insn::Size;
use crate::program::ProgramKind;

/// The kind of a program. Its value names the hook and the thing that a loader attaches the program
/// to; its type decides the context.
pub trait Kind: Copy + Sealed + 'static {
    /// The hook.
    fn kind(self) -> ProgramKind;

    /// The part of the section's name after the hook, for the loader that attaches the program.
    /// Empty if the caller of the loader names the target.
    fn attach(self) -> &'static str {
        ""
    }

    /// What the section's name has before [`Kind::attach`], unless that is empty.
    #[doc(hidden)]
    const ATTACH_PREFIX: &'static str = "";
}

/// A kind of program that gets a packet.
#[diagnostic::on_unimplemented(
    message = "`{Self}` programs have no packet to look into",
    note = "socket filters read theirs by `load_bytes`"
)]
pub trait Packets: Kind {
    /// Offset of `data` in the context; `data_end` follows it.
    #[doc(hidden)]
    const DATA: i32;
    /// The width of `data` and `data_end`.
    #[doc(hidden)]
    const WIDTH: Size = Size::W;
}

macro_rules! plain {
    ($($(#[$doc:meta])* $name:ident $(at $data:literal $width:ident)?;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name;

        impl Sealed for $name {}
        impl Kind for $name {
            fn kind(self) -> ProgramKind {
                ProgramKind::$name
            }
        }
        $(impl Packets for $name {
            const DATA: i32 = $data;
            const WIDTH: Size = Size::$width;
        })?
    )*};
}

plain! {
    /// XDP programs: the context is `struct xdp_md`.
    Xdp at 0 W;
    /// A packet that a socket receives: the context is `struct __sk_buff`. The return value is the
    /// number of bytes to keep, 0 for none.
    SocketFilter;
    /// A sample of a counter: the context is `struct bpf_perf_event_data`.
    PerfEvent;
    /// Settings of the kernel: the context is `struct bpf_sysctl`. 1 allows, 0 refuses.
    CgroupSysctl;
    /// Device files: the context is `struct bpf_cgroup_dev_ctx`. 1 allows, 0 refuses.
    CgroupDevice;
    /// Messages that a socket sends: the context is `struct sk_msg_md`. The return value is
    /// [`SK_PASS`](super::SK_PASS) or [`SK_DROP`](super::SK_DROP).
    SkMsg at 0 DW;
    /// TCP sockets of a control group: the context is `struct bpf_sock_ops`. The return value is 1.
    SockOps;
    /// Chooses the socket for a packet: the context is `struct bpf_sk_lookup`.
    SkLookup;
    /// Chooses among the sockets that share a port: the context is `struct sk_reuseport_md`.
    SkReuseport at 0 DW;
    /// Finds the addresses and ports in a packet: the context is `struct __sk_buff`.
    FlowDissector at 76 W;
    /// A packet at a hook of netfilter: the context is `struct bpf_nf_ctx`. The return value is
    /// [`NF_ACCEPT`](super::NF_ACCEPT) or [`NF_DROP`](super::NF_DROP).
    Netfilter;
}

/// TC programs, also for TCX and netkit devices: the context is `struct __sk_buff`.
#[derive(Clone, Copy, Debug)]
pub struct Tc;

impl Sealed for Tc {}
impl Kind for Tc {
    fn kind(self) -> ProgramKind {
        ProgramKind::Classifier
    }
}
impl Packets for Tc {
    const DATA: i32 = 76;
}

macro_rules! attached {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name(pub &'static str);

        impl Sealed for $name {}
        impl Kind for $name {
            fn kind(self) -> ProgramKind {
                ProgramKind::$name
            }

            fn attach(self) -> &'static str {
                self.0
            }
        }
    )*};
}

// If the name is empty, the caller of the loader chooses the target.
attached! {
    /// The entry of a kernel function, `Kprobe("do_unlinkat")`: the context is the processor's
    /// registers.
    Kprobe;
    /// The return of a kernel function.
    Kretprobe;
    /// The entry of a function in a file, `Uprobe("/usr/lib/libc.so.6:malloc")`.
    Uprobe;
    /// The return of a function in a file.
    Uretprobe;
    /// A [`Uprobe`] that may sleep. [`user`](super::Function::user) then also reads pages that aren't
    /// resident. Its maps are hash tables, arrays, maps of those, storages and ring buffers.
    ///
    /// ```
    /// use bpf_asm::builder::{RingBuf, SleepableUprobe, program};
    ///
    /// const PATHS: RingBuf = RingBuf::new("paths", 4096);
    ///
    /// let program = program(SleepableUprobe("/usr/lib/libc.so.6:open"), "opens", |f| {
    ///     let path = f.stack::<[u8; 128]>();
    ///     let len = f.user::<u8>(f.argument(0)).copy_text(path);
    ///     PATHS.output(f, path.prefix(len.cast::<u64>(), || f.ret(0)), 0);
    ///     f.ret(0);
    /// })?;
    /// assert_eq!(program.section(), "uprobe.s//usr/lib/libc.so.6:open");
    /// # Ok::<(), bpf_asm::builder::BuildError>(())
    /// ```
    SleepableUprobe;
    /// A [`Uretprobe`] that may sleep, as a [`SleepableUprobe`] does.
    SleepableUretprobe;
    /// A tracepoint, `Tracepoint("syscalls/sys_enter_openat")`: the context is the record of
    /// `/sys/kernel/tracing/events/syscalls/sys_enter_openat/format`.
    Tracepoint;
    /// A tracepoint, `RawTracepoint("sched_switch")`: the context is its arguments as words.
    RawTracepoint;
    /// A tracepoint, `TpBtf("sched_switch")`: the context is its arguments, and the program may
    /// follow the pointers among them.
    TpBtf;
    /// The entry of a kernel function, `Fentry("vfs_read")`: the context is its arguments.
    Fentry;
    /// The return of a kernel function: the context is its arguments and its result.
    Fexit;
    /// A hook of the security modules, `Lsm("file_open")`: the context is its arguments. 0 allows,
    /// a negative error number refuses.
    Lsm;
    /// An iterator over kernel objects, `Iter("task")`.
    Iter;
}

macro_rules! syscalls {
    ($($(#[$doc:meta])* $name:ident $kind:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name(pub &'static str);

        impl Sealed for $name {}
        impl Kind for $name {
            const ATTACH_PREFIX: &'static str = registers::SYSCALL_PREFIX;

            fn kind(self) -> ProgramKind {
                ProgramKind::$kind
            }

            fn attach(self) -> &'static str {
                self.0
            }
        }
    )*};
}

syscalls! {
    /// The entry of a system call, `Ksyscall("close")`. It is a kprobe on the kernel's function for
    /// the call, on the processor on which the program is built: `kprobe/__x64_sys_close`.
    ///
    /// ```
    /// use bpf_asm::builder::{Ksyscall, program};
    /// use bpf_asm::harness::Harness;
    /// use bpf_asm::interpreter::EventInput;
    ///
    /// let program = program(Ksyscall("close"), "closes", |f| f.ret(f.argument(0).cast::<u32>()))?;
    /// let harness = Harness::new([program])?;
    /// assert_eq!(harness.run("closes", EventInput::syscall(&[7]))?.verdict, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    Ksyscall Kprobe;
    /// The return of a system call.
    Kretsyscall Kretprobe;
}

macro_rules! several {
    ($($(#[$doc:meta])* $name:ident { $($(#[$point_doc:meta])* $point:ident $kind:ident,)* } $(at $data:literal)?;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$point_doc])* $point,)*
        }

        impl Sealed for $name {}
        impl Kind for $name {
            fn kind(self) -> ProgramKind {
                match self {
                    $($name::$point => ProgramKind::$kind,)*
                }
            }
        }
        $(impl Packets for $name {
            const DATA: i32 = $data;
        })?
    )*};
}

several! {
    /// Packets of a control group's processes: the context is `struct __sk_buff`. 1 lets them
    /// through, 0 drops them.
    CgroupSkb {
        /// Packets that they receive.
        Ingress CgroupSkbIngress,
        /// Packets that they send.
        Egress CgroupSkbEgress,
    } at 76;
    /// Sockets of a control group's processes: the context is `struct bpf_sock`. 1 allows, 0
    /// refuses.
    CgroupSock {
        /// A socket is created.
        Create CgroupSockCreate,
        /// A socket is closed.
        Release CgroupSockRelease,
        /// A socket was bound to an IPv4 address.
        PostBind4 CgroupPostBind4,
        /// A socket was bound to an IPv6 address.
        PostBind6 CgroupPostBind6,
    };
    /// Addresses that processes of a control group pass: the context is `struct bpf_sock_addr`,
    /// where the program can replace them. 1 allows, 0 refuses.
    CgroupSockAddr {
        /// `bind`, IPv4.
        Bind4 CgroupBind4,
        /// `bind`, IPv6.
        Bind6 CgroupBind6,
        /// `connect`, IPv4.
        Connect4 CgroupConnect4,
        /// `connect`, IPv6.
        Connect6 CgroupConnect6,
        /// `sendmsg` of UDP, IPv4.
        Sendmsg4 CgroupSendmsg4,
        /// `sendmsg` of UDP, IPv6.
        Sendmsg6 CgroupSendmsg6,
        /// `recvmsg` of UDP, IPv4.
        Recvmsg4 CgroupRecvmsg4,
        /// `recvmsg` of UDP, IPv6.
        Recvmsg6 CgroupRecvmsg6,
        /// `getpeername`, IPv4.
        Getpeername4 CgroupGetpeername4,
        /// `getpeername`, IPv6.
        Getpeername6 CgroupGetpeername6,
        /// `getsockname`, IPv4.
        Getsockname4 CgroupGetsockname4,
        /// `getsockname`, IPv6.
        Getsockname6 CgroupGetsockname6,
    };
    /// Options of a control group's sockets: the context is `struct bpf_sockopt`. 1 allows, 0
    /// refuses.
    CgroupSockopt {
        /// `getsockopt`.
        Get CgroupGetsockopt,
        /// `setsockopt`.
        Set CgroupSetsockopt,
    };
    /// Messages in the stream of a socket: the context is `struct __sk_buff`.
    SkSkb {
        /// Finds the length of the next message: 0 if more data is needed.
        Parser SkSkbParser,
        /// Decides about a message: [`SK_PASS`](super::SK_PASS) or [`SK_DROP`](super::SK_DROP).
        Verdict SkSkbVerdict,
    } at 76;
}

/// Refuses text that can't be a part of a section's name.
#[track_caller]
pub(super) fn check_attach(body: &Body, kind: ProgramKind, attach: &str) {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_.-+".contains(c);
    let rule = match kind.hook().attach {
        _ if attach.is_empty() => return,
        Attach::UserFunction => {
            let named = attach.rsplit_once(':').is_some_and(|(path, function)| {
                path.starts_with('/') && !function.is_empty() && !path.contains(char::is_control)
            });
            (!named).then_some(
                "say the file by its whole path, a colon and the function; or write `\"\"`, and let the loader find a library by `attach_to`",
            )
        }
        Attach::TracepointOfCategory => {
            let named = attach.split_once('/').is_some_and(|(category, name)| {
                let parts = [category, name];
                parts
                    .iter()
                    .all(|part| !part.is_empty() && part.chars().all(is_plain))
            });
            (!named).then_some("say the tracepoint with its category: `syscalls/sys_enter_openat`")
        }
        _ => (!attach.chars().all(is_plain)).then_some("say one name, as the kernel has it"),
    };
    if let Some(rule) = rule {
        let attach = attach.to_owned();
        body.fail(BuildErrorKind::Attach { attach, rule });
    }
}
