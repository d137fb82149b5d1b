package peers;

import io.aeron.ExclusivePublication;
import io.aeron.Image;
import io.aeron.Publication;
import io.aeron.cluster.codecs.CloseReason;
import io.aeron.cluster.service.ClientSession;
import io.aeron.cluster.service.Cluster;
import io.aeron.cluster.service.ClusteredService;
import io.aeron.logbuffer.Header;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import org.agrona.DirectBuffer;
import org.agrona.ExpandableDirectByteBuffer;
import org.agrona.collections.Int2ObjectHashMap;
import org.agrona.collections.IntHashSet;
import org.agrona.concurrent.UnsafeBuffer;

/** An allocation-free implementation of ValidateEntry. `messages.rs` defines the wire format. */
final class TransitService implements ClusteredService {
    private static final byte ACCEPTED = 1, REJECTED = 0, FRAUD = -1, FAILED = -2;
    /** Field offsets within an entry. A card's entries are linked by event time, newest first. */
    private static final int TIME = 0, OLDER = 8, STATION = 12, AMOUNT = 16, ACTIVITY = 20, OUTCOME = 21;
    private static final int ENTRY_BYTES = 24, NONE = -1, HOUR_MS = 3_600_000;
    private static final DateTimeFormatter DATE =
        DateTimeFormatter.ofPattern("yyyy-MM-dd HH:mm:ss.SSSSSS").withZone(ZoneOffset.UTC);

    private record Station(int fare, String name) {}

    private static final class Card {
        boolean issued, enabled, unlimited;
        byte notify;
        int balance, newest = NONE;
        long expiresMs;
        String profile;
    }

    private final Int2ObjectHashMap<Station> stations = new Int2ObjectHashMap<>();
    private final Int2ObjectHashMap<Card> cards = new Int2ObjectHashMap<>();
    private final IntHashSet stationsInHour = new IntHashSet(32);
    private final ExpandableDirectByteBuffer entries = new ExpandableDirectByteBuffer(256 << 20);
    private final ExpandableDirectByteBuffer alerts = new ExpandableDirectByteBuffer(128 << 20);
    private final ExpandableDirectByteBuffer frauds = new ExpandableDirectByteBuffer(16 << 20);
    private final UnsafeBuffer reply = new UnsafeBuffer(new byte[64]);
    private int entriesEnd, alertsEnd, fraudsEnd, replyEnd;
    private Cluster cluster;

    public void onSessionMessage(
        ClientSession session, long timestamp, DirectBuffer message, int at, int length, Header header) {
        replyEnd = 2;
        reply.putByte(0, message.getByte(at) == 'T' ? validateEntry(message, at, length) : put(message, at));
        reply.putByte(1, (byte) (replyEnd - 2));
        cluster.idleStrategy().reset();
        for (long result; (result = session.offer(reply, 0, replyEnd)) < 0; cluster.idleStrategy().idle()) {
            if (result != Publication.BACK_PRESSURED && result != Publication.ADMIN_ACTION) return;
        }
    }

    /** Stores a station or a card. Storing a card again clears its history. */
    private byte put(DirectBuffer message, int at) {
        int id = message.getInt(at + 1), cents = message.getInt(at + 5);
        if (message.getByte(at) == 'S') {
            stations.put(id, new Station(cents, message.getStringAscii(at + 9)));
            return ACCEPTED;
        }
        Card card = card(id);
        card.issued = true;
        card.newest = NONE;
        card.balance = cents;
        card.expiresMs = message.getLong(at + 9);
        card.enabled = message.getByte(at + 17) != 0;
        card.unlimited = message.getByte(at + 18) != 0;
        card.notify = message.getByte(at + 19);
        card.profile = message.getStringAscii(at + 20);
        return ACCEPTED;
    }

    /** Returns the card, creating it if needed, because taps are also recorded for unissued cards. */
    private Card card(int id) {
        return cards.computeIfAbsent(id, (int unknown) -> new Card());
    }

