//! Edits of the users file and commands, in any order, beside a model: each changes only what it names.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use electrode_redis_machine::acl::Users;
use electrode_redis_machine::settings::{Given, USERS_FILE, stored_users};
use electrode_store::{Kv, level};
use proptest::prelude::*;

use super::lab::Lab;
use super::permissions::acl;
use crate::{Files, Machine, Settings, Workers};

/// Each user's password and key pattern, by the users' numbers.
type Model = BTreeMap<u8, [usize; 2]>;

fn users(model: &Model) -> Users {
    let line = |(user, [password, keys]): (_, &[usize; 2])| {
        format!("user u{user} on >p{password} ~k{keys}\n")
    };
    Users::parse(&model.iter().map(line).collect::<String>()).unwrap()
}

#[derive(Debug)]
struct File(RefCell<Model>);

impl Files for File {
    fn read_users(&self) -> Result<Option<Users>, String> {
        Ok(Some(users(&self.0.borrow())))
    }

    fn settle(&self, _: &Given) {}
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn an_edit_changes_only_what_it_changed_in_the_file(steps: Vec<(bool, u8, u8)>) {
        let mut model = Model::from([(0, [0, 0]), (1, [0, 0])]);
        let file = Rc::new(File(RefCell::new(model.clone())));
        let settings = Settings {
            users: users(&model),
            given: Given::from([(USERS_FILE.into(), users(&model).digest().to_string())]),
            files: Some(file.clone()),
            ..Settings::default()
        };
        let machine = Machine::new(Kv::default(), Workers::Threads);
        let mut lab = Lab::of(settings, machine, level::LATEST);
        // The other two voters have the same file.
        for replica in ["1", "2"] {
            lab.admin(&["config", "report", replica, "0 1 2", &users(&model).text()]);
        }
        lab.wait(1000);
        for (new, (is_edit, action, user)) in (1..).zip(steps.into_iter().take(20)) {
            // The parts are the password and the keys. None removes the user.
            let (user, part) = (user % 3, [Some(0), Some(1), Some(1), None][usize::from(action % 4)]);
            let change = |model: &mut Model| match part {
                Some(part) => model.entry(user).or_insert([new; 2])[part] = new,
                None => _ = model.remove(&user),
            };
            if is_edit {
                let before = file.0.borrow().get(&user).copied();
                change(&mut file.0.borrow_mut());
                match (before, file.0.borrow().get(&user)) {
                    (Some(_), _) if model.contains_key(&user) => change(&mut model),
                    (Some(_), Some(_)) if part == Some(1) => {}
                    (_, Some(line)) => _ = model.insert(user, *line),
                    (_, None) => {}
                }
                lab.server.reload();
            } else {
                change(&mut model);
                let name = format!("u{user}");
                if let Some([_, keys]) = model.get(&user) {
                    let hash = users(&model).get(name.as_bytes()).unwrap().password_hashes().next();
                    let (hash, keys) = (format!("#{}", hash.unwrap()), format!("~k{keys}"));
                    acl(&mut lab, &["setuser", &name, "on", "resetpass", &hash, "resetkeys", &keys]);
                } else {
                    acl(&mut lab, &["deluser", &name]);
                }
            }
            lab.wait(1000);
            let stored = stored_users(&lab.machine.store()).unwrap();
            prop_assert_eq!(stored.text(), users(&model).text());
        }
    }
}
