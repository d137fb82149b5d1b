//! Connection limits and eviction for a port.
//!
//! Only a client's address and past activity are known, so the least active connection is evicted first:
//!
//! - first, connections that have neither logged in nor sent a request, oldest first;
//! - next, connections that logged in but never made a call;
//! - last, the caller that has been idle longest, if it exceeds the idle threshold.
//!
//! Active callers keep their slots, and the new connection is rejected instead. A few extra slots are
//! reserved for operators, and a new operator connection always gets one.
//!
//! This module performs no I/O. The caller provides the time.

use rustc_hash::FxHashMap;
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv6Addr, SocketAddr},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    },
};
use tokio::task::AbortHandle;

/// The connection limits of a port.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SlotLimits {
    pub(crate) places: usize,
    /// The maximum number of those slots for one remote address.
    pub(crate) per_address: usize,
    /// The number of additional slots reserved for operators.
    pub(crate) for_operators: usize,
    /// Whether the port inspects requests, so that operators may connect from any address. Otherwise they
    /// must connect from the local machine.
    pub(crate) looks_at_requests: bool,
    /// The idle time after which a caller can be evicted, in microseconds.
    pub(crate) silence_us: u64,
}

/// Why a connection got no place, or lost it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Full,
    Address,
    GaveWay,
    Late,
    Login,
    Unreadable,
    Memory,
}

/// The activity of a connection, which the connection updates without locking.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    pub(crate) has_logged_in: AtomicBool,
    /// The time of the last call in microseconds, or 0 if there was none.
    pub(crate) called_us: AtomicU64,
    /// The number of requests in flight, if the port tracks them.
    pub(crate) under_way: AtomicU32,
    /// The task that serves the connection. It is set before the next connection is admitted.
    pub(crate) task: OnceLock<AbortHandle>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Arriving,
    LoggedIn,
    Caller,
}

/// The eviction order: stage, start time of the stage, and connection ID. A stored rank dates from the last
/// time the connection was examined. The actual rank can only have moved later since then.
type EvictionRank = (Stage, u64, u64);

impl Activity {
    fn stage(&self, accepted_us: u64, now_us: u64) -> (Stage, u64) {
        match self.called_us.load(Ordering::Relaxed) {
            _ if self.under_way.load(Ordering::Relaxed) > 0 => (Stage::Caller, now_us),
            0 if self.has_logged_in.load(Ordering::Relaxed) => (Stage::LoggedIn, accepted_us),
            0 => (Stage::Arriving, accepted_us),
            called_us => (Stage::Caller, called_us),
        }
    }
}

struct OccupiedSlot {
    conduct: Arc<Activity>,
    peer: SocketAddr,
    accepted_us: u64,
    rows: Vec<Row>,
    rank: EvictionRank,
}

/// Places that are counted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Row {
    Ordinary,
    Operators,
    Of(IpAddr),
}

/// The connections that hold a slot, in eviction order.
pub(crate) struct SlotTable {
    rules: SlotLimits,
    taken: FxHashMap<u64, OccupiedSlot>,
    rows: FxHashMap<Row, BTreeSet<EvictionRank>>,
    last_id: u64,
}

/// A granted slot, and the connection evicted to free it, if any.
pub(crate) struct SlotGrant {
    pub(crate) id: u64,
    pub(crate) conduct: Arc<Activity>,
    pub(crate) is_operators: bool,
    pub(crate) gone: Option<(SocketAddr, Arc<Activity>)>,
}

/// What counts as one address; `None`: this machine, whose programs, tunnels and proxies are not counted.
/// With IPv6 whoever has an address has its /64.
fn address_of(peer: SocketAddr) -> Option<IpAddr> {
    (!peer.ip().to_canonical().is_loopback()).then(|| network_of(peer.ip()))
}

/// Returns an IPv4 address unchanged, and the /64 prefix of an IPv6 address.
pub(crate) fn network_of(ip: IpAddr) -> IpAddr {
    match ip.to_canonical() {
        IpAddr::V4(ip) => ip.into(),
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
    }
}

impl SlotTable {
    pub(crate) fn new(rules: SlotLimits) -> SlotTable {
        SlotTable { rules, taken: FxHashMap::default(), rows: FxHashMap::default(), last_id: 0 }
    }

