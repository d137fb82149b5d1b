//! Account lockout after failed logins. This module performs no I/O and never sees passwords.
//!
//! Failures are counted per user name across all addresses, so distributed guessing gains nothing. However,
//! each address from which the user has logged in has a separate counter, so an attacker cannot lock out a
//! client such as the payment switch by guessing passwords for its name.

use super::verifier::Hash;
use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
};
use tollgate_config::limits;

/// Minimum interval between decoy key derivations. A lockout does not limit them, because a client can vary
/// the name.
const DECOY_EVERY_US: u64 = 20_000;

pub(super) struct LoginAttempts {
    failures_max: u32,
    lockout_us: i64,
    /// The key is the digest of the name, whose length the client controls.
    by_name: BTreeMap<Vec<u8>, Counts>,
    last_decoy_us: i64,
}

/// A login attempt.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) name: &'a str,
    /// The time of the user's last change, or `None` for an unknown user. Unknown users are locked out like
    /// real ones, so that a client cannot distinguish them.
    pub(super) changed_us: Option<i64>,
    pub(super) address: IpAddr,
    /// Whether the replicated accounts list this address for the user.
    pub(super) is_known_address: bool,
    pub(super) now_us: i64,
}

#[derive(Default)]
struct Counts {
    changed_us: Option<i64>,
    unknown_addresses: Count,
    /// Per-address counters, oldest first.
    known_addresses: VecDeque<(IpAddr, Count)>,
}

impl Counts {
    /// Gives an address its own count and returns its index.
    fn add_known(&mut self, address: IpAddr) -> usize {
        debug_assert!(self.known_addresses.iter().all(|(known, _)| *known != address), "duplicate address");

        if self.known_addresses.len() == limits::LOGIN_ADDRESSES_MAX {
            self.known_addresses.pop_front();
        }
        self.known_addresses.push_back((address, Count::default()));
        self.known_addresses.len() - 1
    }
}

#[derive(Clone, Copy, Default)]
struct Count {
    failures: u32,
    /// The time at which the failure count resets.
    expires_us: i64,
}

/// The result of a login attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AttemptOutcome {
    Accepted,
    WrongPassword,
    /// The user is locked out until this time. The password was not checked.
    LockedOut(i64),
}

impl LoginAttempts {
    pub(super) fn new(failures_max: u32, lockout_us: i64) -> LoginAttempts {
        LoginAttempts { failures_max, lockout_us, by_name: BTreeMap::new(), last_decoy_us: 0 }
    }

    /// Returns whether an attempt for a name without a password may spend the CPU time of a real check.
    pub(super) fn admit_decoy(&mut self, now_us: i64) -> bool {
        let is_due = now_us.abs_diff(self.last_decoy_us) >= DECOY_EVERY_US;
        if is_due {
            self.last_decoy_us = now_us;
        }
        is_due
    }

    /// Checks the password with `is_valid`, unless the user is locked out, and updates the failure count.
    pub(super) fn evaluate(
        &mut self,
        attempt: Attempt<'_>,
        is_valid: impl FnOnce() -> bool,
    ) -> AttemptOutcome {
        let Attempt { name, changed_us, address, is_known_address, now_us } = attempt;
        let key = Hash::Sha256.digest(name.as_bytes());
        if !self.by_name.contains_key(&key) {
            // Forget only unknown users, so that a flood of names cannot clear a real user's lockout.
            if self.by_name.len() >= limits::LOGIN_NAMES_MAX {
                self.by_name.retain(|_, counts| counts.changed_us.is_some());
            }
            self.by_name.insert(key.clone(), Counts::default());
        }

        let counts = self.by_name.get_mut(&key).expect("inserted above");
        if counts.changed_us != changed_us {
            // Any change to the user clears the lockout.
            counts.changed_us = changed_us;
            counts.unknown_addresses = Count::default();
            for (_, count) in &mut counts.known_addresses {
                *count = Count::default();
            }
        }

        let mut known = counts.known_addresses.iter().position(|(known, _)| *known == address);
        if known.is_none() && is_known_address {
            known = Some(counts.add_known(address));
        }
        let count = match known {
            Some(index) => &mut counts.known_addresses[index].1,
            None => &mut counts.unknown_addresses,
        };

        let failures = if now_us < count.expires_us { count.failures } else { 0 };
        if failures >= self.failures_max {
            return AttemptOutcome::LockedOut(count.expires_us);
        }
        if !is_valid() {
            *count = Count { failures: failures + 1, expires_us: now_us + self.lockout_us };
            return AttemptOutcome::WrongPassword;
        }

        *count = Count::default();
        if known.is_none() {
            counts.add_known(address);
        }

        AttemptOutcome::Accepted
    }
}

#[cfg(test)]
mod tests {
    use super::{AttemptOutcome::*, *};

    fn ann(host: u8, now_us: i64) -> Attempt<'static> {
        Attempt {
            name: "ann",
            changed_us: Some(0),
            address: [10, 0, 0, host].into(),
            is_known_address: false,
            now_us,
        }
    }

    #[test]
    fn lockout_exempts_known_addresses() {
        let mut attempts = LoginAttempts::new(3, 100);
        assert_eq!(attempts.evaluate(ann(1, 0), || true), Accepted);

        for host in 2..5 {
            assert_eq!(attempts.evaluate(ann(host, 10), || false), WrongPassword);
        }

        assert_eq!(
            attempts.evaluate(ann(9, 20), || panic!("the password must not be checked")),
            LockedOut(110)
        );
        assert_eq!(attempts.evaluate(ann(1, 20), || true), Accepted);
        assert_eq!(attempts.evaluate(ann(9, 109), || true), LockedOut(110));
        assert_eq!(attempts.evaluate(ann(9, 110), || true), Accepted);
    }

    #[test]
    fn successful_login_or_user_change_resets_count() {
        let mut attempts = LoginAttempts::new(2, 100);
        let outcomes =
            [true, false, true, false, false, true].map(|is_valid| attempts.evaluate(ann(1, 0), || is_valid));
        assert_eq!(
            outcomes,
            [Accepted, WrongPassword, Accepted, WrongPassword, WrongPassword, LockedOut(100)]
        );
        assert_eq!(attempts.evaluate(Attempt { changed_us: Some(5), ..ann(1, 6) }, || true), Accepted);
    }

    #[test]
    fn decoy_derivations_are_rate_limited() {
        let mut attempts = LoginAttempts::new(1, 100);
        let admitted = (1_000..2_000).filter(|now_ms| attempts.admit_decoy(now_ms * 1000));
        assert_eq!(admitted.count(), 50);
    }

    #[test]
    fn name_flood_is_bounded_and_preserves_lockouts() {
        let mut attempts = LoginAttempts::new(1, 100);
        attempts.evaluate(ann(1, 0), || false);
        for number in 0..2 * limits::LOGIN_NAMES_MAX {
            attempts.evaluate(Attempt { name: &number.to_string(), changed_us: None, ..ann(1, 0) }, || false);
        }

        assert!(attempts.by_name.len() <= limits::LOGIN_NAMES_MAX);
        assert_eq!(attempts.evaluate(ann(1, 1), || true), LockedOut(100));
    }
}
