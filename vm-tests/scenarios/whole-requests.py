# A group in namespaces of one machine, with keys, leases and a quota. Its kernels answer writes and
# reads alone (testing/system/group/whole_requests.rs).
start_all()
machine.wait_for_unit("multi-user.target")

with subtest("kernels answer whole writes and reads"):
    test = "group::whole_requests::kernels_keep_to_keys"
    said = machine.succeed(f"ELECTRODE_TEST_SLOWNESS=10 system-tests --test-threads=1 {test} 2>&1", timeout=60)
    assert "1 passed" in said, said
    assert "SKIPPED" not in said, said
