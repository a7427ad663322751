//! How long disks take for reads and writes: histograms by powers of two. In `bpftool map dump name
//! requests`, `{"operation":1,"bits":20}` are writes of half a millisecond to a whole one.

#![allow(non_camel_case_types)]

#[bpf_asm::tool(BlockLatency)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    struct request {
        cmd_flags: u32,
    }

    /// Requests that took about as long.
    #[derive(Clone, Copy, Data)]
    #[repr(C)]
    pub(crate) struct Bucket {
        /// `enum req_op` of the kernel: 0 reads, 1 writes, 2 flushes.
        pub(crate) operation: u32,
        /// The number of bits of their nanoseconds.
        pub(crate) bits: u32,
    }

    const REQ_OP_MASK: u32 = 0xff;

    /// By request: when the disk got it, in nanoseconds.
    const BEGUN: Hash<u64, u64> = Hash::lru("begun", 16384);
    pub(crate) const REQUESTS: Hash<Bucket, u64> = Hash::new("requests", 2048);

    #[program(TpBtf("block_rq_issue"))]
    pub(crate) fn request_begins(ctx: &Ctx<TpBtf>) {
        BEGUN.insert(&ctx.argument(0), &ktime_ns());
    }

    #[program(TpBtf("block_rq_complete"))]
    pub(crate) fn request_ends(ctx: &Ctx<TpBtf>) {
        let key = ctx.argument(0);
        let begun = *BEGUN.get(&key)?;
        let bits = u64::BITS - (ktime_ns() - begun).leading_zeros();
        BEGUN.remove(&key);
        let operation = ctx.pointer::<request>(0).cmd_flags & REQ_OP_MASK;
        atomic_add(REQUESTS.get_or_zeroed(&Bucket { operation, bits })?, 1);
    }
}
