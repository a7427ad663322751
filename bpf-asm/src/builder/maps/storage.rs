//! Storage maps: values that belong to a socket, a thread, an inode or a control group, and live as
//! long as it does.

use std::marker::PhantomData;

use super::definition::definition;
use crate::builder::checks::non_null;
use crate::builder::function::Function;
use crate::builder::helpers::map_arguments;
use crate::builder::hooks::Kind;
use crate::builder::ir::{Arg, Base, Operand};
use crate::builder::memory::Ptr;
use crate::builder::remote::Remote;
use crate::builder::shaped::Shaped;
use crate::builder::sockets::Socket;
use crate::builder::value::Val;
use crate::helper;
use crate::program::BPF_F_NO_PREALLOC as NO_PREALLOC;
use crate::program::{MapDef, MapType, Shape};

/// `get`: creates a value of zeros if there is none.
pub const BPF_LOCAL_STORAGE_GET_F_CREATE: u64 = 1;

macro_rules! storages {
    ($($(#[$doc:meta])* $name:ident $($owner:ident)::* $([$of:ident])?, $get:ident $delete:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug)]
        pub struct $name<V> {
            name: &'static str,
            value: Shape,
            of: PhantomData<fn() -> V>,
        }

        impl<V: Shaped> $name<V> {
            /// A storage map. It has one value for each owner that was given one.
            #[must_use]
            pub const fn new(name: &'static str) -> $name<V> {
                $name { name, value: V::SHAPE, of: PhantomData }
            }
        }

        impl<V> $name<V> {
            pub(in crate::builder) fn definition(&self) -> MapDef {
                definition(self.name, MapType::$name, [4, size_of::<V>()], 0, NO_PREALLOC)
                    .with_types(i32::SHAPE, self.value)
            }

            /// The owner's value. `missing` runs if there is none, and has to end the program or
            /// leave the loop. `flags` is 0 or [`BPF_LOCAL_STORAGE_GET_F_CREATE`].
            #[track_caller]
            pub fn get<'f, K: Kind $(, $of)?>(
                &self,
                f: Function<'f, K>,
                owner: $($owner)::*<'f $(, $of)?>,
                flags: u64,
                missing: impl FnOnce(),
            ) -> Ptr<'f, V> {
                let map = Arg::Map(f.body.map(self.definition()));
                let [init, flags] = [0, flags].map(|word| Arg::Value(Operand::Const(word)));
                let arguments = vec![map, owner.argument(f.body), init, flags];
                let value = f.body.pointer_helper(helper::$get, arguments);
                non_null(f.body, value, missing);
                Ptr::new(f.body, Base::Reg(value), 0)
            }

            /// Removes the owner's value: 0, or a negative error when there is none.
            #[track_caller]
            pub fn delete<'f, K: Kind $(, $of)?>(
                &self,
                f: Function<'f, K>,
                owner: $($owner)::*<'f $(, $of)?>,
            ) -> Val<'f, i64> {
                let map = Arg::Map(f.body.map(self.definition()));
                let arguments = vec![map, owner.argument(f.body)];
                Val::new(f.body, Operand::Reg(f.body.helper(helper::$delete, arguments)))
            }
        }
    )*};
}

storages! {
    /// A value for each socket: `BPF_MAP_TYPE_SK_STORAGE`.
    SkStorage Socket, SK_STORAGE_GET SK_STORAGE_DELETE;
    /// A value for each thread: `BPF_MAP_TYPE_TASK_STORAGE`. The owner is a `struct task_struct`
    /// whose type the verifier knows ([`Function::current_task_known`]).
    TaskStorage Remote [S], TASK_STORAGE_GET TASK_STORAGE_DELETE;
    /// A value for each inode: `BPF_MAP_TYPE_INODE_STORAGE`. The owner is a `struct inode` whose
    /// type the verifier knows.
    InodeStorage Remote [S], INODE_STORAGE_GET INODE_STORAGE_DELETE;
    /// A value for each control group: `BPF_MAP_TYPE_CGRP_STORAGE`. The owner is a `struct cgroup`
    /// whose type the verifier knows.
    CgrpStorage Remote [S], CGRP_STORAGE_GET CGRP_STORAGE_DELETE;
}

map_arguments! { SkStorage<V>, TaskStorage<V>, InodeStorage<V>, CgrpStorage<V> }
