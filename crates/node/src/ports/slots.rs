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
    pub(crate) capacity: usize,
    /// The maximum number of slots for one remote address.
    pub(crate) per_address: usize,
    /// The number of additional slots reserved for operators.
    pub(crate) reserved: usize,
    /// Whether the port can recognize operators by their requests. If so, reserved slots are available from
    /// any address; otherwise, only from the local machine.
    pub(crate) inspects_requests: bool,
    /// The idle time after which a caller can be evicted, in microseconds.
    pub(crate) idle_us: u64,
}

/// The reason a connection was rejected or closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Full,
    Address,
    Evicted,
    TimedOut,
    Login,
    InvalidData,
    Memory,
}

/// The activity of a connection, which the connection updates without locking.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    pub(crate) has_logged_in: AtomicBool,
    /// The time of the last call in microseconds, or 0 if there was none.
    pub(crate) last_call_us: AtomicU64,
    /// The number of requests in flight, if the port tracks them.
    pub(crate) in_flight: AtomicU32,
    /// The task that serves the connection. It is set before the next connection is admitted.
    pub(crate) task: OnceLock<AbortHandle>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Arriving,
    LoggedIn,
    Caller,
}

/// The eviction order: stage, start time of the stage, and connection ID. Stored ranks are updated lazily, so
/// a connection's actual rank may be higher, but never lower.
type EvictionRank = (Stage, u64, u64);

impl Activity {
    fn stage(&self, accepted_us: u64, now_us: u64) -> (Stage, u64) {
        match self.last_call_us.load(Ordering::Relaxed) {
            _ if self.in_flight.load(Ordering::Relaxed) > 0 => (Stage::Caller, now_us),
            0 if self.has_logged_in.load(Ordering::Relaxed) => (Stage::LoggedIn, accepted_us),
            0 => (Stage::Arriving, accepted_us),
            last_call_us => (Stage::Caller, last_call_us),
        }
    }
}

struct OccupiedSlot {
    activity: Arc<Activity>,
    peer: SocketAddr,
    accepted_us: u64,
    pools: Vec<Pool>,
    rank: EvictionRank,
}

/// A group of slots that share a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Pool {
    Ordinary,
    Operators,
    Address(IpAddr),
}

/// The connections that hold a slot, in eviction order.
pub(crate) struct SlotTable {
    limits: SlotLimits,
    occupied: FxHashMap<u64, OccupiedSlot>,
    pools: FxHashMap<Pool, BTreeSet<EvictionRank>>,
    last_id: u64,
}

/// A granted slot, and the connection evicted to free it, if any.
pub(crate) struct SlotGrant {
    pub(crate) id: u64,
    pub(crate) activity: Arc<Activity>,
    pub(crate) is_reserved: bool,
    pub(crate) evicted: Option<(SocketAddr, Arc<Activity>)>,
}

