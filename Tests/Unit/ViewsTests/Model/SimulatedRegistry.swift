import ApusPrimitives
import ApusViews

/// A simulated registry that stores node names by key. It can be unavailable, lose data and respond late.
struct SimulatedRegistry {
    /// Whether this run has a registry.
    var exists = false
    /// Whether the registry is occasionally flushed.
    var losesData = false
    var isUp = true
    var run: UInt64 = 1
    var names: [UInt64: NodeName] = [:]
}

/// The state of one process's connection to the registry.
struct RegistryLink {
    /// Whether the network allows the process to reach the registry.
    var isReachable = true
    /// The connection state that was last reported to the process.
    var isConnected = false
    var run: UInt64?
}

enum RegistryStep {
    case request(TieBreaker.Query)
    case response(TieBreaker.Query, NodeName?)
    /// The process learns that the registry was flushed.
    case flushed

    /// Whether this step is a request, which reaches the registry even if its sender has exited.
    var isInFlightRequest: Bool { if case .request = self { true } else { false } }
}

extension SimulatedCluster {
    mutating func sendToTieBreaker(_ event: TieBreaker.Event, to index: Int) throws(Violation) {
        var effects: [TieBreaker.Effect] = []
        nodes[index].tieBreaker.handle(event, at: now, into: &effects)
        let process = nodes[index].process
        for effect in effects {
            switch effect {
            case .query(let query):
                log("\(nodes[index].name) queries the registry for \(query.key) as \(query.name)")
                queue.add(.registry(.request(query), of: index, process: process), at: now + registryDelay())
            case .granted(let number):
                log("\(nodes[index].name) is given \(number)")
                if nodes[index].machine?.record.view?.number == number - 1 {
                    try oracle.recordClaim(number, to: nodes[index].name)
                }
                try handle(.claimGranted(number: number), by: index)
            case .taken(let number, let name): log("\(nodes[index].name) sees that \(name) has \(number)")
            case .changed: break
            }
        }
    }

    private mutating func registryDelay() -> Duration {
        isHealed ? randomMilliseconds(1...5) : chance(10) ? randomMilliseconds(1...1500) : randomMilliseconds(1...40)
    }

    mutating func performRegistryStep(_ step: RegistryStep, of index: Int, process: Int) throws(Violation) {
        switch step {
        case .request(let query):
            guard registry.isUp, nodes[index].link.isReachable || nodes[index].process != process else {
                queue.add(.registry(.response(query, nil), of: index, process: process), at: now + registryDelay())
                return
            }
            let name = registry.names[query.key] ?? query.name
            if flaw == .environment(.reusedMark), query.key >= 1 << 63 {
                // The flaw rewrites the marker instead of reporting it as missing.
                registry.names[query.key] = NodeName("mark")
                return queue.add(
                    .registry(.response(query, NodeName("mark")), of: index, process: process),
                    at: now + registryDelay())
            }
            registry.names[query.key] = name
            // The request may time out even though it took effect.
            let result = chance(isHealed ? 0 : 10) ? nil : name
            queue.add(.registry(.response(query, result), of: index, process: process), at: now + registryDelay())
        case .response(let query, let name):
            if flaw == .environment(.unmarkedClaim), query.key < 1 << 63, name == nodes[index].name {
                try oracle.recordClaim(query.key, to: nodes[index].name)
                return try handle(.claimGranted(number: query.key), by: index)
            }
            try sendToTieBreaker(.queryCompleted(query, name), to: index)
        case .flushed:
            if nodes[index].link.isConnected { try sendToTieBreaker(.connected(isFresh: true), to: index) }
        }
    }

    /// Notifies the node's tiebreaker if the registry has become reachable or unreachable, or has restarted.
    mutating func updateRegistryConnection(_ index: Int) throws(Violation) {
        guard registry.exists, nodes[index].isUp else { return }
        let isConnected = registry.isUp && nodes[index].link.isReachable
        let run = registry.run
        let link = nodes[index].link
        guard isConnected != link.isConnected || isConnected && link.run != run else { return }
        nodes[index].link.isConnected = isConnected
        if link.isConnected { try sendToTieBreaker(.disconnected, to: index) }
        guard isConnected else { return }
        nodes[index].link.run = run
        try sendToTieBreaker(.connected(isFresh: link.run.map { $0 != run } ?? false), to: index)
    }

    mutating func injectRegistryFault(_ index: Int) {
        switch Int.random(in: 0..<6, using: &random) {
        case 0...1:
            registry.isUp.toggle()
            // A restarted registry may or may not keep its data.
            if registry.isUp { registry.run += 1 }
            if registry.isUp, registry.losesData, chance(50) { registry.names.removeAll() }
        case 2: flushRegistry()
        case 3...5: nodes[index].link.isReachable.toggle()
        default: break
        }
        scheduleRegistryConnectionUpdates()
    }

    mutating func flushRegistry() {
        guard registry.losesData, registry.isUp else { return }
        log("the registry is emptied")
        registry.names.removeAll()
        for node in nodes.indices {
            queue.add(
                .registry(.flushed, of: node, process: nodes[node].process), at: now + randomMilliseconds(1...1500))
        }
    }

    mutating func healRegistry() {
        registry.isUp = registry.isUp || chance(70)
        if !registry.isUp { log("the registry stays away") }
        for index in nodes.indices { nodes[index].link.isReachable = true }
        scheduleRegistryConnectionUpdates()
    }

    private mutating func scheduleRegistryConnectionUpdates() {
        for index in nodes.indices { queue.add(.link(index), at: now + randomMilliseconds(1...300)) }
    }
}