    pub(crate) fn rules(&self) -> SlotLimits {
        self.rules
    }

    /// How many connections there are.
    pub(crate) fn count(&self) -> usize {
        self.taken.len()
    }

    /// A place for a newcomer, or why there is none.
    pub(crate) fn give(&mut self, peer: SocketAddr, now_us: u64) -> Result<SlotGrant, Reason> {
        let (rules, address) = (self.rules, address_of(peer));
        let own = address.map(Row::Of);
        let mut rows: Vec<Row> = [Some(Row::Ordinary), own].into_iter().flatten().collect();
        let mut gone = None;
        if let Some(own) = own.filter(|own| self.taken_of(*own) >= rules.per_address) {
            gone = Some(self.make_room(own, rules.silence_us, now_us).ok_or(Reason::Address)?);
        } else if self.taken_of(Row::Ordinary) >= rules.places {
            gone = self.make_room(Row::Ordinary, rules.silence_us, now_us);
            if gone.is_none() {
                if address.is_some() && !rules.looks_at_requests {
                    return Err(Reason::Full);
                }
                rows = vec![Row::Operators];
                if self.taken_of(Row::Operators) >= rules.for_operators {
                    gone = self.make_room(Row::Operators, 0, now_us);
                }
            }
        }
        self.last_id += 1;
        let (id, conduct) = (self.last_id, Arc::<Activity>::default());
        let is_operators = rows == [Row::Operators];
        let rank = (Stage::Arriving, now_us, id);
        for row in &rows {
            self.rows.entry(*row).or_default().insert(rank);
        }
        self.taken
            .insert(id, OccupiedSlot { conduct: conduct.clone(), peer, accepted_us: now_us, rows, rank });
        Ok(SlotGrant { id, conduct, is_operators, gone })
    }

    /// A connection is over; it may have given way before.
    pub(crate) fn leave(&mut self, id: u64) -> Option<(SocketAddr, Arc<Activity>)> {
        let taken = self.taken.remove(&id)?;
        for row in &taken.rows {
            let order = self.rows.get_mut(row).expect("it stands there");
            order.remove(&taken.rank);
            if order.is_empty() {
                self.rows.remove(row);
            }
        }
        Some((taken.peer, taken.conduct))
    }

    fn taken_of(&self, row: Row) -> usize {
        self.rows.get(&row).map_or(0, BTreeSet::len)
    }