/// Returns the key for the per-address limit, which is the /64 prefix for IPv6. Returns `None` for loopback,
/// so local programs, tunnels and proxies are exempt.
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
    pub(crate) fn new(limits: SlotLimits) -> SlotTable {
        SlotTable { limits, occupied: FxHashMap::default(), pools: FxHashMap::default(), last_id: 0 }
    }

    pub(crate) fn limits(&self) -> SlotLimits {
        self.limits
    }

    /// Returns the number of open connections.
    pub(crate) fn count(&self) -> usize {
        self.occupied.len()
    }

    /// Grants a slot to a new connection, evicting another connection if necessary.
    pub(crate) fn acquire(&mut self, peer: SocketAddr, now_us: u64) -> Result<SlotGrant, Reason> {
        let limits = self.limits;
        let address = address_of(peer);
        let address_pool = address.map(Pool::Address);

        let mut pools: Vec<Pool> = [Some(Pool::Ordinary), address_pool].into_iter().flatten().collect();
        let mut evicted = None;
        // An address at its limit can displace only its own connections.
        if let Some(address_pool) = address_pool
            && self.pool_size(address_pool) >= limits.per_address
        {
            evicted = Some(self.evict_one(address_pool, limits.idle_us, now_us).ok_or(Reason::Address)?);
        } else if self.pool_size(Pool::Ordinary) >= limits.capacity {
            evicted = self.evict_one(Pool::Ordinary, limits.idle_us, now_us);
            if evicted.is_none() {
                // All ordinary slots have active callers, so only a possible operator is admitted.
                if address.is_some() && !limits.inspects_requests {
                    return Err(Reason::Full);
                }

                pools = vec![Pool::Operators];
                if self.pool_size(Pool::Operators) >= limits.reserved {
                    evicted = self.evict_one(Pool::Operators, 0, now_us);
                }
            }
        }

        self.last_id += 1;
        let id = self.last_id;
        let activity = Arc::<Activity>::default();
        let is_reserved = pools == [Pool::Operators];
        let rank = (Stage::Arriving, now_us, id);
        for pool in &pools {
            self.pools.entry(*pool).or_default().insert(rank);
        }

        self.occupied
            .insert(id, OccupiedSlot { activity: activity.clone(), peer, accepted_us: now_us, pools, rank });
        Ok(SlotGrant { id, activity, is_reserved, evicted })
    }

    /// Frees a slot. Returns `None` if its connection was already evicted.
    pub(crate) fn release(&mut self, id: u64) -> Option<(SocketAddr, Arc<Activity>)> {
        let occupied = self.occupied.remove(&id)?;
        for pool in &occupied.pools {
            let order = self.pools.get_mut(pool).expect("the slot is in each of its pools");
            let was_ranked = order.remove(&occupied.rank);
            debug_assert!(was_ranked, "a pool has an outdated rank for slot {id}");
            if order.is_empty() {
                self.pools.remove(pool);
            }
        }

        Some((occupied.peer, occupied.activity))
    }

    fn pool_size(&self, pool: Pool) -> usize {
        self.pools.get(&pool).map_or(0, BTreeSet::len)
    }

    /// Evicts the lowest-ranked connection in `pool`, unless all are active. Each caller is re-ranked at most
    /// once per `idle_us`, regardless of the connection rate.
    fn evict_one(&mut self, pool: Pool, idle_us: u64, now_us: u64) -> Option<(SocketAddr, Arc<Activity>)> {
        loop {
            let rank @ (stage, since_us, id) = *self.pools.get(&pool)?.first()?;
            if stage == Stage::Caller && now_us.saturating_sub(since_us) < idle_us {
                return None;
            }

            let occupied = self.occupied.get_mut(&id).expect("every ranked connection holds a slot");
            let (stage, since_us) = occupied.activity.stage(occupied.accepted_us, now_us);
            let current = (stage, since_us, id);
            if current == rank {
                return self.release(id);
            }

            // The connection was active after it was ranked, so another one may now be the lowest.
            occupied.rank = current;
            for pool in &occupied.pools {
                let order = self.pools.get_mut(pool).expect("the slot is in each of its pools");
                let was_ranked = order.remove(&rank);
                debug_assert!(was_ranked, "a pool has an outdated rank for slot {id}");
                order.insert(current);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE_US: u64 = 1000;

    struct Fixture {
        table: SlotTable,
        now_us: u64,
    }

    impl Fixture {
        fn new(capacity: usize, per_address: usize) -> Fixture {
            let limits =
                SlotLimits { capacity, per_address, reserved: 2, inspects_requests: false, idle_us: IDLE_US };
            Fixture { table: SlotTable::new(limits), now_us: 1 }
        }

        /// Connects `peer`. Returns the result and the port number of the evicted connection, if any.
        fn connect(&mut self, peer: &str) -> (Result<SlotGrant, Reason>, Option<u16>) {
            self.now_us += 1;
            let grant = self.table.acquire(peer.parse().expect("an address"), self.now_us);
            let evicted = grant.as_ref().ok().and_then(|grant| Some(grant.evicted.as_ref()?.0.port()));
            (grant, evicted)
        }

        #[track_caller]
        fn grant(&mut self, peer: &str) -> SlotGrant {
            let (grant, evicted) = self.connect(peer);
            assert_eq!(evicted, None, "{peer}");
            grant.unwrap_or_else(|reason| panic!("{peer}: {reason:?}"))
        }

        fn call(&self, grant: &SlotGrant) {
            grant.activity.last_call_us.store(self.now_us, Ordering::Relaxed);
        }
    }

    #[test]
    fn least_active_connection_is_evicted_first() {
        let mut fixture = Fixture::new(4, 4);
        let [caller, logged_in, _silent, later] =
            ["10.0.0.1:1", "10.0.0.2:2", "10.0.0.3:3", "10.0.0.4:4"].map(|peer| fixture.grant(peer));
        fixture.call(&caller);
        logged_in.activity.has_logged_in.store(true, Ordering::Relaxed);
        assert_eq!(fixture.connect("10.0.0.5:5").1, Some(3), "the oldest silent connection is evicted");

        fixture.call(&later);
        let (newest, evicted) = fixture.connect("10.0.0.6:6");
        assert_eq!(evicted, Some(5));

        fixture.call(&newest.expect("a slot"));
        assert_eq!(fixture.connect("10.0.0.7:7").1, Some(2), "the connection without calls is evicted");
        assert_eq!(fixture.table.count(), 4);
    }

    #[test]
    fn callers_are_evicted_only_after_idle_threshold() {
        let mut fixture = Fixture::new(2, 2);
        let callers = ["10.0.0.1:1", "10.0.0.2:2"].map(|peer| fixture.grant(peer));
        for caller in &callers {
            fixture.call(caller);
        }
        assert_eq!(fixture.connect("10.0.0.3:3").0.err(), Some(Reason::Full));
        fixture.now_us += IDLE_US;
        fixture.call(&callers[0]);
        callers[1].activity.in_flight.store(1, Ordering::Relaxed);
        assert_eq!(
            fixture.connect("10.0.0.3:3").0.err(),
            Some(Reason::Full),
            "one caller is active and the other has a request in flight"
        );

        callers[1].activity.in_flight.store(0, Ordering::Relaxed);
        fixture.call(&callers[1]);
        fixture.now_us += IDLE_US;
        assert_eq!(fixture.connect("10.0.0.3:3").1, Some(1), "the other caller was active more recently");
    }

    #[test]
    fn per_address_limit_is_enforced() {
        let mut fixture = Fixture::new(10, 2);
        let callers = ["10.0.0.1:1", "10.0.0.1:2"].map(|peer| fixture.grant(peer));
        assert_eq!(fixture.connect("10.0.0.1:3").1, Some(1), "a connection from the same address is evicted");

        fixture.call(&callers[1]);
        let (third, evicted) = fixture.connect("[::ffff:10.0.0.1]:4");
        assert_eq!(evicted, Some(3), "the same address in another form");

        fixture.call(&third.expect("a slot"));
        assert_eq!(fixture.connect("10.0.0.1:5").0.err(), Some(Reason::Address));

        fixture.grant("10.0.0.2:6");
        for peer in ["[2001:db8::1]:7", "[2001:db8::2]:8"] {
            fixture.grant(peer);
        }
        assert_eq!(fixture.connect("[2001:db8::3]:9").1, Some(7), "a /64 is one address");
        for peer in ["127.0.0.1:10", "127.0.0.1:11", "127.0.0.1:12"] {
            fixture.grant(peer);
        }
    }

    #[test]
    fn operator_always_gets_slot() {
        let mut fixture = Fixture::new(1, 1);
        let caller = fixture.grant("10.0.0.1:1");
        fixture.call(&caller);

        let operators = ["127.0.0.1:2", "[::1]:3"].map(|peer| fixture.grant(peer));
        for operator in &operators {
            fixture.call(operator);
        }
        assert!(operators.iter().all(|operator| operator.is_reserved) && !caller.is_reserved);
        assert_eq!(fixture.connect("127.0.0.1:4").1, Some(2), "the operator idle for longest is evicted");
        assert_eq!(fixture.connect("10.0.0.2:5").0.err(), Some(Reason::Full));

        fixture.table.limits.inspects_requests = true;
        assert_eq!(fixture.connect("10.0.0.2:5").1, Some(4), "the connection without requests is evicted");
    }

    #[test]
    fn slot_is_freed_on_disconnect() {
        let mut fixture = Fixture::new(1, 1);
        let caller = fixture.grant("10.0.0.1:1");
        fixture.call(&caller);
        assert!(fixture.table.release(caller.id).is_some() && fixture.table.release(caller.id).is_none());
        assert!(fixture.table.pools.is_empty() && fixture.table.count() == 0);
        fixture.grant("10.0.0.2:2");
    }
}