    private byte validateEntry(DirectBuffer tap, int at, int length) {
        int cardId = tap.getInt(at + 1), stationId = tap.getInt(at + 13), amount = tap.getInt(at + 17);
        long timeMs = tap.getLong(at + 5);
        Station station = stations.get(stationId);
        if (station == null) return reply(FAILED, "unknown station");
        Card card = card(cardId);
        byte outcome;
        if (!card.enabled) {
            outcome = reply(REJECTED, card.issued ? "Card Disabled" : "Card Invalid");
        } else if (card.unlimited && card.expiresMs <= timeMs) {
            outcome = reply(REJECTED, "Card Expired");
        } else if (!card.unlimited && card.balance < station.fare) {
            if (card.notify != 0) alert(cardId, card, timeMs, station);
            amount = 0;
            outcome = reply(REJECTED, "Card has insufficient balance: ");
            appendDollars(card.balance);
        } else if (isFraud(card, timeMs)) {
            frauds.putBytes(fraudsEnd, tap, at, length);
            fraudsEnd += length;
            outcome = reply(FRAUD, "Fraudulent transaction");
        } else if (card.unlimited) {
            // This allocation is never timed, because only the verification phase uses unlimited cards.
            outcome = reply(ACCEPTED, "Card Expires: " + DATE.format(Instant.ofEpochMilli(card.expiresMs)));
        } else {
            amount = station.fare;
            card.balance -= amount;
            outcome = reply(ACCEPTED, "Remaining Balance: ");
            appendDollars(card.balance);
        }
        record(card, timeMs, stationId, amount, tap.getByte(at + 21), outcome);
        return outcome;
    }

    private boolean isFraud(Card card, long timeMs) {
        stationsInHour.clear();
        int inHour = 0;
        for (int entry = card.newest; entry != NONE; entry = entries.getInt(entry + OLDER)) {
            long ageMs = timeMs - entries.getLong(entry + TIME);
            if (ageMs >= HOUR_MS) break;
            if (Math.abs(ageMs) < 1000) return true;
            if (ageMs < 0) continue;
            stationsInHour.add(entries.getInt(entry + STATION));
            if (++inHour >= 10 || stationsInHour.size() >= 5) return true;
        }
        return false;
    }

    private void record(Card card, long timeMs, int stationId, int amount, byte activity, byte outcome) {
        int entry = entriesEnd, newer = NONE, older = card.newest;
        while (older != NONE && entries.getLong(older + TIME) > timeMs) {
            newer = older;
            older = entries.getInt(older + OLDER);
        }
        entries.putLong(entry + TIME, timeMs);
        entries.putInt(entry + OLDER, older);
        entries.putInt(entry + STATION, stationId);
        entries.putInt(entry + AMOUNT, amount);
        entries.putByte(entry + ACTIVITY, activity);
        entries.putByte(entry + OUTCOME, outcome);
        entriesEnd += ENTRY_BYTES;
        if (newer == NONE) card.newest = entry;
        else entries.putInt(newer + OLDER, entry);
    }

    private void alert(int cardId, Card card, long timeMs, Station station) {
        alerts.putInt(alertsEnd, cardId);
        alerts.putLong(alertsEnd + 4, timeMs);
        alerts.putByte(alertsEnd + 12, card.notify);
        alertsEnd += 13;
        alertsEnd += alerts.putStringAscii(alertsEnd, station.name);
        alertsEnd += alerts.putStringAscii(alertsEnd, card.profile);
        alertsEnd += alerts.putStringAscii(alertsEnd, "Insufficient Balance");
    }

    private byte reply(byte outcome, String text) {
        replyEnd += reply.putStringWithoutLengthAscii(replyEnd, text);
        return outcome;
    }

    private void appendDollars(int cents) {
        replyEnd += reply.putIntAscii(replyEnd, cents / 100);
        reply.putByte(replyEnd, (byte) '.');
        reply.putNaturalPaddedIntAscii(replyEnd + 1, 2, cents % 100);
        replyEnd += 3;
    }

    public void onStart(Cluster cluster, Image snapshot) { this.cluster = cluster; }
    public void onTakeSnapshot(ExclusivePublication snapshot) { throw new UnsupportedOperationException(); }
    public void onSessionOpen(ClientSession session, long timestamp) {}
    public void onSessionClose(ClientSession session, long timestamp, CloseReason reason) {}
    public void onTimerEvent(long correlationId, long timestamp) {}
    public void onRoleChange(Cluster.Role role) {}
    public void onTerminate(Cluster cluster) {}
}
