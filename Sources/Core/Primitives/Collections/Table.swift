/// Names that come from outside, with what is known of them. It has a bound, an age, and a figure for `/metrics`.
///
/// Its entries stand in a line, the one that was set last at the end. So those that are too old stand first, and so does the one that
/// has to go for room. No change looks at more than `Limits.tableStep` entries, however many there are.
///
/// It is inlinable, since each request between nodes goes through one.
public struct Table<Key: Hashable & Sendable, Value: Sendable>: Sendable {
    public enum WhenFull: Sendable {
        /// The one that was set longest ago makes room.
        case dropOldest
        /// Nothing new is taken until something is removed, or too old.
        case reject
    }

    @usableFromInline typealias Entry = (key: Key, value: Value, setAt: Instant, before: Int?, after: Int?)

    /// As the metrics have it: `lost_links`.
    public let name: String
    public let limit: Int
    /// An entry that has not been set for longer is none.
    public let age: Duration
    @usableFromInline let whenFull: WhenFull
    /// Entries that went, or were not taken, for lack of room.
    @usableFromInline var dropped: UInt64 = 0

    @usableFromInline var indices: [Key: Int] = [:]  // Bound: `limit`.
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

    /// All that are not too old, the one that was set longest ago first.
    public func unexpiredEntries(at now: Instant) -> [(key: Key, value: Value)] {
        var found: [(key: Key, value: Value)] = []
        var next = first
        while let index = next, let entry = entries[index] {
            if now - entry.setAt <= age { found.append((entry.key, entry.value)) }
            next = entry.after
        }
        return found
    }

    /// - Returns: false: it is full.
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

    /// As if it were set again.
    @inlinable public mutating func renew(_ key: Key, at now: Instant) {
        if let index = indices[key], let entry = entries[index] { set(key, to: entry.value, at: now) }
    }

    /// It keeps its place in the line.
    @inlinable public mutating func update(_ key: Key, _ change: (inout Value) -> Void) {
        guard let index = indices[key], var entry = entries[index] else { return }
        // Else the change would copy what is in it.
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

    /// Removes some of those that are too old.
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

/// How full a table is, for `/metrics` and `status`.
public struct TableStats: Hashable, Sendable {
    public var name: String
    public var entries: Int
    public var limit: Int
    public var dropped: UInt64
    /// What a person can do against a table that refuses; nil: it makes room by itself.
    public var remedy: String?

    public init(_ name: String, entries: Int, limit: Int, dropped: UInt64 = 0, remedy: String? = nil) {
        self.name = name
        self.entries = entries
        self.limit = limit
        self.dropped = dropped
        self.remedy = remedy
    }

    /// A sentence for `status`, if there is little room left.
    ///
    /// - Parameter owner: whose table it is.
    public func capacityWarning(for owner: String) -> String? {
        guard let remedy, entries * 100 >= limit * Limits.tableWarningPercent else { return nil }
        let words = name.split(separator: "_").joined(separator: " ")
        return "\(owner) has \(entries) \(words) and rejects new ones at the limit of \(limit); \(remedy)"
    }
}

extension Limits {
    /// Entries of a table that one call goes through.
    @usableFromInline static let tableExpiryBatch = 200
    /// Percent of a table from which on people are warned.
    static let tableWarningPercent = 80
}
