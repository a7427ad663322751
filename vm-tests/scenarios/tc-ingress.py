# Two groups in namespaces of one machine share their interfaces with other programs, and run at TC
# ingress: by TCX links, or by filters before Linux 6.6 (testing/system/group/hooks.rs).
start_all()
machine.wait_for_unit("multi-user.target")

with subtest("the programs get in front of others, and end with their process"):
    test = "group::hooks::the_programs_get_in_front"
    said = machine.succeed(f"ELECTRODE_TEST_SLOWNESS=20 system-tests --test-threads=1 {test} 2>&1", timeout=120)
    assert "1 passed" in said, said
    assert "SKIPPED" not in said, said
