//! Penalties, rewards and tags. A *ledger* stores entries per *holder* (an entity key). Each entry has an
//! expiry time, a reason, and the user or decision that created it.
//!
//! Balances are computed from the entries and never stored. Decay therefore needs no timer, and revoking an
//! entry fully undoes it.
//!
//! Entries start and expire by an *as-of time*, which is the transaction's time except in an import backlog
//! (see [`super::backlog`]).

use super::{
    backlog::has_started,
    buffers::with_key,
    ownership::{Purpose, check_holder},
    routing::key_footprint,
    stored_decision::IdentifiedDecision,
    system_tables::{IndexKey, Partitions, find_by_id, id_of, random_id},
};
use crate::model::{
    DataSources, DecisionId, EntityPath, Ledger, LedgerKind, Policies, clip, decision_id, hex, iso,
    json_message, parse_id, text_of,
};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::ops::Bound;
use tollgate_procedures::{
    Footprint,
    abort::Abort,
    builtin::tables::{Tables, TollgateActiveLedgers, TollgateLedgers, TollgateLedgersRef},
    system_call::{message, system_call},
    transaction::{MultiTx, Tx},
};
use tollgate_schema::{
    catalog::TableId, ring::Ring, row::RowRef, suggest::did_you_mean, timestamp::MICROS_PER_DAY, types::Type,
};
use tollgate_storage::{
    Store, key,
    tier::{Direction, RowStream},
    typed::Access,
};
use utoipa::ToSchema;

/// The highest allowed cap. Each entry has at least one point, so this also bounds the entries that a rule
/// reads.
pub(crate) const POINTS_MAX: i64 = 10_000;

/// The maximum number of entries in a response.
pub(crate) const SHOWN_MAX: usize = 200;

/// The index numbers of the ledger table. The table of active entries has only the first.
pub(super) const BY_HOLDER: usize = 0;
const BY_STATE: usize = 1;

/// The time for which an expired entry remains in the table of active entries. It equals that table's TTL.
const GRACE_US: i64 = 600_000_000;

/// Returns the table that has the entries that cover `as_of_us`, given the IDs of the system tables. An old
/// backlog reads the table of all entries, which can move to disk, so it cannot exhaust memory.
#[inline]
pub(super) fn table_as_of(tables: &[TableId], as_of_us: i64, now_us: i64) -> TableId {
    // The margin allows for a clock that is set back.
    let is_recent = as_of_us > now_us - GRACE_US / 2;
    tables[usize::from(if is_recent { TollgateActiveLedgers::ID } else { TollgateLedgers::ID })]
}

message! {
    /// The state of a ledger entry.
    // The discriminant is stored in rows.
    #[derive(Serialize, Deserialize, ToSchema)]
    #[serde(rename_all = "lowercase")]
    #[schema(as = LedgerEntryState)]
    enum EntryState {
        Given,
        /// Under appeal. The entry stays active while the appeal is pending.
        Appealed,
        Upheld,
        Revoked,
    }
}

const STATES: [(EntryState, &str); 4] = [
    (EntryState::Given, "given"),
    (EntryState::Appealed, "appealed"),
    (EntryState::Upheld, "upheld"),
    (EntryState::Revoked, "revoked"),
];

/// A holder's balance and latest entries in one ledger.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct HolderStatement {
    /// The entity key.
    pub holder: String,
    /// The current points, after decay and the ledger's cap.
    pub balance: i64,
    /// The entries that expire last, including expired and revoked ones.
    pub entries: Vec<LedgerEntry>,
}

/// The oldest ledger entries with a pending appeal.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct PendingAppeals {
    pub entries: Vec<LedgerEntry>,
}

