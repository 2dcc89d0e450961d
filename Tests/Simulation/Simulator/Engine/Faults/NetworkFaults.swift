import ApusPrimitives

/// Combines the effects of all active network faults. A path is cut while any effect cuts it.
struct NetworkFaults {
    /// What a path that an effect cuts does with packets.
    fileprivate enum Blocking {
        case dropsAll, dropsLarge, rejects
    }

    /// The effect of one fault on the network.
    struct Effect {
        /// The nodes that may be declared dead because of this fault.
        let nodes: [Int]
        fileprivate var isOn = true
        private let cuts: (_ from: Int, _ to: Int) -> Bool
        private let blocking: Blocking
        private let change: (inout PathSettings) -> Void

        init(_ fault: Fault, victim: Int, nodes count: Int) {
            let all = Array(0..<count)
            // In a two-node cluster, isolating one node also isolates the other.
            let one = count == 2 ? all : [victim]
            blocking =
                switch fault.kind {
                case .refusing: .rejects
                case .largePacketLoss: .dropsLarge
                default: .dropsAll
                }
            switch fault.kind {
            case .split, .flapping, .refusing:
                let side = Set(fault.sideMembers)
                nodes = all
                cuts = { side.contains($0) != side.contains($1) }
            case .isolate, .isolateThenRestartOthers,
                .largePacketLoss where fault.amount.isMultiple(of: 2):
                nodes = one
                cuts = { $0 == victim || $1 == victim }
            case .oneWay:
                nodes = one
                cuts = fault.amount.isMultiple(of: 2) ? { from, _ in from == victim } : { _, to in to == victim }
            case .cutLink, .largePacketLoss:
                let pair = [victim, fault.other]
                nodes = pair
                cuts = { pair.contains($0) && pair.contains($1) }
            default:
                nodes = all
                cuts = { _, _ in false }
            }
            let part = Double(fault.amount) / 1000
            switch fault.kind {
            case .dropping: change = { $0.loss = max($0.loss, part) }
            case .delaying: change = { $0.jitter += .milliseconds(Int64(fault.amount)) }
            case .duplicating: change = { $0.duplication = max($0.duplication, part) }
            case .reordering: change = { $0.reordering = max($0.reordering, part) }
            default: change = { _ in }
            }
        }

        fileprivate func blocking(fromNode from: Int, toNode to: Int) -> Blocking? {
            isOn && cuts(from, to) ? blocking : nil
        }
        fileprivate func apply(to path: inout PathSettings) { if isOn { change(&path) } }
    }

    private let network: VirtualNetwork
    private let base: PathSettings
    private var nodes: Int
    private var effects: [(number: Int, effect: Effect)] = []
    private var lastEffectNumber = 0
    var beforeChange: () -> Void = {}

    init(_ network: VirtualNetwork, base: PathSettings, nodes: Int) {
        self.network = network
        self.base = base
        self.nodes = nodes
    }

    /// Extends the active effects to nodes that were added later.
    mutating func setNodeCount(_ nodes: Int) {
        guard nodes > self.nodes else { return }
        self.nodes = nodes
        applyEffects()
    }

    mutating func add(_ effect: Effect) -> Int {
        lastEffectNumber += 1
        effects.append((lastEffectNumber, effect))
        applyEffects()
        return lastEffectNumber
    }

    mutating func removeEffect(number: Int) {
        effects.removeAll { $0.number == number }
        applyEffects()
    }

    mutating func toggleEffect(number: Int) {
        guard let index = effects.firstIndex(where: { $0.number == number }) else { return }
        effects[index].effect.isOn.toggle()
        applyEffects()
    }

    mutating func clear() { effects = [] }

    private func applyEffects() {
        beforeChange()
        for from in 0..<nodes {
            for to in 0..<nodes where from != to {
                let blockings = effects.compactMap { $0.effect.blocking(fromNode: from, toNode: to) }
                if blockings.contains(.dropsAll) {
                    network.cutPath(from: from, to: to)
                } else {
                    network.healPath(from: from, to: to)
                }
                network.setRefusing(blockings.contains(.rejects), from: from, to: to)
                network.setDropsLargePackets(blockings.contains(.dropsLarge), from: from, to: to)
                var path = base
                for (_, effect) in effects { effect.apply(to: &path) }
                network.setPath(from: from, to: to, path)
            }
        }
    }
}
