//! Random calls of every Redis command of the store. [`Random`] makes small ones, which a real Redis
//! answers alike. A [`Workload`] adds the rest, and takes values across every threshold of form and room.

mod shapes;
mod workload;

pub use shapes::{
    HUGE, OWN_SHAPES, PAYLOAD_OF, REDIS_8_SHAPES, Random, SHAPES, VALKEY_9_2_SHAPES,
    VALKEY_9_SHAPES, all_shapes,
};
pub use workload::Workload;
