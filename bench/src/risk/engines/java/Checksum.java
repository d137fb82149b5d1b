package peers;

/** A checksum of an engine's results: the sum of payment number * position * value. */
public final class Checksum {
    long sum;

    /** Adds one result. For a rule match, the position is the rule number and the value is 1. */
    public void add(long payment, long position, long value) {
        sum += payment * position * value;
    }
}
