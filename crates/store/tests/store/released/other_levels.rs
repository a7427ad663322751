//! The traces of levels 0, 5 and 6, recorded by this test with the store of commit dd2306ed (0.6.0).

use super::check_against;

#[test]
fn level_0_is_as_in_0_6_0() {
    check_against(0, 0xdedd_b955_dda8_9c3a);
}

#[test]
fn level_5_is_as_in_0_6_0() {
    check_against(5, 0xf3af_2a81_e079_afb8);
}

#[test]
fn level_6_is_as_in_0_6_0() {
    check_against(6, 0x88ad_f178_02b0_d431);
}
