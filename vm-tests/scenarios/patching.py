# A kernel changes its own code while it boots, and whenever programs are attached. This scenario has
# it do that again and again, in code that the other processor runs. It tests the emulator.
start_all()
machine.wait_for_unit("multi-user.target")
assert int(machine.succeed("nproc")) > 1, "this needs two processors"
machine.succeed(
    "yes | dd bs=1 | timeout 5 dd bs=1 of=/dev/null &"
    " while [ $SECONDS -lt 5 ]; do for on in 1 0; do echo $on > /proc/sys/kernel/sched_schedstats; done; done",
    timeout=60,
)