/// A penalty, reward or tag.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct LedgerEntry {
    /// The entry ID.
    pub entry: String,
    /// The entity key.
    pub holder: String,
    /// The creation time.
    pub at: String,
    /// The expiration time.
    pub until: String,
    /// The original points.
    pub points: i64,
    /// The current points after decay, or 0 if the entry is expired or revoked.
    pub worth: i64,
    /// The ID of the decision that created the entry.
    pub decision: Option<String>,
    /// The rule that created the entry.
    pub rule: Option<String>,
    /// The reason for the entry. It is masked if it may contain personal data.
    pub reason: Option<String>,
    /// The user who created a manual entry.
    pub author: Option<String>,
    pub state: Option<EntryState>,
    /// The reason for the appeal.
    pub appeal: Option<String>,
    /// The reason for upholding or revoking the entry.
    pub ruling: Option<String>,
    /// The user who upheld or revoked the entry.
    pub ruled_by: Option<String>,
}

json_message!(HolderStatement, PendingAppeals);

#[derive(Clone, Copy, Default)]
pub(crate) struct NewEntry<'a> {
    pub(crate) id: DecisionId,
    pub(crate) holder: &'a str,
    pub(crate) points: i64,
    pub(crate) duration_us: i64,
    pub(crate) decision: Option<&'a DecisionId>,
    pub(crate) rule: Option<&'a str>,
    pub(crate) counterpart: Option<&'a str>,
    pub(crate) reason: Option<&'a str>,
    pub(crate) author: Option<&'a str>,
}

impl NewEntry<'_> {
    pub(crate) fn write(self, tx: &mut Tx<'_>, ledger: &str, as_of_us: i64) -> Result<(), Abort> {
        let at = tx.now_us();
        tx.tollgate_ledgers().insert(TollgateLedgers {
            id: &self.id,
            ledger,
            holder: clip(self.holder),
            at,
            until: as_of_us + self.duration_us,
            points: self.points,
            decision: self.decision.map(|id| &id[..]),
            rule_name: self.rule.map(clip),
            counterpart: self.counterpart.map(clip),
            reason: self.reason.map(clip),
            author: self.author,
            state: EntryState::Given as i8,
            appeal: None,
            ruling: None,
            ruled_by: None,
            revoked_at: None,
            retained_until: at + self.duration_us,
        })?;

        copy_to_active(tx, &self.id)
    }
}

/// Makes a new or changed entry visible to rules, unless it has expired.
pub fn copy_to_active(tx: &mut Tx<'_>, id: &[u8]) -> Result<(), Abort> {
    let table = tx.tables()[usize::from(TollgateActiveLedgers::ID)];
    let was_active = tx.tollgate_active_ledgers().delete(id)?;

    let Some(entry) = tx.read().tollgate_ledgers().get(id) else { return Ok(()) };
    if was_active || entry.until() > tx.now_us() - GRACE_US {
        let row = RowRef::from(entry).to_buf();
        tx.store_mut().insert(table, row.as_ref())?;
    }

    Ok(())
}

/// Returns a holder's entries that expire after `after_us`, including revoked ones. `table` holds either all
/// entries, mostly on disk, or the active ones.
pub fn entries<'s>(
    store: &'s Store,
    table: TableId,
    ledger: &str,
    holder: &str,
    after_us: i64,
) -> impl Iterator<Item = TollgateLedgersRef<'s>> + use<'s> {
    IndexKey::new(ledger)
        .text(clip(holder))
        .rows(store, table, BY_HOLDER, after_us)
        .map(TollgateLedgersRef::from)
}

/// Returns `false` only if the holder has no entries, which is the common case. This is much faster than
/// [`entries`].
#[inline]
pub(crate) fn may_have_entries(store: &Store, table: TableId, ledger: &str, holder: &str) -> bool {
    with_key(|key| {
        key::push_text(Some(ledger.as_bytes()), key);
        key::push_text(Some(clip(holder).as_bytes()), key);
        store.index_may_have(table, BY_HOLDER, key)
    })
}

/// Returns the entries of all holders.
pub(crate) fn all_entries<'s>(
    store: &'s Store,
    table: TableId,
    ledger: &str,
) -> impl Iterator<Item = TollgateLedgersRef<'s>> + use<'s> {
    IndexKey::new(ledger).all(store, table, BY_HOLDER).map(TollgateLedgersRef::from)
}

