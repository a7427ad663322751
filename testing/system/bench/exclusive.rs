//! Runs each figure for a moment and checks its output, but no times. `cargo xtask bench`
//! measures those.

use electrode_bench::figures;
use electrode_lab::root_or_skip;
use electrode_testkit::require_tool;
use serde_json::Value;

/// The rows of a figure's JSON, after a check of the rest.
fn rows(name: &str, more: &[&str]) -> Vec<Value> {
    let binary = crate::ELECTRODE;
    let mut arguments = vec![name, "--seconds", "1", "--rounds", "1", "--json"];
    arguments.extend(["--binary", binary]);
    arguments.extend(more);
    let said = figures(&arguments).unwrap();
    let said: Value = serde_json::from_str(&said).unwrap();
    assert_eq!(said["figure"], name);
    assert!(!said["setting"].as_str().unwrap().is_empty());
    said["rows"].as_array().unwrap().clone()
}

/// The values of one column in all rows.
fn column<'a>(rows: &'a [Value], name: &str) -> Vec<&'a Value> {
    rows.iter().map(|row| &row[name]).collect()
}

#[test]
fn the_figure_of_losses_has_a_line_for_each_share() {
    if !root_or_skip("the figure `loss`") {
        return;
    }
    let rows = rows("loss", &[]);
    assert_eq!(column(&rows, "lost"), ["none", "5 %", "10 %"]);
    for row in &rows {
        assert!(row["values/s (median)"].as_f64().unwrap() > 0.0, "{row}");
    }
}

#[test]
fn what_is_no_figure_is_refused_with_words() {
    for (arguments, words) in [
        (&["speed"][..], "no figure is called speed"),
        (&["loss", "--rounds", "0"], "--rounds 0: from 1"),
        (&["loss", "--seconds", "90000"], "--seconds 90000: from 1"),
        (&["loss", "--sometimes"], "--sometimes"),
    ] {
        let said = figures(arguments).unwrap_err().to_string();
        assert!(said.contains(words), "{said}");
    }
    assert!(figures(&["--help"]).unwrap().contains("production"));
}

#[test]
fn the_evaluation_of_the_paper_runs_on_the_hosts_of_a_file_and_is_drawn() {
    if !root_or_skip("the figure `paper`") {
        return;
    }
    let lab = electrode_lab::Lab::new("hosts").unwrap();
    let shell =
        |host: &electrode_lab::Host| format!("ip netns exec {} sh", host.namespace().unwrap());
    let mut hosts = format!("client {}\n", shell(&lab.host("client").unwrap()));
    for host in lab.replica_hosts(3).unwrap() {
        hosts += &format!("replica {}:7077 {}\n", host.ipv4(), shell(&host));
    }
    let (output, file) = (lab.scratch(), lab.scratch().join("hosts.txt"));
    std::fs::write(&file, hosts).unwrap();
    let mut arguments = vec!["--row", "4", "--row", "11"];
    arguments.extend(["--hosts", file.to_str().unwrap()]);
    arguments.extend(["--output", output.to_str().unwrap()]);
    let rows = rows("paper", &arguments);
    assert_eq!(column(&rows, "load"), ["echo", "retwis"]);
    assert_eq!(column(&rows, "batching"), ["off", "on"]);
    assert_eq!(column(&rows, "programs"), ["+ prepare-ok", "none"]);
    for row in &rows {
        assert!(row["peak requests/s"].as_f64().unwrap() > 0.0, "{row}");
    }
    let read = |name| std::fs::read_to_string(output.join(name)).unwrap();
    assert_eq!(read("paper.csv").lines().count(), 1 + 2 * 4);
    assert!(read("paper.svg").contains("retwis, 3 replicas, batching on"));
}

#[test]
fn the_figure_of_zones_delays_both_sides() {
    if !root_or_skip("the figure `zones`") || !require_tool("redis-check-rdb") {
        return;
    }
    let rows = rows("zones", &["--row", "9"]);
    assert_eq!(column(&rows, "link"), ["20 ms"]);
    // 50 connections can't have more than one write each per round trip.
    for side in ["Electrode", "peer"] {
        assert!(
            (1.0..=2600.0).contains(&rows[0][side].as_f64().unwrap()),
            "{rows:?}"
        );
    }
}

#[test]
fn the_figure_of_the_fast_paths_gain_has_ratios_for_sets_and_echoes() {
    if !root_or_skip("the figure `gain`") {
        return;
    }
    let rows = rows("gain", &["--hook", "tc", "--row", "3", "--row", "11"]);
    assert_eq!(column(&rows, "replicas"), [5.0, 3.0]);
    assert!(rows.iter().all(|it| it["rate, veth"].as_f64() > Some(0.0)));
}

#[test]
fn the_figure_of_io_threads_has_the_cpu_time_of_the_replicas_thread() {
    if !root_or_skip("the figure `threads`") || !require_tool("redis-check-rdb") {
        return;
    }
    let rows = rows("threads", &["--variant", "plain", "--row", "1"]);
    let ratios = column(&rows, "with, to the peer");
    assert!(ratios.len() == 1 && ratios[0].as_f64() > Some(0.0));
}

#[test]
fn the_figure_of_production_has_a_rate_and_a_tail_of_transactions() {
    if !root_or_skip("the figure `production`") || !require_tool("redis-check-rdb") {
        return;
    }
    let arguments = ["--variant", "plain", "--only-peer", "--row", "11"];
    let rows = rows("production", &arguments);
    assert_eq!(column(&rows, "keys"), [100_000.0]);
    for name in ["ratio", "p99.9, ms"] {
        assert!(rows[0][name].as_f64() > Some(0.0), "{rows:?}");
    }
}

#[test]
fn the_figures_of_moving_data_have_rates() {
    if !root_or_skip("the figures `follow`, `archive` and `tools`")
        || !require_tool("redis-check-rdb")
    {
        return;
    }
    for (name, column) in [
        ("follow", "applied"),
        ("archive", "with an archive"),
        ("follower", "with a follower"),
        ("tools", "MB/s"),
    ] {
        let rows = rows(name, &["--row", "1", "--state-mib", "16"]);
        assert!(
            !rows.is_empty() && rows.iter().all(|it| it[column].as_f64().unwrap() > 0.0),
            "{rows:?}"
        );
    }
}

#[test]
fn the_figure_of_applications_data_has_the_memory_of_both_sides() {
    if !root_or_skip("the figure `memory`") || !require_tool("redis-check-rdb") {
        return;
    }
    let options = "--variant applications --row 4 --row 5 --state-mib 16";
    let rows = rows("memory", &options.split(' ').collect::<Vec<_>>());
    assert_eq!(column(&rows, "keys"), column(&rows, "peer's keys"));
    let ratios = column(&rows, "ratio for a key");
    assert!(ratios.len() == 2 && ratios.iter().all(|ratio| ratio.as_f64() > Some(0.0)));
}
