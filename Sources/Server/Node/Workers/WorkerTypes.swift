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
        var isForgotten: Bool
        /// No worker has served it yet: a client has said that it is declared in code, and `at` is when.
        var isDeclared = false
    }

    private(set) var entries: [String: Entry] = [:]  // Bound: twice `Limits.workerTypes`.
    /// How often a worker was told that there is no room for a type.
    private(set) var refused: UInt64 = 0

    var served: Set<String> { Set(entries.values.lazy.filter { !$0.isForgotten }.map(\.name)) }
    /// Ascending by name.
    var all: [Entry] { entries.values.sorted { $0.name < $1.name } }

    /// When the type was declared; nil: a worker has served it, or nobody knows it.
    func declaredAt(_ name: String) -> Timestamp? {
        entries[name].flatMap { $0.isDeclared && !$0.isForgotten ? $0.at : nil }
    }

    /// - Returns: those that are news, and those that there is no room for.
    mutating func declare(_ names: [String], at now: Timestamp) -> (news: [Entry], refused: [String]) {
        let unknown = Set(names).filter { entries[$0]?.isForgotten ?? true }.sorted()
        let room = unknown.isEmpty ? 0 : max(0, Limits.workerTypes - served.count)  // Holds: both count what is here.
        let news = unknown.prefix(room).map {
            Entry(name: $0, at: later(of: $0, now), isForgotten: false, isDeclared: true)
        }
        return (merge(news), Array(unknown.dropFirst(room)))
    }

    /// What is known is served in any case.
    ///
    /// - Parameter age: after this it is news again that a type is served; nil: never.
    /// - Returns: those that are news, and those that there is no room for.
    mutating func serve(
        _ names: [String], at now: Timestamp, renewingAfter age: Duration?
    ) -> (news: [Entry], refused: [String]) {
        let unknown = Set(names).filter { entries[$0]?.isForgotten ?? true }.sorted()
        let room = unknown.isEmpty ? 0 : max(0, Limits.workerTypes - served.count)  // Holds: both count what is here.
        let old = Set(names).filter { name in
            guard let entry = entries[name], !entry.isForgotten else { return false }
            return entry.isDeclared || age.map { now - entry.at > $0 } ?? false
        }
        let news = unknown.prefix(room) + old.sorted()
        let rest = Array(unknown.dropFirst(room))
        refused += UInt64(rest.count)  // Holds: a count.
        return (merge(news.map { Entry(name: $0, at: later(of: $0, now), isForgotten: false) }), rest)
    }

    /// Those that no worker has served for so long, ascending.
    func idle(for age: Duration, at now: Timestamp) -> [String] {
        entries.values.filter { !$0.isForgotten && now - $0.at > age }.map(\.name).sorted()
    }

    /// - Returns: nil: no worker has served it.
    mutating func forget(_ name: String, at now: Timestamp) -> Entry? {
        guard let known = entries[name], !known.isForgotten else { return nil }
        return merge([Entry(name: name, at: later(of: name, now), isForgotten: true)]).first
    }

    /// Later than what it takes back, whatever the clock of that node said.
    private func later(of name: String, _ now: Timestamp) -> Timestamp {
        max(now, entries[name].map { $0.at + .milliseconds(1) } ?? now)  // Holds: times saturate.
    }

    /// - Returns: those that were news.
    mutating func merge(_ others: [Entry]) -> [Entry] {
        let news = others.filter { other in
            guard let known = entries[other.name] else { return true }
            return (known.at, known.isForgotten ? 1 : 0) < (other.at, other.isForgotten ? 1 : 0)
        }
        for entry in news { entries[entry.name] = entry }
        let surplus = entries.count - 2 * Limits.workerTypes  // Holds: both count what is here.
        guard surplus > 0 else { return news }
        // The oldest of what is forgotten goes first: all nodes have heard of it.
        let oldest = entries.values.sorted { ($0.isForgotten ? 0 : 1, $0.at) < ($1.isForgotten ? 0 : 1, $1.at) }
        for entry in oldest.prefix(surplus) { entries[entry.name] = nil }
        return news
    }
}

// As a file: a line for each, with its time and its name.
extension WorkerTypes {
    var fileBytes: [UInt8] {
        let lines = all.map { entry in
            let word = entry.isForgotten ? "forgotten" : entry.isDeclared ? "declared" : "served"
            return "\(word) \(entry.at.milliseconds) \(entry.name)\n"
        }
        return Array(lines.joined().utf8)
    }

    /// What makes no sense is left out: a worker that asks again names its types.
    init(_ bytes: [UInt8]) {
        for line in bytes.split(separator: UInt8(ascii: "\n")) {
            let words = line.split(separator: UInt8(ascii: " "), maxSplits: 2)
            guard words.count == 3,
                let time = Int64(String(decoding: words[1], as: UTF8.self)).flatMap({ Timestamp(outside: $0) }),
                let name = String(validating: words[2], as: UTF8.self), name.utf8.count <= Limits.nameBytes
            else { continue }
            let isForgotten = words[0].elementsEqual("forgotten".utf8)
            let isDeclared = words[0].elementsEqual("declared".utf8)
            guard isForgotten || isDeclared || words[0].elementsEqual("served".utf8) else { continue }
            _ = merge([Entry(name: name, at: time, isForgotten: isForgotten, isDeclared: isDeclared)])
        }
    }
}

extension Limits {
    static let workerTypesBytes = 1 << 20
}
