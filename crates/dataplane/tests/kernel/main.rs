//! The programs in the real kernel, run by BPF_PROG_TEST_RUN on frames that are built here. The
//! copies of `broadcast` really leave, so its tests run between network namespaces. The expected
//! behaviour is in docs/internals/fast-path.md, and so are the rules R1 to R18.
//!
//! Beside the kernel, bpf-asm's interpreter and rbpf run the same programs on the same frames and
//! maps ([`shadow`]); any difference fails the test. So do the same programs in C, in the kernel,
//! if there is a clang to compile them ([`clang`]), and our build for TC ingress ([`twin`]).
//!
//! Needs root; without it every test is skipped. "Fault n" names one of ten faults of a
//! published prototype of this design. Each has a test here if one replica's kernel part is enough
//! to show it. The prototype
//!
//! 1. kept acknowledging for a deposed primary;
//! 2. acknowledged a Prepare that it had no room to store;
//! 3. dropped every ack but the completing one, also after a resend;
//! 4. committed on one ack;
//! 5. sent a Prepare again in a form that was never stored;
//! 6. stayed off after a gap;
//! 7. passed packets on with their head moved;
//! 8. dropped Prepares of a newer view;
//! 9. took Prepares without a sign of life;
//! 10. believed packets that it hadn't checked.

mod alive;
mod broadcast;
mod clang;
mod corpus;
mod foreign;
mod frame;
mod group;
mod keys;
mod layouts;
mod mutation;
mod objects;
mod prepare;
mod prepare_ok;
mod races;
mod read_probe;
mod refused;
mod requests;
mod shadow;
mod twin;
mod waking;