/// Returns all entries of a ledger that are in `state`, oldest first.
fn entries_in_state<'s>(
    store: &'s Store,
    table: TableId,
    ledger: &str,
    state: EntryState,
) -> impl Iterator<Item = TollgateLedgersRef<'s>> + use<'s> {
    IndexKey::new(ledger).state(state as i8).rows(store, table, BY_STATE, 0).map(TollgateLedgersRef::from)
}

/// Returns whether an entry covers `as_of_us` and is not revoked.
pub fn is_active(entry: &TollgateLedgersRef<'_>, as_of_us: i64) -> bool {
    has_started(given_us(entry), as_of_us) && as_of_us < entry.until() && entry.revoked_at().is_none()
}

/// Returns the as-of time at which an entry was given.
pub fn given_us(entry: &TollgateLedgersRef<'_>) -> i64 {
    entry.until() - (entry.retained_until() - entry.at())
}

/// Revokes all entries of a holder that expire after `as_of_us`.
pub(crate) fn revoke_all(
    tx: &mut Tx<'_>,
    ledger: &str,
    holder: &str,
    as_of_us: i64,
    reason: Option<&str>,
    author: Option<&str>,
) -> Result<(), Abort> {
    let table = table_as_of(tx.tables(), as_of_us, tx.now_us());
    let unexpired = entries(tx.store(), table, ledger, holder, as_of_us);
    let active = unexpired.filter(|entry| entry.revoked_at().is_none());
    let ids: Vec<_> = active.map(|entry| id_of(entry.id())).collect();
    ids.iter().try_for_each(|id| set_state(tx, id, EntryState::Revoked, reason, author))
}

pub fn set_state(
    tx: &mut Tx<'_>,
    id: &DecisionId,
    state: EntryState,
    reason: Option<&str>,
    author: Option<&str>,
) -> Result<(), Abort> {
    debug_assert!(state != EntryState::Given, "an entry cannot return to its initial state");

    let now_us = tx.now_us();
    tx.tollgate_ledgers().update(id, |entry| {
        entry.set_state(state as i8);
        if state == EntryState::Appealed {
            entry.set_appeal(reason.map(clip));
        } else {
            entry.set_ruling(reason.map(clip));
            entry.set_ruled_by(author);
            entry.set_revoked_at((state == EntryState::Revoked).then_some(now_us));
        }
    })?;

    copy_to_active(tx, id)
}

impl Ledger {
    /// Returns a holder's points. `table` is the result of [`table_as_of`].
    pub(crate) fn balance(&self, store: &Store, table: TableId, holder: &str, as_of_us: i64) -> i64 {
        if !may_have_entries(store, table, &self.full_name, holder) {
            return 0;
        }

        let mut entries = entries(store, table, &self.full_name, holder, as_of_us);
        match self.kind {
            LedgerKind::Tag => entries.any(|entry| is_active(&entry, as_of_us)).into(),
            _ => entries.map(|entry| self.current_points(&entry, as_of_us)).sum::<i64>().min(self.max_points),
        }
    }

    /// Returns an entry's points after decay. Rounds up, so an active entry always has at least one point.
    fn current_points(&self, entry: &TollgateLedgersRef<'_>, as_of_us: i64) -> i64 {
        if !is_active(entry, as_of_us) {
            return 0;
        }
        if !self.decays {
            return entry.points();
        }

        // Points times microseconds can exceed 64 bits.
        let lifetime_us = (entry.until() - given_us(entry)).max(1) as u128;
        let remaining_us = ((entry.until() - as_of_us) as u128).min(lifetime_us);
        (entry.points() as u128 * remaining_us).div_ceil(lifetime_us) as i64
    }

