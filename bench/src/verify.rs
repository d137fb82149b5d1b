//! Verifies a contender's responses against the reference model before timing starts.

use crate::{
    contenders::Contender,
    load::{
        closed_loop::{self, ClosedLoop},
        connection::Connection,
        tally::Counts,
    },
    transit::{
        population::Population,
        reference::{Outcome, ReferenceModel},
        stream::{Tap, VerificationStream},
    },
    wire::Reply,
};
use anyhow::bail;

/// Maximum number of mismatches listed in an error.
const SHOWN_DIFFERENCES: usize = 5;

/// Sends `taps` verification taps, in order for each card, and returns the outcome counts.
///
/// # Errors
///
/// Fails if any outcome or message differs from the reference model.
pub(crate) fn run(
    contender: &dyn Contender,
    population: Population,
    seed: u64,
    taps: usize,
) -> anyhow::Result<Counts> {
    let shape = contender.concurrency();
    let mut connections = Vec::new();
    for _ in 0..shape.connections {
        connections.push(Connection::new(contender.connect()?, contender.codec())?);
    }

    compare(population, seed, taps, |taps, on_reply| {
        let plan = ClosedLoop { window: shape.window, seconds: 600.0, max_calls: taps.len() as u64 };
        let mut next = taps.iter();
        let mut next_tap = || *next.next().expect("the loop stops at max_calls");
        Ok(closed_loop::run(&plan, &mut next_tap, &mut connections, on_reply)?.tally.counts)
    })
}

/// Verifies responses over any transport. `send` must send the taps and report each reply with its tap index.
pub(crate) fn compare(
    population: Population,
    seed: u64,
    taps: usize,
    send: impl FnOnce(&[Tap], &mut dyn FnMut(u64, &Reply<'_>)) -> anyhow::Result<Counts>,
) -> anyhow::Result<Counts> {
    let mut stream = VerificationStream::new(seed, population);
    let mut model = ReferenceModel::new(population);
    let taps: Vec<Tap> = (0..taps).map(|_| stream.next_tap()).collect();
    let expected: Vec<(Outcome, String)> = taps.iter().map(|tap| model.evaluate(tap)).collect();

    let mut differences = Vec::new();
    let mut mismatches = 0u64;
    let counts = send(&taps, &mut |call, reply| {
        let (outcome, message) = &expected[call as usize];
        // Error messages vary by contender. Other messages are compared by prefix to ignore expiry dates.
        let same_text = *outcome == Outcome::Failed || reply.message.starts_with(message.as_bytes());
        if reply.outcome != *outcome || !same_text {
            mismatches += 1;
            if differences.len() < SHOWN_DIFFERENCES {
                let actual = String::from_utf8_lossy(reply.message);
                let tap = &taps[call as usize];
                differences.push(format!(
                    "tap {call} {tap:?}: {:?} {actual:?}, expected {outcome:?} {message:?}",
                    reply.outcome
                ));
            }
        }
    })?;

    if mismatches > 0 {
        bail!(
            "{mismatches} of {} responses differ from the reference model:\n  {}",
            taps.len(),
            differences.join("\n  ")
        );
    }

    Ok(counts)
}
