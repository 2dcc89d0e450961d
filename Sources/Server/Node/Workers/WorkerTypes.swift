import ApusPrimitives

/// The types of tasks that workers have served in this cluster, as far as a node has heard. Every node keeps them: a task can be
/// submitted from then on, also while no worker is there.
///
/// Nodes tell each other all that they know. Of two that differ about a type the later word counts, so one that was forgotten while
/// a node was away does not come back with it.
struct WorkerTypes: Hashable, Sendable {
    struct Entry: Hashable, Sendable {
        var name: String
        /// When a worker served it, or a client had it forgotten.
        var at: Timestamp
        var isDeleted: Bool
        /// No worker has served it yet: a client has said that it is declared in code, and `at` is when.
        var isDeclared = false
    }

    private(set) var entries: [String: Entry] = [:]  // Bound: twice `Limits.workerTypes`.
    /// How often a worker was told that there is no room for a type.
    private(set) var rejectedCount: UInt64 = 0

    var served: Set<String> { Set(entries.values.lazy.filter { !$0.isDeleted }.map(\.name)) }
    /// Ascending by name.
    var all: [Entry] { entries.values.sorted { $0.name < $1.name } }

    /// When the type was declared; nil: a worker has served it, or nobody knows it.
    func declaredAt(_ name: String) -> Timestamp? {
        entries[name].flatMap { $0.isDeclared && !$0.isDeleted ? $0.at : nil }
    }

    /// - Returns: those that are news, and those that there is no room for.
    mutating func declare(_ names: [String], at now: Timestamp) -> (added: [Entry], refused: [String]) {
        let unknown = Set(names).filter { entries[$0]?.isDeleted ?? true }.sorted()
        let capacity = unknown.isEmpty ? 0 : max(0, Limits.workerTypes - served.count)  // Holds: both count what is here.
        let updates = unknown.prefix(capacity).map {
            Entry(name: $0, at: nextTimestamp(for: $0, now), isDeleted: false, isDeclared: true)
        }
        return (merge(updates), Array(unknown.dropFirst(capacity)))
    }

    /// What is known is served in any case.
    ///
    /// - Parameter age: after this it is news again that a type is served; nil: never.
    /// - Returns: those that are news, and those that there is no room for.
    mutating func markServed(
        _ names: [String], at now: Timestamp, renewingAfter age: Duration?
    ) -> (added: [Entry], refused: [String]) {
        let unknown = Set(names).filter { entries[$0]?.isDeleted ?? true }.sorted()
        let capacity = unknown.isEmpty ? 0 : max(0, Limits.workerTypes - served.count)  // Holds: both count what is here.
        let old = Set(names).filter { name in
            guard let entry = entries[name], !entry.isDeleted else { return false }
            return entry.isDeclared || age.map { now - entry.at > $0 } ?? false
        }
        let updates = unknown.prefix(capacity) + old.sorted()
        let overflow = Array(unknown.dropFirst(capacity))
        rejectedCount += UInt64(overflow.count)  // Holds: a count.
        return (merge(updates.map { Entry(name: $0, at: nextTimestamp(for: $0, now), isDeleted: false) }), overflow)
    }

    /// Those that no worker has served for so long, ascending.
    func idleTypes(for age: Duration, at now: Timestamp) -> [String] {
        entries.values.filter { !$0.isDeleted && now - $0.at > age }.map(\.name).sorted()
    }

    /// - Returns: nil: no worker has served it.
    mutating func delete(_ name: String, at now: Timestamp) -> Entry? {
        guard let known = entries[name], !known.isDeleted else { return nil }
        return merge([Entry(name: name, at: nextTimestamp(for: name, now), isDeleted: true)]).first
    }

    /// Later than what it takes back, whatever the clock of that node said.
    private func nextTimestamp(for name: String, _ now: Timestamp) -> Timestamp {
        max(now, entries[name].map { $0.at + .milliseconds(1) } ?? now)  // Holds: times saturate.
    }

    /// - Returns: those that were news.
    mutating func merge(_ others: [Entry]) -> [Entry] {
        let updates = others.filter { other in
            guard let known = entries[other.name] else { return true }
            return (known.at, known.isDeleted ? 1 : 0) < (other.at, other.isDeleted ? 1 : 0)
        }
        for entry in updates { entries[entry.name] = entry }
        let surplus = entries.count - 2 * Limits.workerTypes  // Holds: both count what is here.
        guard surplus > 0 else { return updates }
        // The oldest of what is forgotten goes first: all nodes have heard of it.
        let oldest = entries.values.sorted { ($0.isDeleted ? 0 : 1, $0.at) < ($1.isDeleted ? 0 : 1, $1.at) }
        for entry in oldest.prefix(surplus) { entries[entry.name] = nil }
        return updates
    }
}

// As a file: a line for each, with its time and its name.
extension WorkerTypes {
    var fileBytes: [UInt8] {
        let lines = all.map { entry in
            let state = entry.isDeleted ? "forgotten" : entry.isDeclared ? "declared" : "served"
            return "\(state) \(entry.at.milliseconds) \(entry.name)\n"
        }
        return Array(lines.joined().utf8)
    }

    /// What makes no sense is left out: a worker that asks again names its types.
    init(_ bytes: [UInt8]) {
        for line in bytes.split(separator: UInt8(ascii: "\n")) {
            let fields = line.split(separator: UInt8(ascii: " "), maxSplits: 2)
            guard fields.count == 3,
                let time = Int64(String(decoding: fields[1], as: UTF8.self)).flatMap({ Timestamp(validating: $0) }),
                let name = String(validating: fields[2], as: UTF8.self), name.utf8.count <= Limits.nameBytes
            else { continue }
            let isDeleted = fields[0].elementsEqual("forgotten".utf8)
            let isDeclared = fields[0].elementsEqual("declared".utf8)
            guard isDeleted || isDeclared || fields[0].elementsEqual("served".utf8) else { continue }
            _ = merge([Entry(name: name, at: time, isDeleted: isDeleted, isDeclared: isDeclared)])
        }
    }
}

extension Limits {
    static let workerTypesBytes = 1 << 20
}
