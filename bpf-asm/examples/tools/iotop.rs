//! How much each process reads from disks and writes to them. The kernel writes most data later, by
//! threads of its own; a process that waits for the disk writes itself. Needs Linux 5.11: before, the
//! tracepoint had another first argument.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(Iotop)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct bio {
        bi_opf: u32,
        bi_iter: bvec_iter,
    }

    #[derive(Kernel)]
    struct bvec_iter {
        bi_size: u32,
    }

    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Traffic {
        pub(crate) name: [u8; 16],
        /// Read, and written.
        pub(crate) bytes: [u64; 2],
    }

    /// By process.
    pub(crate) const TRAFFIC: Hash<u32, Traffic> = Hash::lru("traffic", 16384);

    #[program(TpBtf("block_bio_queue"))]
    pub(crate) fn iotop(ctx: &Ctx<TpBtf>) {
        let new = Traffic {
            name: current_name(),
            bytes: [0; 2],
        };
        let traffic = TRAFFIC.get_or_insert(&current_process(), &new)?;
        let work = ctx.pointer::<bio>(0);
        // Operations that bring data to the disk have odd numbers.
        let direction = work.bi_opf as usize & 1;
        atomic_add(&mut traffic.bytes[direction], work.bi_iter.bi_size.into());
    }
}