    /// Adds an entry with as many of its points as the caps allow. Returns whether an entry was added.
    pub(crate) fn add_entry(
        &self,
        tx: &mut Tx<'_>,
        mut new: NewEntry<'_>,
        as_of_us: i64,
    ) -> Result<bool, Abort> {
        let store = tx.store();
        let table = table_as_of(tx.tables(), as_of_us, tx.now_us());
        let expiring_after = |time_us| {
            entries(store, table, &self.full_name, new.holder, time_us)
                .filter(|entry| has_started(given_us(entry), as_of_us))
        };

        // A counterpart earns nothing if it is blank, is the holder, or already has an unexpired entry.
        let is_farmed = new.counterpart.is_some_and(|other| {
            let letters = |text| str::trim(text).chars().flat_map(char::to_lowercase);
            let is_same = |known| letters(known).eq(letters(clip(other)));
            is_same("")
                || is_same(new.holder)
                || expiring_after(as_of_us).any(|entry| entry.counterpart().is_some_and(is_same))
        });

        let headroom = match self.kind {
            // Renew a tag only after 1% of its lifetime, so that a flood of events cannot fill the ledger.
            LedgerKind::Tag => {
                let mut fresh = expiring_after(as_of_us + new.duration_us / 100 * 99);
                let is_tagged = fresh.any(|entry| is_active(&entry, as_of_us));
                i64::from(!is_tagged)
            }
            // Entries that expire soon do not count toward the cap. If they did, a new offense by a holder at
            // the cap would go unrecorded, and the balance would soon drop to zero despite that offense.
            LedgerKind::Penalty => {
                let lasting = expiring_after(as_of_us + new.duration_us / 2);
                let points: i64 = lasting.map(|entry| self.current_points(&entry, as_of_us)).sum();
                self.max_points - points
            }
            LedgerKind::Reward => self.max_points - self.balance(store, table, new.holder, as_of_us),
        };

        new.points = if is_farmed { 0 } else { new.points.min(headroom) };
        if let Some(cap) = self.max_points_per_day.filter(|_| new.points > 0) {
            new.points = new.points.min(self.daily_headroom(store, table, new.holder, cap, as_of_us));
        }

        // Rules derive an entry's ID from its cause, so an existing ID means that it was already applied.
        if new.points <= 0 || tx.read().tollgate_ledgers().find(&new.id).is_some() {
            return Ok(false);
        }

        new.write(tx, &self.full_name, as_of_us)?;
        Ok(true)
    }

    /// Returns the part of `cap` that a holder has not received in the last 24 hours.
    fn daily_headroom(&self, store: &Store, table: TableId, holder: &str, cap: i64, as_of_us: i64) -> i64 {
        let since_us = as_of_us - MICROS_PER_DAY;
        let unexpired = entries(store, table, &self.full_name, holder, as_of_us);

        // Expired entries may be on disk, so they are read only if the others leave any headroom.
        let expired = std::iter::once_with(|| {
            let [from, to] = [since_us, as_of_us].map(|until_us| {
                let mut bound = IndexKey::new(&self.full_name).text(clip(holder)).into_bytes();
                key::push_integer(until_us, Type::Timestamp, &mut bound);
                bound
            });
            store.index_range(self.table, BY_HOLDER, Bound::Excluded(&from), Bound::Included(&to))
        });

        let mut headroom = cap;
        for entry in unexpired.chain(expired.flatten().map(TollgateLedgersRef::from)) {
            // Revoked rewards count toward the daily cap, so they cannot be earned again. Revoked penalties
            // do not, so the next offense is still penalized.
            let is_revoked = entry.revoked_at().is_some();
            let is_recent = given_us(&entry) > since_us && has_started(given_us(&entry), as_of_us);
            if is_recent && (self.kind == LedgerKind::Reward || !is_revoked) {
                headroom -= entry.points();
            }

            if headroom <= 0 {
                return 0;
            }
        }

        headroom
    }

