# The workspace's tests of user space, built for this machine's processor. /tests lists their programs.
# They run without root, so those that need the kernel skip themselves; other scenarios have that part.
start_all()
machine.wait_for_unit("multi-user.target")
machine.succeed("echo user:x:1000:1000::/tmp:/bin/bash >> /etc/passwd")

# Packages and test programs that don't run here, with the reason.
LEFT_OUT = {
    "xtask": "needs cargo",
    "testing/sim": "too slow under emulation",
}
NEED_CARGO = ("a_crate_of_somebody_else", "the_same_program_in_two_folders", "a_new_project_passes", "builder_compile_fail")
NEED_THE_BUILD_FOLDER = ("an_installed_command_names_its_source",)
NEED_A_REAL_MACHINE = ("demo::", "dev::", "redis::", "replica::")

failed, passed = [], 0
skip = " ".join(f"--skip {name}" for name in NEED_CARGO + NEED_THE_BUILD_FOLDER + NEED_A_REAL_MACHINE)
for line in sorted(machine.succeed("cat /tests").splitlines()):
    package, name, folder, program = line.split("\t")
    label = f"{package} {name}"
    if package in LEFT_OUT or label in LEFT_OUT:
        continue
    script = f"cd {shlex.quote(folder)} && exec {shlex.quote(program)} --test-threads=1 {skip}"
    status, said = machine.execute(f"exec su user -c {shlex.quote(script)} 2>&1", timeout=60)
    machine.log(f"{label}: {said.strip().rpartition('test result: ')[2][:100]}")
    if status == 0:
        passed += int(said.rpartition("test result: ok. ")[2].split()[0])
    else:
        failed.append(label)
        log.line(f"{label}: {said[-3000:]}")
log.line(f"        {passed} tests passed, or skipped themselves")
assert passed and not failed, failed
