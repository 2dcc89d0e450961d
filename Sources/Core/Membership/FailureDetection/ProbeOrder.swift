import ApusPrimitives

/// The order in which members are probed. Each round probes every member once, in a newly shuffled order (SWIM, section
/// 4.3), so a dead member is probed within two rounds.
struct ProbeOrder: Hashable, Sendable {
    private var names: [NodeName] = []
    /// The index of the next member to probe.
    private var cursor = 0

    var count: Int { names.count }

    /// Inserts a member at a random position, so that its first probe comes no sooner or later than any other member's.
    mutating func insert(_ name: NodeName, using random: inout SeededGenerator) {
        guard !names.contains(name) else { return }
        let index = Int.random(in: 0...names.count, using: &random)
        names.insert(name, at: index)
        if index < cursor { cursor += 1 }
    }

    mutating func remove(_ name: NodeName) {
        guard let index = names.firstIndex(of: name) else { return }
        names.remove(at: index)
        if index < cursor { cursor -= 1 }
    }

    mutating func nextMemberToProbe(using random: inout SeededGenerator) -> NodeName? {
        guard !names.isEmpty else { return nil }
        if cursor >= names.count {
            names.shuffle(using: &random)
            cursor = 0
        }
        defer { cursor += 1 }
        return names[cursor]
    }
}
