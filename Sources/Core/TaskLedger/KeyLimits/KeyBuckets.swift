import ApusPrimitives

/// The token buckets of rate-limited keys. A full bucket has no state, so a key's new home starts with a full one.
struct KeyBuckets: Sendable {
    private struct Refill: Ordered, Comparable {
        let at: Instant
        let limited: LimitedKey

        var key: Refill { self }
        static func < (a: Refill, b: Refill) -> Bool { (a.at, a.limited) < (b.at, b.limited) }
    }

    /// The number of missing tokens, and when the next one is added.
    private var buckets: [LimitedKey: (spent: Int, refillAt: Instant)] = [:]  // Bound: one entry per recent start.
    private var refills = SortedChunks<Refill>()  // Bound: one entry per element of `buckets`.

    var count: Int { buckets.count }
    var nextRefill: Instant? { refills.first?.at }

    func tokens(of key: LimitedKey, limits: KeyLimits) -> Int {
        limits.rate == nil ? .max : limits.burst - (buckets[key]?.spent ?? 0)
    }

    mutating func spendTokens(_ count: Int, of key: LimitedKey, limits: KeyLimits, at now: Instant) {
        guard limits.rate != nil, count > 0 else { return }
        let bucket = buckets[key] ?? (0, now + limits.interval)
        setBucket(of: key, spent: min(bucket.spent + count, limits.burst), refillAt: bucket.refillAt)
    }

    /// Refills the bucket that is due first, and returns its key. Returns nil if no bucket is due.
    mutating func refillNextBucket(at now: Instant, limits: [String: KeyLimits]) -> LimitedKey? {
        guard let refill = refills.first, refill.at <= now else { return nil }
        let (key, interval) = (refill.limited, limits[refill.limited.queue]?.interval ?? .nanoseconds(1))
        let tokens = Int((now - refill.at).nanoseconds / interval.nanoseconds) + 1
        setBucket(of: key, spent: (buckets[key]?.spent ?? 0) - tokens, refillAt: refill.at + interval * tokens)
        return key
    }

    /// Applies changed rates. Spent tokens stay spent, and the next one arrives one new interval after the last.
    mutating func changeRates(from old: [String: KeyLimits], to new: [String: KeyLimits]) {
        for (key, bucket) in buckets {
            guard let before = old[key.queue], case let after = new[key.queue] ?? KeyLimits(), before.rate != after.rate
            else { continue }
            setBucket(
                of: key, spent: after.rate == nil ? 0 : min(bucket.spent, after.burst),
                refillAt: bucket.refillAt + (after.interval - before.interval))
        }
    }

    private mutating func setBucket(of key: LimitedKey, spent: Int, refillAt: Instant) {
        if let old = buckets.removeValue(forKey: key) { refills.remove(Refill(at: old.refillAt, limited: key)) }
        guard spent > 0 else { return }
        buckets[key] = (spent, refillAt)
        refills.insert(Refill(at: refillAt, limited: key))
    }
}

extension KeyLimits {
    /// The size of the token bucket: a tenth of a second's starts, rounded down, and at least one.
    fileprivate var burst: Int { max(1, Int(rate ?? 0) / 10_000) }

    /// The time in which the bucket gains one token, rounded up.
    fileprivate var interval: Duration {
        let thousandths = Int64(max(1, rate ?? 1))
        return .nanoseconds((1_000_000_000_000 + thousandths - 1) / thousandths)
    }
}
