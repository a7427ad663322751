//! Every kind of hook takes programs in ordinary Rust.

use bpf_asm::harness::Harness;
use bpf_asm::interpreter::SkbInput;
use bpf_asm::lang::*;
use electrode_testkit::{require_root, skip};

use crate::hooks::load::{load, probed};

macro_rules! programs {
    ($($type:ident $hook:expr, |$ctx:ident| $body:expr;)*) => {
        [$({
            #[program($hook, otherwise = 0)]
            fn it($ctx: &mut Ctx<$type>) -> u32 {
                $body
            }
            it().unwrap()
        }),*]
    };
}

#[test]
fn the_total_length_includes_the_fragments() {
    let [tc, xdp] = programs! {
        Tc Tc, |ctx| (1000 * ctx.total_len() + ctx.packet_len()) as u32;
        Xdp Xdp, |ctx| ctx.total_len() as u32;
    };
    let mut input = SkbInput::new([0; 1500]);
    input.linear = Some(66);
    let outcome = Harness::new([tc]).unwrap().run("it", input).unwrap();
    assert_eq!(outcome.verdict, 1_500_066);
    assert_eq!(super::verdicts(xdp, [&[]]), [16]);
}

#[test]
fn the_kernel_loads_a_program_for_each_kind_of_hook() {
    let programs = programs! {
        Xdp Xdp, |ctx| u32::from(ctx.adjust_tail(-1)) + ctx.rx_queue_index();
        Tc Tc, |ctx| { ctx.pull_data(20); ctx.set_mark(*ctx.packet(4)?); u32::from(ctx.protocol() == 0x0800) };
        SocketFilter SocketFilter, |ctx| { let mut word = 0; ctx.load_bytes(4, &mut word); word };
        CgroupSkb CgroupSkb::Egress, |ctx| u32::from(ctx.remote_ip4().get() >> 24 == 127);
        CgroupSock CgroupSock::Create, |ctx| u32::from(ctx.socket_type() == 1);
        CgroupSockAddr CgroupSockAddr::Connect4, |ctx| { ctx.set_user_port(Be16::new(ctx.user_port().get() + 1)); 1 };
        CgroupSockopt CgroupSockopt::Set, |ctx| u32::from(ctx.level() > 0);
        CgroupSysctl CgroupSysctl, |ctx| u32::from(ctx.is_write() == 0);
        CgroupDevice CgroupDevice, |ctx| u32::from(matches!((ctx.major(), ctx.minor()), (1, 3 | 5)));
        SkSkb SkSkb::Parser, |ctx| ctx.packet::<Be32>(0)?.get();
        SkMsg SkMsg, |ctx| u32::from(ctx.size() > 4);
        SockOps SockOps, |ctx| u32::from(ctx.op() != 99);
        SkLookup SkLookup, |ctx| u32::from(ctx.local_port() != 23);
        SkReuseport SkReuseport, |ctx| ctx.hash() & 1;
        FlowDissector FlowDissector, |ctx| u32::from(ctx.packet_len() > 9);
        Tc Tc, |ctx| u32::from(ctx.total_len() > 9);
        SocketFilter SocketFilter, |ctx| u32::from(ctx.total_len() > 9);
        CgroupSkb CgroupSkb::Egress, |ctx| u32::from(ctx.total_len() > 9);
        SkSkb SkSkb::Parser, |ctx| u32::from(ctx.total_len() > 9);
        SkMsg SkMsg, |ctx| u32::from(ctx.total_len() > 9);
        SkReuseport SkReuseport, |ctx| u32::from(ctx.total_len() > 9);
        Kprobe Kprobe(""), |ctx| ctx.argument(0) as u32;
        Kretprobe Kretprobe(""), |ctx| ctx.returned() as u32;
        Ksyscall Ksyscall(""), |ctx| ctx.argument(1) as u32;
        Uprobe Uprobe(""), |ctx| { let mut word = 0; read_user(&mut word, ctx.argument(0)); word };
        Uretprobe Uretprobe(""), |ctx| ctx.stack_pointer() as u32;
        Tracepoint Tracepoint(""), |ctx| ctx.record::<[u32; 4]>()[3];
        RawTracepoint RawTracepoint(""), |ctx| ctx.argument(0) as u32;
        PerfEvent PerfEvent, |ctx| ctx.sample_period() as u32;
        TpBtf TpBtf("sys_enter"), |ctx| { let _ = ctx.argument(1); 0 };
        Fentry Fentry("vfs_read"), |ctx| { let _ = ctx.argument(2); 0 };
        Fexit Fexit("vfs_read"), |ctx| { let _ = ctx.returned(4); 0 };
        Lsm Lsm("file_open"), |ctx| { let _ = ctx.argument(0); 0 };
        Iter Iter("task"), |ctx| { ctx.output(&cpu()); 0 };
    };
    if !require_root() {
        return;
    }
    for program in &programs {
        let Err(why) = load(program) else { continue };
        let section = program.section();
        let has_hook = probed(&[program.kind], None).has_hook(program.kind);
        assert_eq!(has_hook, Some(false), "{section}: {why}");
        skip(&format!("this kernel takes no `{section}`"));
    }
}