    /// Takes the place of whoever gives way first, if somebody has to. Each caller is looked at once in
    /// `silence_us`, however many newcomers there are.
    fn make_room(&mut self, row: Row, silence_us: u64, now_us: u64) -> Option<(SocketAddr, Arc<Activity>)> {
        loop {
            let rank @ (stage, since_us, id) = *self.rows.get(&row)?.first()?;
            if stage == Stage::Caller && now_us.saturating_sub(since_us) < silence_us {
                return None;
            }
            let taken = self.taken.get_mut(&id).expect("whoever stands in a row has a place");
            let (stage, since_us) = taken.conduct.stage(taken.accepted_us, now_us);
            if (stage, since_us, id) == rank {
                return self.leave(id);
            }
            taken.rank = (stage, since_us, id);
            for row in &taken.rows {
                let order = self.rows.get_mut(row).expect("it stands there");
                order.remove(&rank);
                order.insert((stage, since_us, id));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENCE: u64 = 1000;

    struct World {
        places: SlotTable,
        now_us: u64,
    }

    impl World {
        fn new(places: usize, per_address: usize) -> World {
            let rules = SlotLimits {
                places,
                per_address,
                for_operators: 2,
                looks_at_requests: false,
                silence_us: SILENCE,
            };
            World { places: SlotTable::new(rules), now_us: 1 }
        }

        /// Whoever had to go is told by his port.
        fn come(&mut self, peer: &str) -> (Result<SlotGrant, Reason>, Option<u16>) {
            self.now_us += 1;
            let given = self.places.give(peer.parse().expect("an address"), self.now_us);
            let gone = given.as_ref().ok().and_then(|given| Some(given.gone.as_ref()?.0.port()));
            (given, gone)
        }

        #[track_caller]
        fn given(&mut self, peer: &str) -> SlotGrant {
            let (given, gone) = self.come(peer);
            assert_eq!(gone, None, "{peer}");
            given.unwrap_or_else(|reason| panic!("{peer}: {reason:?}"))
        }

        fn call(&self, given: &SlotGrant) {
            given.conduct.called_us.store(self.now_us, Ordering::Relaxed);
        }
    }

    #[test]
    fn whoever_did_least_gives_way_first() {
        let mut world = World::new(4, 4);
        let [caller, logged_in, _silent, later] =
            ["10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3", "10.0.0.4:4"].map(|peer| world.given(peer));
        world.call(&caller);
        logged_in.conduct.has_logged_in.store(true, Ordering::Relaxed);
        assert_eq!(world.come("10.0.0.5:5").1, Some(3), "the oldest of those that said nothing");
        world.call(&later);
        let (newest, gone) = world.come("10.0.0.6:6");
        assert_eq!(gone, Some(5));
        world.call(&newest.expect("a place"));
        assert_eq!(world.come("10.0.0.7:7").1, Some(2), "it never called");
        assert_eq!(world.places.count(), 4);
    }

    #[test]
    fn callers_keep_their_places_until_they_are_silent_for_long() {
        let mut world = World::new(2, 2);
        let callers = ["10.0.0.1:1", "10.0.0.2:2"].map(|peer| world.given(peer));
        callers.iter().for_each(|caller| world.call(caller));
        assert_eq!(world.come("10.0.0.3:3").0.err(), Some(Reason::Full));
        world.now_us += SILENCE;
        world.call(&callers[0]);
        callers[1].conduct.under_way.store(1, Ordering::Relaxed);
        assert_eq!(
            world.come("10.0.0.3:3").0.err(),
            Some(Reason::Full),
            "one calls, one waits for an answer"
        );
        callers[1].conduct.under_way.store(0, Ordering::Relaxed);
        world.call(&callers[1]);
        world.now_us += SILENCE;
        assert_eq!(world.come("10.0.0.3:3").1, Some(1), "the other one got its answer later");
    }

    #[test]
    fn one_address_takes_no_more_than_its_share() {
        let mut world = World::new(10, 2);
        let callers = ["10.0.0.1:1", "10.0.0.1:2"].map(|peer| world.given(peer));
        assert_eq!(world.come("10.0.0.1:3").1, Some(1), "of its own");
        world.call(&callers[1]);
        let (third, gone) = world.come("[::ffff:10.0.0.1]:4");
        assert_eq!(gone, Some(3), "the same address in another form");
        world.call(&third.expect("a place"));
        assert_eq!(world.come("10.0.0.1:5").0.err(), Some(Reason::Address));
        world.given("10.0.0.2:6");
        ["[2001:db8::1]:7", "[2001:db8::2]:8"].iter().for_each(|peer| drop(world.given(peer)));
        assert_eq!(world.come("[2001:db8::3]:9").1, Some(7), "a /64 is one address");
        ["127.0.0.1:10", "127.0.0.1:11", "127.0.0.1:12"].iter().for_each(|peer| drop(world.given(peer)));
    }

    #[test]
    fn an_operator_always_gets_in() {
        let mut world = World::new(1, 1);
        let caller = world.given("10.0.0.1:1");
        world.call(&caller);
        let operators = ["127.0.0.1:2", "[::1]:3"].map(|peer| world.given(peer));
        operators.iter().for_each(|operator| world.call(operator));
        assert!(operators.iter().all(|operator| operator.is_operators) && !caller.is_operators);
        assert_eq!(world.come("127.0.0.1:4").1, Some(2), "the one who was silent longest");
        assert_eq!(world.come("10.0.0.2:5").0.err(), Some(Reason::Full));
        world.places.rules.looks_at_requests = true;
        assert_eq!(world.come("10.0.0.2:5").1, Some(4), "he sent nothing yet");
    }

    #[test]
    fn a_place_is_free_again_when_its_connection_ends() {
        let mut world = World::new(1, 1);
        let caller = world.given("10.0.0.1:1");
        world.call(&caller);
        assert!(world.places.leave(caller.id).is_some() && world.places.leave(caller.id).is_none());
        assert!(world.places.rows.is_empty() && world.places.count() == 0);
        world.given("10.0.0.2:2");
    }
}
