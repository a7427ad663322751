//! The things that a program declares or demands: names, maps, variables, helpers and features.

use std::panic::Location;

use super::body::{Body, Named};
use super::error::BuildErrorKind;
use super::rules::broken_rule;
use super::sleepable;
use crate::helper;
use crate::program::{Contents, Global, MapDef, MapType, RODATA, Shape};

/// `BPF_F_RDONLY_PROG`: programs can't write to the map; loaders set it for constants.
const RDONLY_PROG: u32 = 1 << 7;

/// The alignment of global variables, which suits every type.
const GLOBAL_ALIGN: u32 = 8;

impl Body {
    /// Refuses helpers that the hook or the target is known to lack.
    #[track_caller]
    pub(super) fn check_helper(&self, number: u32, arguments: usize) {
        self.check_unlocked(
            "no helper can be called while a lock is held: call it before or behind",
        );
        if arguments > 5 {
            self.fail(BuildErrorKind::Arguments { count: arguments });
        }
        let (kind, helper) = (self.session.borrow().kind, helper::by_number(number));
        let (Some(kind), Some(helper)) = (kind, helper) else {
            return;
        };
        let name = helper.name;
        if !helper.is_for(kind) {
            self.fail(BuildErrorKind::HelperOfAnotherHook { number, name });
        } else if sleepable::sleeps(number) {
            // Every kernel with a sleepable hook has these. A probe by another hook misses them.
            if !kind.is_sleepable() {
                self.fail(BuildErrorKind::Misuse(
                    "this helper may sleep: use the hook `SleepableUprobe` or `SleepableUretprobe`, or read by `user`",
                ));
            }
        } else if self.session.borrow().target.has_helper(kind, number) == Some(false) {
            let since = helper.since;
            self.fail(BuildErrorKind::NoHelper {
                number,
                name,
                since,
            });
        }
    }

    /// Declares a global variable, unless it is declared already. Returns the number of its
    /// section's map, and its offset there.
    #[track_caller]
    pub(super) fn global(
        &self,
        section: &str,
        name: &str,
        bytes: &[u8],
        shape: Shape,
    ) -> (usize, u32) {
        if !is_identifier(name) {
            self.fail(BuildErrorKind::Name {
                name: name.to_owned(),
            });
        }
        self.name(name, Named::Global);
        let number = {
            let maps = &mut self.session.borrow_mut().maps;
            match maps.iter().position(|map| map.name == section) {
                Some(number) => number,
                None => {
                    let flags = if section == RODATA { RDONLY_PROG } else { 0 };
                    let map = MapDef::new(section, MapType::Array, [4, 0], 1)
                        .with_flags(flags)
                        .with_contents(Contents::Globals(Vec::new()));
                    maps.push(map);
                    maps.len() - 1
                }
            }
        };
        let mut conflict = false;
        let place = {
            let map = &mut self.session.borrow_mut().maps[number];
            let Contents::Globals(globals) = &mut map.contents else {
                // A map has the name of a section. That error is already recorded.
                return (number, 0);
            };
            match globals.iter().find(|global| global.name == name) {
                Some(global) => {
                    conflict = global.bytes != bytes;
                    global.offset
                }
                None => {
                    let offset = map.value_size.next_multiple_of(GLOBAL_ALIGN);
                    let len = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
                    map.value_size = offset.saturating_add(len);
                    let global = Global::new(name, offset, bytes.to_vec());
                    globals.push(global.with_shape(shape));
                    offset
                }
            }
        };
        if conflict {
            self.fail(BuildErrorKind::NameConflict {
                name: name.to_owned(),
            });
        }
        (number, place)
    }

    /// Reserves a name for one thing; an error if another thing has it.
    #[track_caller]
    pub(super) fn name(&self, name: &str, named: Named) {
        let at = self.line.get().unwrap_or(Location::caller());
        let (is, before) = *self
            .session
            .borrow_mut()
            .names
            .entry(name.to_owned())
            .or_insert((named, at));
        if is != named {
            self.fail(BuildErrorKind::NameTaken {
                name: name.to_owned(),
                by: is.word(),
                line: before.into(),
            });
        }
    }

    /// Refuses features that the target lacks and that lowering can't replace.
    #[track_caller]
    pub(super) fn demand(&self, feature: crate::target::Feature) {
        if !self.session.borrow().target.has(feature) {
            self.fail(BuildErrorKind::Target { feature });
        }
    }

    /// The number of a map in the program. The first use declares the map.
    #[track_caller]
    pub(super) fn map(&self, def: MapDef) -> usize {
        if !is_identifier(&def.name) {
            self.fail(BuildErrorKind::Name {
                name: def.name.clone(),
            });
        }
        let known = self
            .session
            .borrow()
            .maps
            .iter()
            .position(|map| map.name == def.name);
        match known {
            Some(number) => {
                if self.session.borrow().maps[number] != def {
                    self.fail(BuildErrorKind::NameConflict { name: def.name });
                }
                number
            }
            None => {
                self.name(&def.name, Named::Map);
                let kind = self.session.borrow().kind;
                if let Some(rule) = broken_rule(&def, kind) {
                    let name = def.name.clone();
                    self.fail(BuildErrorKind::MapDefinition { name, rule });
                }
                let map_type = def.map_type;
                if self.session.borrow().target.has_map(map_type) == Some(false) {
                    let name = def.name.clone();
                    self.fail(BuildErrorKind::NoMap { name, map_type });
                }
                let maps = &mut self.session.borrow_mut().maps;
                maps.push(def);
                maps.len() - 1
            }
        }
    }
}

/// Whether it is a valid symbol. Loaders cut it to the 15 bytes that the kernel keeps.
pub(super) fn is_identifier(name: &str) -> bool {
    !name.is_empty()
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        && !name.as_bytes()[0].is_ascii_digit()
}
