# Compares the bytecode in this machine's kernel with bpf-asm's interpreter and rbpf. All have to
# agree. The fast path's programs run on a corpus of frames with many states of their maps
# (crates/dataplane/tests/kernel/corpus.rs). Random programs of plain instructions and of the
# builder run for a few seconds. A kernel without 64-bit atomics can't load the fast path, and runs
# only random programs without them.
start_all()
machine.wait_for_unit("multi-user.target")
release = machine.succeed("uname -r").strip()
old = tuple(int(number) for number in release.split(".")[:2]) < (5, 12)


def run(program, tests):
    """Runs tests by name; what they print."""
    said = machine.succeed(f"{program} --nocapture --test-threads=1 --exact {' '.join(tests)} 2>&1", timeout=120)
    assert f"{len(tests)} passed" in said, said
    # No machine has clang. Its programs are compared in other tests.
    skipped = [line for line in said.lower().splitlines() if "skipped" in line and "no clang" not in line]
    assert not skipped, said
    return said


with subtest("random instructions end in the same state on every engine"):
    tests = [
        "engines_random::the_kernel_ends_random_programs_in_the_state_of_the_interpreter",
        "engines_random::all_engines_end_plain_random_programs_in_the_same_state",
    ]
    said = run("RAW_SECONDS=2 bpf-asm-tests", tests)
    lacking = "this kernel lacks: atomics" in said
    assert lacking == old, said
    machine.log(said)

with subtest("random programs of the builder load, and mean the same on every engine"):
    said = run("BUILDER_SECONDS=3 bpf-asm-tests", ["builder_random::random_programs_load_and_agree_with_rust"])
    machine.log(said)

with subtest("computed indexes load, and reach their elements"):
    tests = ["builder_random::indexes::computed_indexes_load_and_reach_their_elements"]
    machine.log(run("BUILDER_SECONDS=10 bpf-asm-tests", tests))

with subtest("programs at the verifier's limits load, or the builder refuses them"):
    tests = [
        "builder_random::limits::a_computed_verdict_is_in_the_range_of_its_hook",
        "builder_random::limits::a_tail_call_is_refused_exactly_below_frames_of_256_bytes",
        "builder_random::limits::the_stack_of_a_replaced_instruction_counts",
    ]
    run("bpf-asm-tests", tests)

with subtest("the errors of maps are negative"):
    run("bpf-asm-tests", ["builder_random::errors::an_error_of_a_map_is_negative_in_all_64_bits"])

if old:
    with subtest("the fast path is refused by name"):
        said = machine.fail("electrode doctor --interface eth1", timeout=60)
        assert "no 64-bit atomics" in said, said
else:
    with subtest("the fast path answers every frame in every state as on the other engines"):
        tests = ["corpus::every_engine_agrees_on_every_way_through_the_programs"]
        said = run("CORPUS_DAMAGED=3 dataplane-kernel-tests", tests)
        assert "the same in kernel, interpreter and rbpf" in said, said
        machine.log(said)

    with subtest("so do the programs for whole requests"):
        run("dataplane-kernel-tests", ["requests::every_engine_orders_confirms_and_looks_up_alike"])
