//! The simulator's integration tests. A build with `--cfg electrode_mutations`, which
//! `cargo xtask sim --mutations` makes, has the mutation tests instead of the others.

#[cfg(not(electrode_mutations))]
mod adaptive_model;
#[cfg(not(electrode_mutations))]
mod exhaustive;
#[cfg(electrode_mutations)]
mod exhaustive_mutations;
#[cfg(not(electrode_mutations))]
mod lease_model;
#[cfg(electrode_mutations)]
mod mutations;
mod redis;
#[cfg(not(electrode_mutations))]
mod seeds;

/// A mutation applies to the whole process, so a test holds this lock while it makes any.
#[cfg(electrode_mutations)]
fn exclusive() -> std::sync::MutexGuard<'static, ()> {
    static SWITCH: std::sync::Mutex<()> = std::sync::Mutex::new(());
    let guard = SWITCH.lock();
    let guard = guard.unwrap_or_else(std::sync::PoisonError::into_inner);
    electrode_vr::rules::take_out(None);
    guard
}
