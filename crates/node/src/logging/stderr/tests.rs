//! Logging is process-wide, so each test runs itself again as a child whose standard error is a pipe.

use std::io::{BufRead, BufReader};
use std::process::{self, Child, Command, Stdio};
use std::time::Instant;

use tracing::{error, info};

use super::*;
use crate::{EXIT_DISK_FAILED, EXIT_FAULT, exit_on_panic, init_logging};

const CHILD_VARIABLE: &str = "LOGGING_TEST_CHILD";
const TIMEOUT: Duration = Duration::from_secs(60);
/// More lines of 10 kB than the pipe and the queue hold together.
const FLOOD_LINES: usize = 300;

/// The child exits after `body` without flushing, as a node does when its disk fails.
fn in_child(body: fn()) -> Child {
    if std::env::var_os(CHILD_VARIABLE).is_some() {
        let _logging = init_logging("info").unwrap();
        exit_on_panic();
        body();
        process::exit(EXIT_DISK_FAILED);
    }
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", thread::current().name().unwrap(), "--nocapture"]).env(CHILD_VARIABLE, "1");
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn exit_code(mut child: Child) -> Option<i32> {
    let began = Instant::now();
    while child.try_wait().unwrap().is_none() && began.elapsed() < TIMEOUT {
        thread::sleep(Duration::from_millis(10));
    }
    child.kill().unwrap();
    child.wait().unwrap().code()
}

fn log_large_lines(count: usize) {
    let padding = ".".repeat(10_000);
    (0..count).for_each(|_| info!(%padding, "filler"));
}

#[test]
fn a_panic_exits_while_the_pipe_is_full() {
    let child = in_child(|| {
        log_large_lines(FLOOD_LINES);
        panic!("deliberate");
    });
    assert_eq!(exit_code(child), Some(EXIT_FAULT));
}

#[test]
fn a_fatal_error_exits_while_the_pipe_is_full() {
    let child = in_child(|| {
        log_large_lines(FLOOD_LINES);
        error!("the disk failed");
        report_fatal("exiting");
    });
    assert_eq!(exit_code(child), Some(EXIT_DISK_FAILED));
}

#[test]
fn an_error_just_before_the_exit_is_written() {
    let child = in_child(|| {
        (0..1000).for_each(|_| submit(b"filler\n"));
        error!("the disk failed");
    });
    let log = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    assert_eq!(log.lines().count(), 1001);
    assert!(log.ends_with("the disk failed\n"));
}

#[test]
fn every_line_is_written_or_reported_as_dropped() {
    let mut child = in_child(|| {
        log_large_lines(FLOOD_LINES);
        println!("flooded");
        // The report is queued during the first flush.
        (0..2).for_each(|_| QUEUE.flush(TIMEOUT));
    });
    let mut stdout = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(stdout.any(|line| line.unwrap().ends_with("flooded")));
    let log = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    let reports = log.lines().filter_map(|line| line.split_once(" lines=")?.1.parse::<usize>().ok());
    let dropped: usize = reports.sum();
    assert!(dropped > 0);
    assert_eq!(log.matches("filler").count() + dropped, FLOOD_LINES);
}
