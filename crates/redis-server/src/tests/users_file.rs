//! Edits of the users file and commands, in any order, beside a model: each changes only the users that it names.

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

/// The passwords, by the users' numbers.
type Model = BTreeMap<u8, usize>;

fn users(model: &Model) -> Users {
    let line = |(user, password)| format!("user u{user} on >p{password}\n");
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
    fn an_edit_changes_only_the_users_that_it_changed(steps: Vec<(bool, bool, u8)>) {
        let mut model = Model::from([(0, 0), (1, 0)]);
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
        for (password, (is_edit, removes, user)) in (1..).zip(steps.into_iter().take(20)) {
            let user = user % 4;
            let change = |model: &mut Model| {
                if removes { model.remove(&user) } else { model.insert(user, password) }
            };
            if is_edit {
                if change(&mut file.0.borrow_mut()).is_some() || !removes {
                    change(&mut model);
                }
                lab.server.reload();
            } else {
                change(&mut model);
                let name = format!("u{user}");
                if removes {
                    acl(&mut lab, &["deluser", &name]);
                } else {
                    let rule = users(&model).get(name.as_bytes()).unwrap().password_hashes().next();
                    acl(&mut lab, &["setuser", &name, "on", "resetpass", &format!("#{}", rule.unwrap())]);
                }
            }
            lab.wait(1000);
            let stored = stored_users(&lab.machine.store()).unwrap();
            prop_assert_eq!(stored.text(), users(&model).text());
        }
    }
}
