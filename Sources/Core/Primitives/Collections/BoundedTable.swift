/// A bounded map with expiring entries, for keys that come from clients or peers. A table reports its usage to
/// `/metrics`.
///
/// The entries form a linked list in the order in which they were last set, so expired entries and the next entry to
/// evict are at the front. One update expires at most `Limits.tableExpiryBatch` entries, regardless of the table's
/// size.
///
/// The methods are inlinable, because every request between nodes uses a table.
public struct BoundedTable<Key: Hashable & Sendable, Value: Sendable>: Sendable {
    public enum WhenFull: Sendable {
        /// Evicts the least recently set entry.
        case dropOldest
        /// Rejects new keys until an entry is removed or expires.
        case reject
    }

    @usableFromInline typealias Entry = (key: Key, value: Value, setAt: Instant, before: Int?, after: Int?)

    /// The table's name in metrics, such as `lost_links`.
    public let name: String
    public let limit: Int
    /// The time after which an entry expires, counted from when the entry was last set.
    public let age: Duration
    @usableFromInline let whenFull: WhenFull
    /// The number of entries that were evicted or rejected because the table was full.
    @usableFromInline var dropped: UInt64 = 0

    @usableFromInline var indices: [Key: Int] = [:]  // Bound: at most `limit` entries.
    @usableFromInline var entries: [Entry?] = []
    @usableFromInline var free: [Int] = []
    @usableFromInline var first: Int?
    @usableFromInline var last: Int?

    public init(_ name: String, limit: Int, age: Duration, whenFull: WhenFull) {
        self.name = name
        self.limit = limit
        self.age = age
        self.whenFull = whenFull
    }

    public var count: Int { indices.count }

    @inlinable public func value(of key: Key, at now: Instant) -> Value? {
        guard let index = indices[key], let entry = entries[index], now - entry.setAt <= age else { return nil }
        return entry.value
    }

    /// Returns all unexpired entries, least recently set first.
    public func unexpiredEntries(at now: Instant) -> [(key: Key, value: Value)] {
        var found: [(key: Key, value: Value)] = []
        var next = first
        while let index = next, let entry = entries[index] {
            if now - entry.setAt <= age { found.append((entry.key, entry.value)) }
            next = entry.after
        }
        return found
    }

    /// Returns the keys of `unexpiredEntries`. Iterate over these to modify values without copying them.
    public func unexpiredKeys(at now: Instant) -> [Key] { unexpiredEntries(at: now).map(\.key) }

    /// Inserts or replaces an entry. Returns false if the table is full and rejects the key.
    @discardableResult @inlinable public mutating func set(_ key: Key, to value: Value, at now: Instant) -> Bool {
        remove(key)
        removeExpired(at: now)
        if indices.count >= limit {
            dropped += 1
            guard whenFull == .dropOldest, let first, let oldest = entries[first] else { return false }
            remove(oldest.key)
        }
        let entry = Entry(key: key, value: value, setAt: now, before: last, after: nil)
        let index = free.popLast() ?? entries.count
        if index == entries.count { entries.append(entry) } else { entries[index] = entry }
        if let last { entries[last]?.after = index } else { first = index }
        last = index
        indices[key] = index
        return true
    }

    /// Restarts the expiry time of the entry for `key`, without changing its value.
    @inlinable public mutating func resetExpiry(of key: Key, at now: Instant) {
        if let index = indices[key], let entry = entries[index] { set(key, to: entry.value, at: now) }
    }

    /// Modifies an entry's value without changing its expiry time or eviction order.
    @inlinable public mutating func modifyValue(of key: Key, _ change: (inout Value) -> Void) {
        guard let index = indices[key], var entry = entries[index] else { return }
        // Clear the array element first, so that `entry` holds the only reference and changing the value does not copy
        // it.
        entries[index] = nil
        change(&entry.value)
        entries[index] = entry
    }

    @discardableResult @inlinable public mutating func remove(_ key: Key) -> Value? {
        guard let index = indices.removeValue(forKey: key), let entry = entries[index] else { return nil }
        if let before = entry.before { entries[before]?.after = entry.after } else { first = entry.after }
        if let after = entry.after { entries[after]?.before = entry.before } else { last = entry.before }
        entries[index] = nil
        free.append(index)
        return entry.value
    }

    /// Removes up to `Limits.tableExpiryBatch` expired entries.
    @inlinable public mutating func removeExpired(at now: Instant) {
        for _ in 0..<Limits.tableExpiryBatch {
            guard let first, let oldest = entries[first], now - oldest.setAt > age else { return }
            remove(oldest.key)
        }
    }

    public mutating func stats(at now: Instant) -> TableStats {
        removeExpired(at: now)
        return TableStats(name, entries: count, limit: limit, dropped: dropped)
    }
}

/// The usage of a table, for `/metrics` and `status`.
public struct TableStats: Hashable, Sendable {
    public var name: String
    public var entries: Int
    public var limit: Int
    public var dropped: UInt64
    /// Advice for the operator on what to do when the table is full and rejects new entries. Nil if the table evicts
    /// old entries automatically.
    public var remedy: String?

    public init(_ name: String, entries: Int, limit: Int, dropped: UInt64 = 0, remedy: String? = nil) {
        self.name = name
        self.entries = entries
        self.limit = limit
        self.dropped = dropped
        self.remedy = remedy
    }

    /// Returns a warning for `status` if the table is nearly full and has a `remedy`, or nil otherwise.
    ///
    /// - Parameter owner: The name of the node or component that has the table. The warning starts with this name.
    public func capacityWarning(ownerName owner: String) -> String? {
        guard let remedy, entries * 100 >= limit * Limits.tableWarningPercent else { return nil }
        let words = name.split(separator: "_").joined(separator: " ")
        return "\(owner) has \(entries) \(words) and rejects new ones at the limit of \(limit); \(remedy)"
    }
}

extension Limits {
    /// The maximum number of expired entries that one call on a `BoundedTable` removes.
    @usableFromInline static let tableExpiryBatch = 200
    /// The percentage of a table's capacity at which operators get a warning.
    static let tableWarningPercent = 80
}
