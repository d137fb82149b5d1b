//! Tests of the supervisor.

use super::*;
use std::{
    cell::Cell,
    pin::pin,
    task::{Context, Waker},
};
use tollgate_sys::stop::StopSignal;

fn report(supervisor: &Supervisor) -> Vec<String> {
    supervisor.status(true).iter().map(ToString::to_string).collect()
}

#[test]
fn work_fails_while_any_of_its_handles_does() {
    let supervisor = Supervisor::default();
    let first = supervisor.register(WorkKind::Export, "lake");
    let second = supervisor.register(WorkKind::Export, "lake");

    let delays = [(); 3].map(|()| first.failed("no route").as_millis());
    second.succeeded();
    assert_eq!(delays, [100, 200, 400]);
    assert_eq!(report(&supervisor), ["export lake is failing: no route"]);
    assert!(supervisor.status(false).is_empty(), "a follower runs no exports");

    second.stopped("fenced");
    assert_eq!(report(&supervisor), ["export lake has stopped: fenced"]);

    drop(second);
    first.succeeded();
    assert_eq!(report(&supervisor), ["export lake is running"]);
    assert_eq!(supervisor.status(true)[0].failures, 4);
    assert_eq!(first.failed("no route").as_millis(), 100);

    drop(first);
    assert!(report(&supervisor).is_empty());
}

#[test]
fn no_runner_reaches_the_outside_before_promotion() {
    let stop = StopSignal::default();
    stop.stop();

    for (promotion, kind, expected) in [
        (Promotion::Unknown, WorkKind::Backup, 0),
        (Promotion::Awaited, WorkKind::Backup, 0),
        (Promotion::Awaited, WorkKind::Task, 3),
        (Promotion::Granted, WorkKind::Backup, 3),
    ] {
        let supervisor = Supervisor::default();
        supervisor.set_promotion(promotion);
        let work = supervisor.register(kind, "test");
        let runs = Cell::new(0);
        let body = || {
            runs.update(|runs| runs + 1);
            anyhow::Ok(())
        };

        work.run_blocking(&stop, body);
        work.attempt(body).unwrap();
        let future = pin!(work.run(|_| async { body().unwrap() }));
        let _ = future.poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(runs.get(), expected, "{promotion:?} {kind:?}");
    }
}

#[test]
fn stale_read_does_not_revert_a_promotion() {
    let supervisor = Supervisor::default();
    supervisor.set_promotion(Promotion::Granted);
    supervisor.set_promotion(Promotion::Awaited);
    assert!(!supervisor.awaits_promotion());
}

#[tokio::test]
async fn panics_are_reported_and_the_work_is_restarted() {
    let supervisor = Supervisor::default();
    let work = supervisor.register(WorkKind::Maintenance, "timers");
    let runs = Cell::new(0);
    let body = || assert!(runs.replace(runs.get() + 1) % 2 == 1, "every other run panics");

    work.clone().run(|_| async { body() }).await;
    work.run_blocking(&StopSignal::default(), || {
        body();
        Ok(())
    });

    assert_eq!(runs.get(), 4);
    assert_eq!(report(&supervisor), ["maintenance timers is failing: it panicked; see the server log"]);
}
