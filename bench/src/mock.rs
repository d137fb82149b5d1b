//! A mock server for testing the load generator. It implements a minimal subset of the VoltDB protocol and
//! evaluates taps with the reference model.

use crate::{
    contenders::{Concurrency, Contender, tollgate},
    transit::{
        population::Population,
        reference::{Outcome, ReferenceModel},
        stream::Tap,
    },
    wire::{
        Codec,
        volt::{TAP_BYTES, VoltCodec, encode_login_reply, encode_tap_reply},
    },
};
use std::{
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex},
};

pub(crate) struct Mock {
    address: SocketAddr,
}

impl Mock {
    /// Starts a server with one thread per connection. If `ignore_fraud` is set, it accepts fraudulent taps.
    pub(crate) fn start(population: Population, ignore_fraud: bool) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let model = Arc::new(Mutex::new(ReferenceModel::new(population)));
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let model = Arc::clone(&model);
                std::thread::spawn(move || serve(socket, &model, ignore_fraud));
            }
        });

        Self { address }
    }
}

/// Serves one connection until the client closes it.
fn serve(mut socket: TcpStream, model: &Mutex<ReferenceModel>, ignore_fraud: bool) -> Option<()> {
    let mut login = [0; 54];
    socket.read_exact(&mut login).ok()?;
    socket.write_all(&encode_login_reply("mock")).ok()?;

    let mut frame = [0; TAP_BYTES];
    loop {
        socket.read_exact(&mut frame).ok()?;
        let number = |offset: usize| i32::from_be_bytes(frame[offset..offset + 4].try_into().unwrap());
        let handle = u64::from_be_bytes(frame[22..30].try_into().unwrap());
        let time_ms = i64::from_be_bytes(frame[38..46].try_into().unwrap());
        let tap = Tap { card_id: number(33), time_ms, station_id: number(47) };
        let (mut outcome, mut message) = model.lock().unwrap().evaluate(&tap);

        if ignore_fraud && outcome == Outcome::Fraud {
            outcome = Outcome::Accepted;
            message = "Remaining Balance: 0.00".into();
        }
        if outcome == Outcome::Failed {
            message = "unknown station".into();
        }

        socket.write_all(&response(handle, outcome, &message)).ok()?;
    }
}

fn response(handle: u64, outcome: Outcome, message: &str) -> Vec<u8> {
    if outcome != Outcome::Failed {
        return encode_tap_reply(handle, outcome == Outcome::Accepted, message);
    }

    let mut body = vec![0];
    body.extend_from_slice(&handle.to_be_bytes());
    body.extend_from_slice(&[0x20, 0xff]);
    body.extend_from_slice(&(message.len() as u32).to_be_bytes());
    body.extend_from_slice(message.as_bytes());
    body.extend_from_slice(&[0x80, 0, 0, 0, 0, 0, 0]);
    [&(body.len() as u32).to_be_bytes()[..], &body].concat()
}

impl Contender for Mock {
    fn version(&self) -> String {
        "mock".into()
    }

    fn concurrency(&self) -> Concurrency {
        Concurrency { connections: 3, window: 100 }
    }

    fn load(&mut self, _population: Population) -> anyhow::Result<()> {
        Ok(())
    }

    fn connect(&self) -> anyhow::Result<TcpStream> {
        tollgate::connect(self.address)
    }

    fn codec(&self) -> Box<dyn Codec> {
        Box::new(VoltCodec::new())
    }

    fn process_id(&self) -> u32 {
        std::process::id()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::connection::Connection;
    use crate::load::open_loop::{self, OpenLoop};
    use crate::load::single::{self, Caller};
    use crate::transit::stream::TapStream;
    use crate::verify;

    const SMALL: Population = Population { cards: 1_000 };

    #[test]
    fn correct_contender_passes_verification() {
        let mock = Mock::start(SMALL, false);
        let counts = verify::run(&mock, SMALL, 1, 30_000).unwrap();
        assert_eq!(counts.total(), 30_000);
        assert!(counts.accepted > 0 && counts.rejected > 0 && counts.fraud > 0 && counts.failed > 0);
    }

    #[test]
    fn contender_ignoring_fraud_fails_verification() {
        let mock = Mock::start(SMALL, true);
        let error = verify::run(&mock, SMALL, 1, 30_000).unwrap_err().to_string();
        assert!(error.contains("expected Fraud"), "{error}");
    }

    #[test]
    fn open_loop_completes_every_call() {
        let mock = Mock::start(SMALL, false);
        let mut connections = vec![
            Connection::new(mock.connect().unwrap(), mock.codec()).unwrap(),
            Connection::new(mock.connect().unwrap(), mock.codec()).unwrap(),
        ];
        let mut stream = TapStream::new(1, SMALL);
        let plan = OpenLoop { calls_per_s: 20_000.0, seconds: 0.2 };
        let result = open_loop::run(&plan, &mut || stream.next_tap(), &mut connections).unwrap();
        assert_eq!(result.tally.counts.total(), 4_000);
        assert_eq!(result.tally.latency_ns.len(), 4_000);
    }

    #[test]
    fn single_caller_receives_every_reply() {
        let mock = Mock::start(SMALL, false);
        let mut caller = Caller::new(mock.connect().unwrap(), mock.codec()).unwrap();
        let mut stream = TapStream::new(1, SMALL);
        let tally = single::run(&mut caller, &mut || stream.next_tap(), 60.0, 200).unwrap();
        assert_eq!(tally.counts.total(), 200);
        assert_eq!(tally.counts.failed, 0);
    }
}
