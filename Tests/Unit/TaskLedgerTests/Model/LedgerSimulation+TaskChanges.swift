import ApusPrimitives

@testable import ApusTaskLedger

/// Simulated client changes to existing tasks.
extension LedgerSimulation {
    /// Retries a random task of the node, or changes its priority or delay.
    func changeRandomTask(_ node: Int) {
        let ids = nodes[node].owner.ownedLedgers.flatMap { nodes[node].owner.ledgerCopy(of: $0)?.state.sortedIDs ?? [] }
        guard let id = ids.randomElement(using: &random) else { return }
        let changes: [TaskChange] = [
            .retry, .change(priority: Priority(Int.random(in: 1...10, using: &random)), delay: nil),
            .change(priority: nil, delay: UInt64.random(in: 0...200, using: &random)),
        ]
        guard let change = changes.randomElement(using: &random) else { return }
        lastRequest += 1
        let decision = nodes[node].owner.applyChange(
            change, for: id, requestID: lastRequest, at: now, timestamp: timestamp)
        log("\(nodes[node].name): \(change) of \(id) is \(decision)")
        if change == .retry, decision == .done { oracle.manualRetries += 1 }
    }
}
