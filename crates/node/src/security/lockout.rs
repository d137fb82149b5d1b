//! Account lockout after failed logins. This module performs no I/O and never sees passwords.
//!
//! Failures are counted per user name across all addresses, so distributed guessing gains nothing. However,
//! each address from which the user has logged in has a separate counter, so an attacker cannot lock out a
//! client such as the payment switch by guessing passwords for its name.

use std::{
    collections::{BTreeMap, VecDeque},
    net::IpAddr,
};
use tollgate_config::limits;

pub(super) struct LoginAttempts {
    failures_max: u32,
    lockout_us: i64,
    by_name: BTreeMap<String, Counts>,
}

/// One login that is tried.
#[derive(Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) name: &'a str,
    /// When that user was last changed; `None`: there is no such user, which nobody must be able to tell.
    pub(super) changed_us: Option<i64>,
    pub(super) address: IpAddr,
    /// Whether the replicated accounts list this address for the user.
    pub(super) is_known_address: bool,
    pub(super) now_us: i64,
}

#[derive(Default)]
struct Counts {
    changed_us: Option<i64>,
    of_strangers: Count,
    /// The newest last.
    of_known: VecDeque<(IpAddr, Count)>,
}

impl Counts {
    /// Gives an address its own count and returns its index.
    fn add_known(&mut self, address: IpAddr) -> usize {
        if self.of_known.len() == limits::LOGIN_ADDRESSES_MAX {
            self.of_known.pop_front();
        }
        self.of_known.push_back((address, Count::default()));
        self.of_known.len() - 1
    }
}

#[derive(Clone, Copy, Default)]
struct Count {
    failures: u32,
    /// They are forgotten then.
    end_us: i64,
}

/// What became of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Right,
    Wrong,
    /// The password was not looked at. The lockout ends at this time.
    LockedOut(i64),
}

impl LoginAttempts {
    pub(super) fn new(failures_max: u32, lockout_us: i64) -> LoginAttempts {
        LoginAttempts { failures_max, lockout_us, by_name: BTreeMap::new() }
    }

    /// Asks whether the password is right, unless the user is locked out, and counts the answer.
    pub(super) fn judge(&mut self, attempt: Attempt<'_>, is_right: impl FnOnce() -> bool) -> Verdict {
        let Attempt { name, changed_us, address, is_known_address, now_us } = attempt;
        if !self.by_name.contains_key(name) {
            if self.by_name.len() >= limits::LOGIN_NAMES_MAX {
                self.by_name.retain(|_, counts| counts.changed_us.is_some());
            }
            self.by_name.insert(name.to_string(), Counts::default());
        }
        let counts = self.by_name.get_mut(name).expect("it was just put there");
        if std::mem::replace(&mut counts.changed_us, changed_us) != changed_us {
            counts.of_strangers = Count::default();
            counts.of_known.iter_mut().for_each(|(_, count)| *count = Count::default());
        }
        let known = counts.of_known.iter().position(|(known, _)| *known == address);
        let known = known.or_else(|| is_known_address.then(|| counts.add_known(address)));
        let count = known.map_or(&mut counts.of_strangers, |at| &mut counts.of_known[at].1);
        let failures = if now_us < count.end_us { count.failures } else { 0 };
        if failures >= self.failures_max {
            return Verdict::LockedOut(count.end_us);
        }
        if !is_right() {
            *count = Count { failures: failures + 1, end_us: now_us + self.lockout_us };
            return Verdict::Wrong;
        }
        *count = Count::default();
        if known.is_none() {
            counts.add_known(address);
        }
        Verdict::Right
    }
}

#[cfg(test)]
mod tests {
    use super::{Verdict::*, *};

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
    fn guessing_locks_out_strangers_and_not_the_user_s_own_machine() {
        let mut attempts = LoginAttempts::new(3, 100);
        assert_eq!(attempts.judge(ann(1, 0), || true), Right);
        for host in 2..5 {
            assert_eq!(attempts.judge(ann(host, 10), || false), Wrong);
        }
        assert_eq!(attempts.judge(ann(9, 20), || panic!("no password is looked at")), LockedOut(110));
        assert_eq!(attempts.judge(ann(1, 20), || true), Right);
        assert_eq!(attempts.judge(ann(9, 109), || true), LockedOut(110));
        assert_eq!(attempts.judge(ann(9, 110), || true), Right);
    }

    #[test]
    fn a_right_password_or_a_change_of_the_user_ends_the_count() {
        let mut attempts = LoginAttempts::new(2, 100);
        let verdicts =
            [true, false, true, false, false, true].map(|is_right| attempts.judge(ann(1, 0), || is_right));
        assert_eq!(verdicts, [Right, Wrong, Right, Wrong, Wrong, LockedOut(100)]);
        assert_eq!(attempts.judge(Attempt { changed_us: Some(5), ..ann(1, 6) }, || true), Right);
    }

    #[test]
    fn a_flood_of_names_is_bounded_and_ends_no_lockout() {
        let mut attempts = LoginAttempts::new(1, 100);
        attempts.judge(ann(1, 0), || false);
        for number in 0..2 * limits::LOGIN_NAMES_MAX {
            attempts.judge(Attempt { name: &number.to_string(), changed_us: None, ..ann(1, 0) }, || false);
        }
        assert!(attempts.by_name.len() <= limits::LOGIN_NAMES_MAX);
        assert_eq!(attempts.judge(ann(1, 1), || true), LockedOut(100));
    }
}
