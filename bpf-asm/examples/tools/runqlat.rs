//! A histogram of the time that threads wait for a CPU.

#[bpf_asm::tool(Runqlat)]
pub(crate) mod bpf {
    use bpf_asm::lang::*;

    #[derive(Kernel)]
    #[allow(non_camel_case_types)]
    struct task_struct {
        pid: u32,
        /// Linux 5.14 renamed `state`.
        __state: u32,
        state: u32,
    }

    const QUEUED_NS: Hash<u32, u64> = Hash::new("queued_ns", 10240);
    /// Slot `n` counts the waits from 2^n up to 2^(n+1) microseconds.
    pub(crate) const WAITS: Array<u64> = Array::new("waits", 32);

    #[function]
    fn enqueue(task: &task_struct) {
        // Thread 0 is the idle one.
        if task.pid != 0 {
            QUEUED_NS.insert(&task.pid, &ktime_ns());
        }
    }

    #[program(TpBtf("sched_wakeup"))]
    pub(crate) fn wakeup(ctx: &Ctx<TpBtf>) {
        enqueue(ctx.pointer(0));
    }

    #[program(TpBtf("sched_wakeup_new"))]
    pub(crate) fn wakeup_new(ctx: &Ctx<TpBtf>) {
        enqueue(ctx.pointer(0));
    }

    #[program(TpBtf("sched_switch"))]
    pub(crate) fn switch(ctx: &Ctx<TpBtf>) {
        let (old, new) = (ctx.pointer::<task_struct>(1), ctx.pointer::<task_struct>(2));
        let state = if kernel_has(&old.__state) {
            old.__state
        } else {
            old.state
        };
        // A preempted thread waits again at once.
        if state == 0 {
            enqueue(old);
        }
        let thread = new.pid;
        let waited_us = (ktime_ns() - QUEUED_NS.get(&thread)?) / 1000;
        QUEUED_NS.remove(&thread);
        atomic_add(WAITS.get_mut(waited_us.max(1).ilog2().min(31))?, 1);
    }
}
