import ApusPrimitives

/// The task types that workers have served in this cluster, as known to one node. Every node stores them, so that tasks
/// of a known type can be submitted while no worker is running.
///
/// Nodes exchange all of their entries, and the entry with the later timestamp wins. Deleted types remain as
/// tombstones, so that a node that missed a deletion does not restore the type when it returns.
struct WorkerTypes: Hashable, Sendable {
    struct Entry: Hashable, Sendable {
        var name: String
        /// When the type was last served, declared or deleted.
        var at: Timestamp
        var isDeleted: Bool
        /// Whether a client has declared the type and no worker has served it yet. If so, `at` is the time of the
        /// declaration.
        var isDeclared = false
    }

    private(set) var entries: [String: Entry] = [:]  // Bound: at most twice `Limits.workerTypes` entries.
    /// The number of times that a worker's task type was rejected because of `Limits.workerTypes`.
    private(set) var rejectedCount: UInt64 = 0

    var served: Set<String> { Set(entries.values.lazy.filter { !$0.isDeleted }.map(\.name)) }
    /// All entries including tombstones, sorted by name.
    var all: [Entry] { entries.values.indexSorted { $0.name < $1.name } }

    /// Returns when the type was declared, or nil if the type is unknown or a worker has served it.
    func declarationTime(ofType name: String) -> Timestamp? {
        entries[name].flatMap { $0.isDeclared && !$0.isDeleted ? $0.at : nil }
    }

    /// Declares those of `typeNames` that are not yet known.
    ///
    /// - Returns: the new entries, and the types that were rejected because of the type limit.
    mutating func declareTypes(_ typeNames: [String], at now: Timestamp) -> (added: [Entry], refused: [String]) {
        let unknown = Set(typeNames).filter { entries[$0]?.isDeleted ?? true }.indexSorted()
        let capacity = unknown.isEmpty ? 0 : max(0, Limits.workerTypes - served.count)  // Holds: both are small.
        let updates = unknown.prefix(capacity).map {
            Entry(name: $0, at: nextTimestamp(forType: $0, now: now), isDeleted: false, isDeclared: true)
        }
        return (mergeReturningChanges(updates), Array(unknown.dropFirst(capacity)))
    }

    /// Records that a worker serves these types. Known types are never rejected.
    ///
    /// - Parameter age: the age after which the timestamp of a known type is renewed. Nil means never.
    /// - Returns: the new or changed entries, and the types that were rejected because of the type limit.
    mutating func markServed(
        _ typeNames: [String], at now: Timestamp, renewingAfter age: Duration?
    ) -> (added: [Entry], refused: [String]) {
        let unknown = Set(typeNames).filter { entries[$0]?.isDeleted ?? true }.indexSorted()
        let capacity = unknown.isEmpty ? 0 : max(0, Limits.workerTypes - served.count)  // Holds: both are small.
        let old = Set(typeNames).filter { name in
            guard let entry = entries[name], !entry.isDeleted else { return false }
            return entry.isDeclared || age.map { now - entry.at > $0 } ?? false
        }
        let updates = unknown.prefix(capacity) + old.indexSorted()
        let overflow = Array(unknown.dropFirst(capacity))
        rejectedCount += UInt64(overflow.count)  // Holds: a 64-bit count cannot overflow.
        return (
            mergeReturningChanges(
                updates.map { Entry(name: $0, at: nextTimestamp(forType: $0, now: now), isDeleted: false) }), overflow
        )
    }

    /// Returns the types that no worker has served for longer than `age`, in ascending order.
    func typesIdle(longerThan age: Duration, at now: Timestamp) -> [String] {
        entries.values.filter { !$0.isDeleted && now - $0.at > age }.map(\.name).indexSorted()
    }

    /// Replaces a type with a tombstone and returns the tombstone. Returns nil if the type is unknown or already
    /// deleted.
    mutating func deleteType(named name: String, at now: Timestamp) -> Entry? {
        guard let known = entries[name], !known.isDeleted else { return nil }
        return mergeReturningChanges([Entry(name: name, at: nextTimestamp(forType: name, now: now), isDeleted: true)])
            .first
    }

    /// Returns a timestamp later than that of the type's existing entry, even if the node that wrote that entry had a
    /// faster clock.
    private func nextTimestamp(forType name: String, now: Timestamp) -> Timestamp {
        max(now, entries[name].map { $0.at + .milliseconds(1) } ?? now)  // Holds: timestamp arithmetic saturates.
    }

    /// Merges entries, keeping the entry with the later timestamp for each type. Returns the entries that were new or
    /// newer than the existing ones.
    mutating func mergeReturningChanges(_ incomingEntries: [Entry]) -> [Entry] {
        let updates = incomingEntries.filter { other in
            guard let known = entries[other.name] else { return true }
            return (known.at, known.isDeleted ? 1 : 0) < (other.at, other.isDeleted ? 1 : 0)
        }
        for entry in updates { entries[entry.name] = entry }
        let surplus = entries.count - 2 * Limits.workerTypes  // Holds: both are small.
        guard surplus > 0 else { return updates }
        // Evict the oldest tombstones first, because all nodes have received them by now.
        let oldest = entries.values.indexSorted { ($0.isDeleted ? 0 : 1, $0.at) < ($1.isDeleted ? 0 : 1, $1.at) }
        for entry in oldest.prefix(surplus) { entries[entry.name] = nil }
        return updates
    }
}

// The format of the file `task-types`: one line per type, with its state, its timestamp in milliseconds and its name.
extension WorkerTypes {
    var fileBytes: [UInt8] {
        let lines = all.map { entry in
            let state = entry.isDeleted ? "forgotten" : entry.isDeclared ? "declared" : "served"
            return "\(state) \(entry.at.milliseconds) \(entry.name)\n"
        }
        return Array(lines.joined().utf8)
    }

    /// Parses the file `task-types`, skipping malformed lines. Skipping is safe because workers list their types in
    /// every request.
    init(fileBytes bytes: [UInt8]) {
        for line in bytes.split(separator: UInt8(ascii: "\n")) {
            let fields = line.split(separator: UInt8(ascii: " "), maxSplits: 2)
            guard fields.count == 3,
                let time = Int64(String(decoding: fields[1], as: UTF8.self)).flatMap({ Timestamp(validating: $0) }),
                let name = String(validating: fields[2], as: UTF8.self), name.utf8.count <= Limits.nameBytes
            else { continue }
            let isDeleted = fields[0].elementsEqual("forgotten".utf8)
            let isDeclared = fields[0].elementsEqual("declared".utf8)
            guard isDeleted || isDeclared || fields[0].elementsEqual("served".utf8) else { continue }
            _ = mergeReturningChanges([Entry(name: name, at: time, isDeleted: isDeleted, isDeclared: isDeclared)])
        }
    }
}

extension Limits {
    static let workerTypesBytes = 1 << 20
}
