//! Measures a link: one TCP stream with iperf3, and round trips of one byte.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use serde_json::Value;
use stead_sys::clock::monotonic;

use crate::agent::eventually;
use crate::links::Link;
use crate::times::{millis, quantile};

const ROUND_TRIPS: usize = 5000;

#[derive(Clone)]
pub(crate) struct Sample {
    pub(crate) megabits: f64,
    pub(crate) median_micros: f64,
    pub(crate) p99_micros: f64,
}

pub(crate) fn run(link: &Link, seconds: u32) -> Sample {
    let times = round_trips(link);
    let micros = |part| quantile(&times, part).unwrap() * 1e3;
    Sample {
        megabits: throughput(link, seconds),
        median_micros: micros(0.5),
        p99_micros: micros(0.99),
    }
}

fn throughput(link: &Link, seconds: u32) -> f64 {
    let [client, server] = &link.ends;
    let _server = server.spawn("iperf3", &["--server", "--one-off"]);
    eventually("iperf3 listens", || server.sh("ss -ltn").contains(":5201").then_some(()));
    let report = client.sh(&format!("iperf3 --json --time {seconds} --client {}", link.server));
    let report: Value = serde_json::from_str(&report).unwrap();
    report["end"]["sum_received"]["bits_per_second"].as_f64().unwrap() / 1e6
}

/// Returns the times in milliseconds.
fn round_trips(link: &Link) -> Vec<f64> {
    let listener = link.ends[1].run(|| TcpListener::bind((link.server, 0)).unwrap());
    let mut client =
        link.ends[0].run(|| TcpStream::connect(listener.local_addr().unwrap()).unwrap());
    let (mut server, _) = listener.accept().unwrap();
    let echo = std::thread::spawn(move || {
        while server.read_exact(&mut [0]).is_ok() {
            server.write_all(&[0]).unwrap();
        }
    });
    let round_trip = |_| {
        let started = monotonic();
        client.write_all(&[0]).and_then(|()| client.read_exact(&mut [0])).unwrap();
        millis(started.elapsed())
    };
    let times = (0..ROUND_TRIPS).map(round_trip).collect();
    drop(client);
    echo.join().unwrap();
    times
}