    /// Streams all entries of a holder, latest expiry first, without keeping those from disk in memory.
    fn history<'s>(&self, store: &'s Store, holder: &str) -> RowStream<'s> {
        let key = IndexKey::new(&self.full_name).text(clip(holder)).into_bytes();
        let bound = Bound::Included(&key[..]);
        store.reader(self.table).index_range(BY_HOLDER, bound, bound, Direction::Backward)
    }

    fn statement(&self, tx: &Tx<'_>, holder: String) -> HolderStatement {
        let now_us = tx.now_us();
        let latest = self.history(tx.store(), &holder).take(SHOWN_MAX);
        let entries = latest.map(|row| self.describe(&TollgateLedgersRef::from(row.row()), now_us)).collect();
        let balance = self.balance(tx.store(), self.active_table, &holder, now_us);
        HolderStatement { balance, holder, entries }
    }

    fn describe(&self, entry: &TollgateLedgersRef<'_>, now_us: i64) -> LedgerEntry {
        LedgerEntry {
            entry: hex(&id_of(entry.id())),
            holder: entry.holder().to_string(),
            at: iso(given_us(entry)),
            until: iso(entry.until()),
            points: entry.points(),
            worth: self.current_points(entry, now_us),
            decision: entry.decision().map(|id| hex(&id_of(id))),
            rule: entry.rule_name().map(String::from),
            reason: entry.reason().map(String::from),
            author: entry.author().map(String::from),
            state: STATES.get(entry.state() as usize).map(|(state, _)| *state),
            appeal: entry.appeal().map(String::from),
            ruling: entry.ruling().map(String::from),
            ruled_by: entry.ruled_by().map(String::from),
        }
    }
}

/// Revokes all rewards of the entities in an event that was labeled as fraud.
pub fn revoke_rewards(
    sources: &DataSources,
    partitions: &mut Partitions<'_, '_>,
    fraud: &IdentifiedDecision<'_>,
) -> Result<(), Abort> {
    // The backlog that contains the event may have yet to reach the expiry of its rewards.
    let as_of_us = fraud.decision.extras.backlog_us.unwrap_or(partitions.now_us);

    for entity in &sources.entities {
        let key = &fraud.decision.event[entity.value];
        for ledger in entity.ledgers.iter().filter(|ledger| ledger.kind == LedgerKind::Reward) {
            let Some(holder) = text_of(key) else { continue };
            let reason = format!("decision {} was labeled as fraud", hex(&fraud.id));
            let mut tx = partitions.for_key(key);
            revoke_all(&mut tx, &ledger.full_name, &holder, as_of_us, Some(&reason), None)?;
        }
    }

    Ok(())
}

message! {
    /// A reference to a holder's account in a ledger.
    #[derive(Deserialize, utoipa::IntoParams)]
    #[into_params(parameter_in = Path)]
    struct Holding {
        /// The pack name.
        pack: String,
        /// The name of the penalty, reward or tag.
        ledger: String,
        /// The entity key.
        holder: String,
    }
}

system_call! {
    /// Returns a holder's statement: the balance and the latest entries.
    LedgerStatement("@LedgerStatement") -> HolderStatement {
        holding: Holding,
    }
}

system_call! {
    /// Returns the oldest entries with a pending appeal.
    LedgerAppeals("@LedgerAppeals") -> PendingAppeals {
        pack: String,
        ledger: String,
    }
}

system_call! {
    /// Adds a manual entry and returns the holder's statement.
    LedgerAddPoints("@LedgerGive") -> HolderStatement {
        holding: Holding,
        /// The holder's cell key, for an entity that lies within it.
        within: Option<String>,
        points: u32,
        /// The entry's lifetime. Defaults to the ledger's.
        lasts_us: Option<i64>,
        reason: Option<String>,
        author: Option<String>,
        idempotency_key: Option<EntryKey>,
    }
}

message! {
    /// An idempotency key. Release 0.1.0 deduplicates by deriving the entry's ID from it, so the call adds
    /// nothing if such an entry exists.
    struct EntryKey {
        text: String,
        /// Whether a new entry gets such an ID too, because a rolling upgrade is not complete.
        is_stored: bool,
    }
}

