//! The programs' counters. Every way out of a program has a counter of its own, so that a fast path
//! that isn't taken is noticed.

use bpf_asm::lang::Data;

/// The counters of one CPU, in the order of [`Counters::NAMES`].
macro_rules! counters {
    ($($(#[$doc:meta])* $program:literal $field:ident: $name:literal,)*) => {
        /// One CPU's counters.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Data)]
        #[repr(C)]
        pub struct Counters {
            $($(#[$doc])* pub $field: u64,)*
        }

        impl Counters {
            /// Program and name of each field, in order.
            pub const NAMES: &[(&str, &str)] = &[$(($program, $name),)*];
            /// Number of counters.
            pub const LEN: usize = Counters::NAMES.len();
        }
    };
}

counters! {
    /// Not a message of ours for this replica: passed untouched.
    "dispatch" dispatch_foreign: "passed_foreign",
    /// A message of ours that user space handles.
    "dispatch" dispatch_other: "passed_other_kind",
    /// Handed to `prepare`.
    "dispatch" dispatch_prepare: "prepare",
    /// Handed to `slice`.
    "dispatch" dispatch_slice: "slice",
    /// Handed to `prepare_ok`.
    "dispatch" dispatch_prepare_ok: "prepare_ok",
    /// Handed to `alive`.
    "dispatch" dispatch_alive: "alive",
    /// Handed to `read_probe`.
    "dispatch" dispatch_read_probe: "read_probe",
    /// Passed: a firewall may have closed the path to its sender.
    "dispatch" dispatch_closed: "passed_closed_path",

    /// A replica's datagram reached the socket, and kept its path open.
    "delivered" delivered_renewed: "renewed",

    /// New: stored in the ring.
    "prepare" prepare_stored: "stored",
    /// New: a slice of a Prepare, but not the last one, stored in the ring.
    "prepare" prepare_slice: "stored_slices",
    /// Answered with a PrepareOk (new or duplicate).
    "prepare" prepare_acked: "acked",
    /// Already there: answered again.
    "prepare" prepare_duplicate: "duplicate",
    /// Passed: fenced, not storing, or the generation moved.
    "prepare" prepare_fenced: "passed_fenced",
    /// Passed: of another group.
    "prepare" prepare_group: "passed_group",
    /// Passed: of a newer view.
    "prepare" prepare_newer: "passed_newer_view",
    /// Passed: of an older view, so that user space tells the sender.
    "prepare" prepare_older_passed: "passed_older_view",
    /// Passed: an earlier op is missing.
    "prepare" prepare_gap: "passed_gap",
    /// Passed: a slice that doesn't follow the one that was stored last.
    "prepare" prepare_apart: "passed_slice_apart",
    /// Dropped: a slice, but not the last one, of a Prepare that is stored.
    "prepare" prepare_slice_again: "dropped_slice_again",
    /// Passed: too large for a record.
    "prepare" prepare_large: "passed_too_large",
    /// Passed: no room in the ring.
    "prepare" prepare_full: "passed_ring_full",
    /// Passed: lost the race for the tail twice.
    "prepare" prepare_race: "passed_lost_race",
    /// Dropped: of an older view.
    "prepare" prepare_older: "dropped_older_view",
    /// Dropped: the check doesn't verify.
    "prepare" prepare_check: "dropped_bad_check",
    /// Passed: the check doesn't verify with this replica's own key, and the group has another.
    "prepare" prepare_other_key: "passed_other_key",
    /// Dropped: the sender isn't the view's primary.
    "prepare" prepare_index: "dropped_bad_index",
    /// Dropped: not from the sender's address.
    "prepare" prepare_source: "dropped_wrong_source",
    /// Dropped: ops, lengths and body don't match.
    "prepare" prepare_malformed: "dropped_malformed",
    /// Dropped after it was stored: the answer couldn't be built (the primary sends again).
    "prepare" prepare_unanswered: "dropped_unanswered",

    /// A backup's ack that was neither the completing one nor late.
    "prepare_ok" prepare_ok_counted: "counted",
    /// Completed a quorum; user space was awake and sees it.
    "prepare_ok" prepare_ok_completed: "completed",
    /// Completed a quorum and woke user space by a notice.
    "prepare_ok" prepare_ok_noticed: "completed_noticed",
    /// Completed a quorum, and the ring was full: passed up.
    "prepare_ok" prepare_ok_full: "passed_ring_full",
    /// After the quorum, or a duplicate: dropped.
    "prepare_ok" prepare_ok_surplus: "surplus",
    /// Passed: fenced or not counting.
    "prepare_ok" prepare_ok_fenced: "passed_fenced",
    /// Passed: of another group.
    "prepare_ok" prepare_ok_group: "passed_group",
    /// Passed: of a newer view.
    "prepare_ok" prepare_ok_newer: "passed_newer_view",
    /// Passed: of a replica that has no vote.
    "prepare_ok" prepare_ok_learner: "passed_learner",
    /// Passed: a durable ack, while receipts are counted; or the reverse.
    "prepare_ok" prepare_ok_durable: "passed_other_kind",
    /// Passed: no slot is open for the op.
    "prepare_ok" prepare_ok_no_slot: "passed_no_slot",
    /// Passed: lost the race for the slot four times.
    "prepare_ok" prepare_ok_race: "passed_lost_race",
    /// Dropped: of an older view.
    "prepare_ok" prepare_ok_older: "dropped_older_view",
    /// Dropped: the check doesn't verify.
    "prepare_ok" prepare_ok_check: "dropped_bad_check",
    /// Dropped: no such replica, or this one itself.
    "prepare_ok" prepare_ok_index: "dropped_bad_index",
    /// Dropped: not from the sender's address.
    "prepare_ok" prepare_ok_source: "dropped_wrong_source",
    /// Dropped: an op that can't be, or a length.
    "prepare_ok" prepare_ok_malformed: "dropped_malformed",

    /// Answered: the process lives.
    "alive" alive_answered: "answered",
    /// Passed: fenced, not counting, or the generation moved.
    "alive" alive_fenced: "passed_fenced",
    /// Passed: of another group.
    "alive" alive_group: "passed_group",
    /// Dropped: about another view than the present one.
    "alive" alive_view: "dropped_other_view",
    /// Dropped: the process isn't the primary any more, or has stepped down.
    "alive" alive_silent: "dropped_silent",
    /// Dropped: the process has had no turn for too long.
    "alive" alive_starved: "dropped_starved",
    /// Dropped: the process is dying.
    "alive" alive_dead: "dropped_dead",
    /// Dropped: the check doesn't verify.
    "alive" alive_check: "dropped_bad_check",
    /// Dropped: no such replica, or this one itself.
    "alive" alive_index: "dropped_bad_index",
    /// Dropped: not from the sender's address.
    "alive" alive_source: "dropped_wrong_source",
    /// Dropped: it has a body.
    "alive" alive_malformed: "dropped_malformed",
    /// Dropped: the answer couldn't be built (the backup asks again).
    "alive" alive_unanswered: "dropped_unanswered",

    /// Answered: this backup is normal in the view.
    "read_probe" read_probe_answered: "answered",
    /// Passed: the primary wants the process's reply.
    "read_probe" read_probe_bypassed: "passed_for_process",
    /// Passed: fenced, no backup, or the generation moved.
    "read_probe" read_probe_fenced: "passed_fenced",
    /// Passed: of another group.
    "read_probe" read_probe_group: "passed_group",
    /// Passed: of another view, or not from this view's primary.
    "read_probe" read_probe_view: "passed_other_view",
    /// Dropped: the process is dying.
    "read_probe" read_probe_dead: "dropped_dead",
    /// Dropped: the check doesn't verify.
    "read_probe" read_probe_check: "dropped_bad_check",
    /// Dropped: no such replica, or this one itself.
    "read_probe" read_probe_index: "dropped_bad_index",
    /// Dropped: not from the sender's address.
    "read_probe" read_probe_source: "dropped_wrong_source",
    /// Dropped: it has a body.
    "read_probe" read_probe_malformed: "dropped_malformed",
    /// Dropped: the reply couldn't be built (the primary repeats the probe).
    "read_probe" read_probe_unanswered: "dropped_unanswered",

    /// A message that was broadcast.
    "broadcast" broadcast_handled: "handled",
    /// Copies that left.
    "broadcast" broadcast_cloned: "cloned",
    /// Copies that couldn't be made (the primary sends again).
    "broadcast" broadcast_clone_failed: "clone_failed",
    /// Backups without a known neighbour: user space sends them a packet each.
    "broadcast" broadcast_unresolved: "unresolved",
    /// Backups to which a firewall may have closed the path: user space sends them a packet each.
    "broadcast" broadcast_closed: "closed_path",
    /// A broadcast that is segmented or not writable: only the original left.
    "broadcast" broadcast_unfit: "unfit",

    /// A write that was ordered and sent to the backups.
    "order" order_ordered: "ordered",
    /// Passed: user space is awake or has work, or an op is undecided.
    "order" order_closed: "passed_not_delegated",
    /// Passed: the process is dying, or hasn't run for too long.
    "order" order_stalled: "passed_stalled",
    /// Passed: user space hasn't verified this client, token, address, cookie and key lately.
    "order" order_stranger: "passed_unknown_client",
    /// Passed: not the session's next request.
    "order" order_number: "passed_other_number",
    /// Passed: empty, too long for one Prepare, or not of the kind or number that the state machine allows.
    "order" order_credit: "passed_no_credit",
    /// Passed: the check doesn't verify, or the message is cut short.
    "order" order_check: "passed_bad_check",
    /// Passed: the backup's neighbour isn't known, or the frame has a VLAN tag.
    "order" order_no_route: "passed_no_route",
    /// Passed: no room in the ring.
    "order" order_full: "passed_ring_full",
    /// Passed: user space or another CPU was first.
    "order" order_race: "passed_lost_race",
    /// Dropped after it was ordered: the Prepare couldn't be built (user space sends it).
    "order" order_unsent: "dropped_unsent",

    /// A quorum's last ack was turned into the client's reply.
    "confirm" confirm_answered: "answered",
    /// Dropped after the op was confirmed: the reply couldn't be built (the client asks again).
    "confirm" confirm_unanswered: "dropped_unanswered",

    /// A read that was answered from the cache.
    "lookup" lookup_answered: "answered",
    /// Passed: user space is awake or has work, or an op was ordered.
    "lookup" lookup_closed: "passed_not_delegated",
    /// Passed: the lease has ended, or the process is dying.
    "lookup" lookup_lease: "passed_no_lease",
    /// Passed: user space hasn't verified this client, address, cookie and key lately.
    "lookup" lookup_stranger: "passed_unknown_client",
    /// Passed: the cache has no valid result.
    "lookup" lookup_miss: "passed_miss",
    /// Passed: the check doesn't verify, or the message is cut short.
    "lookup" lookup_check: "passed_bad_check",
    /// Passed: the packet can't grow to the reply's length.
    "lookup" lookup_no_room: "passed_no_room",
    /// Dropped: the reply couldn't be built (the client asks again).
    "lookup" lookup_unanswered: "dropped_unanswered",
}

const _: () = assert!(size_of::<Counters>() == 8 * Counters::LEN);
