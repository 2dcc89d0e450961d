import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Handles keyed tasks whose home is this node, and moves keys between homes.
extension OwnedQueue {
    /// Accepts or deduplicates keyed tasks, and replies once the decisions are committed. The reply is nil if it is
    /// unknown whether they were committed.
    func handleKeyedSubmission(_ request: KeyedRequest, _ reply: @escaping @Sendable (KeyedReply?) -> Void) {
        guard !isDraining, !owner.isPaused, placement.hasMinimumReplicas(request.home, on: self) else {
            return reply(.unavailable)
        }
        guard !node.ledgerWriter.isFull else { return reply(.diskFull(directory: node.configuration.dataDirectory)) }
        let retryAfter = UInt32(clamping: owner.secondsUntilCapacity(for: request.specs))
        guard !node.ledgerWriter.isCongested else {
            logDiskCongestion()
            return reply(.full(retryAfter: retryAfter))
        }
        do throws(KeyedRejection) {
            let number = commits.nextRequestNumber()
            let decisions = try owner.submit(
                request.specs, ids: request.ids, isResend: request.isResend, home: request.home, request: number,
                at: node.now)
            placement.whenReplicated(number, in: request.home, on: self) { isCommitted in
                reply(isCommitted ? .decided(decisions, holders: self.owner.replicaNodes(of: request.home)) : nil)
            }
            scheduleTurn()
        } catch {
            switch error {
            case .notHome: reply(.notHome)
            case .moving: reply(.moving)
            case .full: reply(.full(retryAfter: retryAfter))
            case .keysFull:
                reply(.keysFull(retryAfter: UInt32(owner.secondsUntilKeyCapacity(in: request.home, at: node.now))))
            }
        }
    }

    /// Stores the keys that another home hands over, and replies with whether they were committed.
    func handleKeyShipment(_ shipment: KeyShipment, _ reply: @escaping @Sendable (Bool) -> Void) {
        let number = commits.nextRequestNumber()
        guard owner.receive(shipment, request: number) else { return reply(false) }
        whenCommitted(number) { reply($0) }
        scheduleTurn()
    }

    func sendKeyShipment(_ shipment: KeyShipment) {
        node.logger.debug(
            "moving idempotency keys to another node",
            metadata: [
                "from": "\(shipment.from)", "to": "\(shipment.to)", "keys": "\(shipment.bindings.count)",
                "view": "\(shipment.view)",
            ])
        guard let home = (view?.ledger(shipment.to)?.primary.name).flatMap(node.nodeID) else {
            return handleShipmentResult(shipment, false)
        }
        node.rpc.call(.transferKeys, shipment, at: home, within: .seconds(2)) { [self] result in
            let isBound = node.valueOrLog(result, at: .keys, "moving idempotency keys to \(home.name) will be retried")
            onLoop { $0.handleShipmentResult(shipment, isBound ?? false) }
        }
    }

    private func handleShipmentResult(_ shipment: KeyShipment, _ isBound: Bool) {
        owner.handleShipmentResult(shipment, isBound: isBound, into: &effects)
        scheduleTurn()
    }
}