system_call! {
    /// Appeals, upholds or revokes entries, and returns the holder's statement.
    LedgerDispute("@LedgerDispute") -> HolderStatement {
        holding: Holding,
        /// The holder's cell key, for an entity that lies within it.
        within: Option<String>,
        /// The entry ID, or `None` for all active or appealed entries.
        entry: Option<String>,
        state: EntryState,
        reason: Option<String>,
        author: Option<String>,
    }
}

fn find<'p>(policies: &'p Policies, pack: &str, name: &str) -> Result<(&'p EntityPath, &'p Ledger), Abort> {
    let ledgers = || policies.ledger_holders();
    let name = format!("{pack}.{name}");

    ledgers().find(|(_, ledger)| ledger.full_name == name).ok_or_else(|| {
        let hint = did_you_mean(&name, ledgers().map(|(_, ledger)| ledger.full_name.as_str()));
        Abort::user(format!("unknown penalty, reward or tag {name}{hint}"))
    })
}

impl Holding {
    pub(crate) fn footprint(&self, policies: &Policies, ring: &Ring) -> Option<Footprint> {
        let (entity, _) = find(policies, &self.pack, &self.ledger).ok()?;
        key_footprint(entity, ring, &self.holder)
    }

    /// Runs `work` in the holder's partition and returns the updated statement.
    fn change(
        &self,
        policies: &Policies,
        tx: &mut MultiTx<'_>,
        purpose: Purpose<'_>,
        work: impl FnOnce(&mut Tx<'_>, &Ledger, &str) -> Result<(), Abort>,
    ) -> Result<HolderStatement, Abort> {
        let (entity, ledger) = find(policies, &self.pack, &self.ledger)?;

        // Parsing the key gives it the spelling under which rules store entries.
        let key = entity.owned_key(tx.ring(), &self.holder)?;
        let holder = key.to_string();

        let is_empty = |tx: &Tx<'_>| ledger.history(tx.store(), &holder).next().is_none();
        if matches!(purpose, Purpose::Write { .. }) || is_empty(&tx.partition_of(key.clone())) {
            check_holder(policies, tx, (&ledger.full_name, &holder), purpose)?;
        }

        let mut tx = tx.partition_of(key);
        work(&mut tx, ledger, &holder)?;
        Ok(ledger.statement(&tx, holder))
    }
}

pub(crate) fn statement(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: LedgerStatement,
) -> Result<HolderStatement, Abort> {
    call.holding.change(policies, tx, Purpose::EmptyRead, |_, _, _| Ok(()))
}

pub(crate) fn appeals(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: LedgerAppeals,
) -> Result<PendingAppeals, Abort> {
    let (_, ledger) = find(policies, &call.pack, &call.ledger)?;
    let now_us = tx.now_us();

    // Each partition returns its oldest first, so the oldest overall are among these prefixes.
    let waiting = tx.stores().iter().flat_map(|store| {
        entries_in_state(store, ledger.table, &ledger.full_name, EntryState::Appealed).take(SHOWN_MAX)
    });
    let mut waiting: Vec<_> = waiting.collect();
    waiting.sort_by_key(|entry| entry.at());

    let entries = waiting.iter().take(SHOWN_MAX).map(|entry| ledger.describe(entry, now_us)).collect();
    Ok(PendingAppeals { entries })
}

/// The number of a holder's latest entries that are checked for a reused idempotency key.
const REUSE_CHECK_ROWS: usize = 1_000;
const HALF_ID: usize = size_of::<DecisionId>() / 2;

pub(crate) fn add_points(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: LedgerAddPoints,
) -> Result<HolderStatement, Abort> {
    let purpose = Purpose::Write { within: call.within.as_deref() };
    call.holding.change(policies, tx, purpose, |tx, ledger, holder| {
        // The first half of the ID hashes the idempotency key, and the second half hashes the request.
        let id = call.idempotency_key.as_ref().map(|key| {
            let hash = |part: serde_json::Value| decision_id(&ledger.full_name, &part.to_string());
            let mut id = hash(json!([key.text, holder]));
            let body = hash(json!([call.points, call.lasts_us, call.reason]));
            id[HALF_ID..].copy_from_slice(&body[HALF_ID..]);
            id
        });

        if let Some(id) = id {
            if tx.read().tollgate_ledgers().get(&id).is_some() {
                return Ok(());
            }

            let mut latest = ledger.history(tx.store(), holder).take(REUSE_CHECK_ROWS);
            if latest.any(|row| TollgateLedgersRef::from(row.row()).id().starts_with(&id[..HALF_ID])) {
                return Err(Abort::user(
                    "the Idempotency-Key was already used with different points, duration or reason; use a \
                     new key",
                ));
            }
        }

        let is_stored = call.idempotency_key.as_ref().is_some_and(|key| key.is_stored);
        let entry = NewEntry {
            id: id.filter(|_| is_stored).unwrap_or_else(|| random_id(tx)),
            holder,
            points: call.points.into(),
            duration_us: call.lasts_us.unwrap_or(ledger.duration_us),
            reason: call.reason.as_deref(),
            author: call.author.as_deref(),
            ..NewEntry::default()
        };

        if ledger.add_entry(tx, entry, tx.now_us())? {
            return Ok(());
        }

        let daily_cap_note =
            if ledger.max_points_per_day.is_some() { " (total or `most_a_day`)" } else { "" };
        Err(Abort::user(format!("{holder} has reached the limit of {}{daily_cap_note}", ledger.full_name)))
    })
}

pub(crate) fn dispute(
    policies: &Policies,
    tx: &mut MultiTx<'_>,
    call: LedgerDispute,
) -> Result<HolderStatement, Abort> {
    use EntryState::{Appealed, Given, Revoked, Upheld};

    let (from, hint): (&[EntryState], _) = match call.state {
        Given => (&[], "an entry cannot return to this state"),
        Appealed => (&[Given], "an entry can be appealed only once"),
        Upheld => (&[Appealed], "no appeal is pending"),
        Revoked => (&[Given, Appealed, Upheld], "the entry is already revoked"),
    };

    let purpose = Purpose::Write { within: call.within.as_deref() };
    call.holding.change(policies, tx, purpose, |tx, ledger, holder| {
        let now_us = tx.now_us();
        let mut has_selected = false;
        let mut ids = Vec::new();

        let store = tx.store();
        let table = ledger.table;
        let name = ledger.full_name.as_str();

        // Neither lookup reads the holder's expired entries, except for pending appeals.
        let selected = match &call.entry {
            Some(id) => Vec::from_iter(
                parse_id(id).and_then(|id| find_by_id(store, table, &id)).map(TollgateLedgersRef::from),
            ),
            None => {
                let active = entries(store, ledger.active_table, name, holder, now_us)
                    .filter(|entry| is_active(entry, now_us));
                // An appeal still needs a ruling after its entry has expired.
                let appealed =
                    entries_in_state(store, table, name, Appealed).filter(|entry| !is_active(entry, now_us));
                active.chain(appealed).collect()
            }
        };

        for entry in selected.iter().filter(|entry| entry.ledger() == name && entry.holder() == clip(holder))
        {
            has_selected = true;
            if from.iter().any(|state| *state as i8 == entry.state()) {
                ids.push(id_of(entry.id()));
            }
        }

        if ids.is_empty() {
            let hint = if has_selected { hint } else { "the entry does not exist or is no longer active" };
            let state = STATES[call.state as usize].1;
            return Err(Abort::user(format!(
                "{holder} has no matching entry in {} that can be {state}: {hint}",
                ledger.full_name
            )));
        }

        for id in &ids {
            set_state(tx, id, call.state, call.reason.as_deref(), call.author.as_deref())?;
        }
        Ok(())
    })
}
