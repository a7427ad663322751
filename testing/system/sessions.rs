//! A client that ends gives its session back.

use electrode_lab::TestGroup;

use crate::{launch, timeout_factor};

#[test]
fn every_command_that_writes_gives_its_session_back() {
    let mut group = TestGroup::on_loopback(1, false, &launch(timeout_factor()));
    let path = |name: &str| group.lab.scratch().join(name).display().to_string();
    let (clients, key) = (path("clients"), path("key"));
    let line = "web 0123456789abcdef0123456789abcdef";
    std::fs::write(&clients, format!("anyone\n{line} prefix=web/")).unwrap();
    std::fs::write(&key, line).unwrap();
    let arguments = ["--client-keys".to_owned(), clients];
    group.launch_mut(0).arguments.extend(arguments);
    group.spawn(0);
    group.wait("the store's level", |reports| reports[0].epoch > 0);
    for command in [
        "client put key value",
        "client take sequence 2",
        &format!("client --client-key-file {key} put web/key value"),
        "lock name -- true",
        "bench --clients 40 --requests 80 --warmup 0",
    ] {
        let output = group.run(&command.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{command}: {output:?}");
        group.wait(command, |reports| reports[0].sessions == 0);
    }
}
