import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Tasks with keys whose home this node is, and keys that move from one home to another.
extension OwnedQueue {
    /// `reply` once the decisions are committed; nil if they may be, and this node cannot tell.
    func decide(_ request: KeyedRequest, _ reply: @escaping @Sendable (KeyedReply?) -> Void) {
        guard !isDraining, !owner.isPaused, hasMinimumCopies(request.home) else { return reply(.unavailable) }
        guard !node.ledgers.isFull else { return reply(.diskFull(folder: node.configuration.dataDirectory)) }
        let retryAfter = UInt32(clamping: owner.retryAfter(request.specs))
        guard !node.ledgers.isCongested else {
            tellCongested()
            return reply(.full(retryAfter: retryAfter))
        }
        do throws(KeyedRefusal) {
            let number = commits.newRequest()
            let decisions = try owner.submit(
                request.specs, ids: request.ids, isAgain: request.isAgain, home: request.home, request: number,
                at: node.now)
            whenReplicated(number, in: request.home) { isCommitted in
                reply(isCommitted ? .decided(decisions, holders: self.owner.holders(of: request.home)) : nil)
            }
            turn()
        } catch {
            switch error {
            case .notHome: reply(.notHome)
            case .moving: reply(.moving)
            case .full: reply(.full(retryAfter: retryAfter))
            case .keysFull:
                reply(.keysFull(retryAfter: UInt32(owner.retryAfterKeys(of: request.home, at: node.now))))
            }
        }
    }

    /// Another home hands over what it knows of some keys.
    func receive(_ shipment: KeyShipment, _ reply: @escaping @Sendable (Bool) -> Void) {
        let number = commits.newRequest()
        guard owner.receive(shipment, request: number) else { return reply(false) }
        whenCommitted(number) { reply($0) }
        turn()
    }

    func ship(_ shipment: KeyShipment) {
        node.logger.debug(
            "moving idempotency keys to another node",
            metadata: [
                "from": "\(shipment.from)", "to": "\(shipment.to)", "keys": "\(shipment.bindings.count)",
                "view": "\(shipment.view)",
            ])
        guard let home = (view?.ledger(shipment.to)?.primary.name).flatMap(node.process) else {
            return shipped(shipment, false)
        }
        node.call(.ship, shipment, at: home, within: .seconds(2)) { [self] result in
            let isBound = node.value(of: result, at: .keys, "moving idempotency keys to \(home.name) will be retried")
            onLoop { $0.shipped(shipment, isBound ?? false) }
        }
    }

    private func shipped(_ shipment: KeyShipment, _ isBound: Bool) {
        owner.shipped(shipment, isBound: isBound, into: &effects)
        turn()
    }
}
