import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// Accepts tasks whose idempotency, ordering or deduplication keys this node owns, and transfers idempotency keys
/// between nodes.
extension OwnedQueue {
    /// Accepts or deduplicates tasks whose keys this node owns, and replies once the decisions are committed. The reply
    /// is nil if the commit cannot be confirmed.
    func acceptKeyedTasks(_ request: KeyedRequest, reply: @escaping @Sendable (KeyedReply?) -> Void) {
        let duplicates = owner.reservations(mergeableWith: request.specs, in: request.home)
        guard !duplicates.isEmpty else { return acceptKeyedTasks(request, statuses: ClaimantStatuses(), reply: reply) }
        startTask { queue in
            let statuses = await queue.reservations.fetchStatuses(of: duplicates, in: request.home, on: queue)
            guard statuses.unreachable.isEmpty else { return reply(.unavailable) }
            queue.acceptKeyedTasks(request, statuses: statuses, reply: reply)
        }
    }

    private func acceptKeyedTasks(
        _ request: KeyedRequest, statuses: ClaimantStatuses, reply: @escaping @Sendable (KeyedReply?) -> Void
    ) {
        guard !isDraining, !owner.isPaused, !linkProber.isIsolated, placement.hasMinimumReplicas(request.home, on: self)
        else {
            return reply(.unavailable)
        }
        guard !mover.isQuiescing(request.home),
            request.scopeVersion == nil
                || request.scopeVersion == view?.settings.idempotencyScopeVersion(of: request.specs)
        else { return reply(.moving) }
        guard !node.isDiskFull else {
            return reply(.diskFull(directory: node.configuration.dataDirectory))
        }
        let retryAfter = UInt32(clamping: owner.secondsUntilCapacity(for: request.specs))
        guard !node.isDiskCongested else {
            logDiskCongestion()
            return reply(.full(retryAfter: retryAfter))
        }
        do throws(KeyedRejection) {
            let number = commits.nextRequestNumber()
            let decisions = try owner.submit(
                request.specs, ids: request.ids, isResend: request.isResend, homeLedger: request.home,
                requestID: number, statuses: statuses, at: node.now)
            recordSubmission(of: request.specs)
            placement.whenReplicated(requestNumber: number, in: request.home, on: self) { isCommitted in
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

    /// See `SubmissionService.keyAdvice`.
    func keyAdvice(after specs: [TaskSpec]) -> KeyAdvice? {
        guard let view else { return nil }
        let ledgers = owner.ownedLedgers
        let shards = specs.compactMap { $0.orderingKey == nil ? $0.homeShard : nil }
        guard !shards.isEmpty else { return nil }
        let areAllLocal = shards.allSatisfy { ledgers.contains(view.shards[$0.rawValue]) }
        guard !node.isDiskFull, owner.canOwnAllTasks(like: specs) else {
            return areAllLocal ? .random : nil
        }
        guard !areAllLocal else { return nil }
        let local = Set(ledgers.flatMap(view.shards(of:)).filter { !$0.isOrdering })
        return local.isEmpty ? .random : .shards(local)
    }

    /// Stores the idempotency keys that their previous owner transfers to this node, and replies with whether they were
    /// committed.
    func storeTransferredKeys(_ shipment: KeyShipment, replyIsCommitted reply: @escaping @Sendable (Bool) -> Void) {
        let number = commits.nextRequestNumber()
        guard owner.receive(shipment, requestID: number) else { return reply(false) }
        whenCommitted(requestNumber: number) { reply($0) }
        scheduleTurn()
    }

    func transferIdempotencyKeys(_ shipment: KeyShipment) {
        node.logger.debug(
            "moving idempotency keys to another node",
            metadata: [
                "from": "\(shipment.from)", "to": "\(shipment.to)", "keys": "\(shipment.bindings.count)",
                "view": "\(shipment.view)",
            ])
        guard let home = (view?.ledger(shipment.to)?.primary.name).flatMap(node.nodeID) else {
            return finishKeyTransfer(shipment, succeeded: false)
        }
        node.rpc.call(.transferKeys, shipment, at: home, within: .seconds(2)) { [self] result in
            let isBound = node.valueOrLogError(
                result, at: .keys, effect: "moving idempotency keys to \(home.name) will be retried")
            finishKeyTransfer(shipment, succeeded: isBound ?? false)
        }
    }

    private func finishKeyTransfer(_ shipment: KeyShipment, succeeded isBound: Bool) {
        owner.finishKeyShipment(shipment, wasStored: isBound, into: &effects)
        scheduleTurn()
    }
}
