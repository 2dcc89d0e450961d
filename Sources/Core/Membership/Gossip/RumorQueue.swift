import ApusPrimitives

/// The membership updates (rumors) that wait to be gossiped, ordered by fewest transmissions and then newest first. A
/// rumor is dropped when it reaches the retransmit limit.
///
/// A new rumor replaces older rumors about the same node name, with two exceptions:
/// - Suspicions that different nodes report about the same generation and incarnation are all kept, because they
///   confirm each other.
/// - A suspicion with proof that the process exited is kept together with the rumor that declares the process dead.
struct RumorQueue: Hashable, Sendable {
    private struct Entry: Hashable, Sendable {
        let rumor: Rumor
        let bytes: Int
        let order: UInt64
        var transmissions = 0

        func precedes(_ other: Entry) -> Bool {
            transmissions != other.transmissions ? transmissions < other.transmissions : order > other.order
        }
    }

    /// The entries in sending order.
    private var entries: [Entry] = []
    private var nextOrder: UInt64 = 0
    let capacity: Int

    init(capacity: Int = GossipLimits.rumors) { self.capacity = capacity }

    var isEmpty: Bool { entries.isEmpty }
    var count: Int { entries.count }
    var rumors: [Rumor] { entries.map(\.rumor) }

    mutating func enqueue(_ rumor: Rumor) {
        entries.removeAll { Self.doesRumorReplace(rumor, queuedRumor: $0.rumor) }
        if entries.count >= capacity { entries.removeLast() }
        // The newest unsent rumor has the highest priority.
        entries.insert(Entry(rumor: rumor, bytes: rumor.encodedBytes, order: nextOrder), at: 0)
        nextOrder += 1
    }

    private static func doesRumorReplace(_ rumor: Rumor, queuedRumor old: Rumor) -> Bool {
        guard old.subject.name == rumor.subject.name else { return false }
        switch (rumor, old) {
        case (.suspect(let id, let incarnation, let accuser, _), .suspect(let other, let before, let first, _)):
            return id != other || incarnation != before || accuser == first
        case (.suspect(let id, _, _, _), .dead(let other, _, _, _)): return id != other
        default: return true
        }
    }

    /// Returns the highest-priority rumors that together fit in `budget` bytes, and counts one transmission for each.
    /// Drops the rumors that have reached `retransmitLimit`.
    mutating func takeRumorsToSend(maxBytes budget: Int, retransmitLimit: Int, excluding alreadyIncluded: [Rumor] = [])
        -> [Rumor]
    {
        var selected: [Rumor] = []
        var remaining = budget
        for index in entries.indices
        where entries[index].bytes <= remaining && !alreadyIncluded.contains(entries[index].rumor) {
            guard selected.count + alreadyIncluded.count < GossipMessage.maximumRumors else { break }
            remaining -= entries[index].bytes
            entries[index].transmissions += 1
            selected.append(entries[index].rumor)
        }
        if !selected.isEmpty {
            entries.removeAll { $0.transmissions >= retransmitLimit }
            entries.sort { $0.precedes($1) }
        }
        return selected
    }

    mutating func removeAll() { entries.removeAll() }

    func contains(_ rumor: Rumor) -> Bool { entries.contains { $0.rumor == rumor } }
}
