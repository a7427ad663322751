# Loads programs that are written in ordinary Rust: the tests of the language, the tools, and random functions,
# whose results have to be rustc's. Linux 6.1 has to refuse the loops that the estimate refuses.
start_all()
machine.wait_for_unit("multi-user.target")
for kind, place in [("cgroup2", "/sys/fs/cgroup"), ("tracefs", "/sys/kernel/tracing")]:
    machine.succeed(f"grep -q ' {place} ' /proc/mounts || mount -t {kind} {kind} {place}")

# A run is slow, so a failure doesn't end it: the last assertion has the output of all that failed.
failed = []
for command in ["bpf-asm-tests lang:: --skip too_many_paths --skip against_clang", "oracle-tests in_the_kernel"]:
    with subtest(command):
        status, said = machine.execute(f"{command} --nocapture --test-threads=1 2>&1", timeout=900)
        machine.log(said)
        has_passed = status == 0 and "test result: ok" in said and " 0 passed" not in said
        skipped = [line for line in said.splitlines() if "SKIPPED" in line]
        if not has_passed or not all(": this kernel " in line for line in skipped):
            failed.append(f"{command} ended with {status}:\n{said}")
assert not failed, "\n".join(failed)
