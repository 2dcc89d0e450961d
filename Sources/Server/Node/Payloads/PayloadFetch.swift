import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire
import Synchronization

/// Asks other nodes, one at a time, for a payload whose local copy is damaged.
///
/// The payload counts as lost only if every node that was asked confirms that it has no intact copy. If the ledger is
/// short of replicas, a node that is down may have one, so the loss is declared only after
/// `Limits.payloadRecoveryPeriod`. It must be declared at some point, because the payload blocks snapshots and new
/// replicas.
struct PayloadFetch: Sendable {
    /// Receives the payload, `TaskPayload.lostMarker`, or nil if the payload is unavailable for now.
    typealias Completion = @Sendable (isolated OwnedQueue, [UInt8]?) -> Void

    private let reference: PayloadReference
    private let completion: Completion
    private let mayHaveAbsentReplica: Bool
    private var remainingNodes: ArraySlice<NodeName>
    private var haveAllResponded = true

    static func start(
        for reference: PayloadReference, on queue: isolated OwnedQueue, _ completion: @escaping Completion
    ) {
        guard let view = queue.view else { return completion(queue, nil) }
        let listed = view.ledger(reference.ledger)?.replicas.map(\.name) ?? []
        // A cluster that has only ever had one ledger has only ever had one node.
        let isShort = listed.count < Int(view.settings.copies) && view.nextLedger > LedgerID(2)
        let unlisted = isShort ? view.members.map(\.id.name).filter { !listed.contains($0) } : []
        PayloadFetch(
            reference: reference, completion: completion, mayHaveAbsentReplica: isShort,
            remainingNodes: (listed + unlisted).filter { $0 != queue.node.name }[...]
        ).askNextNode(on: queue)
    }

    private func askNextNode(on queue: isolated OwnedQueue) {
        guard let name = remainingNodes.first else { return finishWithoutPayload(on: queue) }
        guard let peer = queue.node.links.peers[name] else { return skipNode(hasResponded: false, on: queue) }
        let key = PayloadCache.Key(ledger: reference.ledger, task: reference.task)
        queue.node.rpc.call(.fetchPayload, key, at: peer, within: .seconds(2)) { result in
            switch result {
            case .success(let bytes) where reference.matches(bytes): completion(queue, bytes)
            case .success: skipNode(hasResponded: true, on: queue)
            case .failure: skipNode(hasResponded: false, on: queue)
            }
        }
    }

    private func skipNode(hasResponded: Bool, on queue: isolated OwnedQueue) {
        var next = self
        next.remainingNodes.removeFirst()
        next.haveAllResponded = haveAllResponded && hasResponded
        next.askNextNode(on: queue)
    }

    private func finishWithoutPayload(on queue: isolated OwnedQueue) {
        let node = queue.node
        let since = queue.payloads.unavailableSince.value(of: reference.ledger, at: node.now) ?? node.now
        queue.payloads.unavailableSince.set(reference.ledger, to: since, at: node.now)
        guard haveAllResponded, queue.isAuthoritative,
            !mayHaveAbsentReplica || node.now - since > Limits.payloadRecoveryPeriod
        else {
            queue.payloads.lastUnavailable = (reference.task, node.now)
            return completion(queue, nil)
        }
        let wasReplaced = Atomic(false)  // The update runs synchronously, but on the actor that has the ledger.
        queue.updatePayload(of: reference.task, in: reference.ledger) { spec in
            guard spec.payloadReference == reference else { return nil }
            wasReplaced.store(true, ordering: .relaxed)
            return .inMemory(TaskPayload.lostMarker)
        }
        let isInLedger = wasReplaced.load(ordering: .relaxed)
        // Only the primary knows that the task is current. Another replica may have a task that no longer exists.
        if isInLedger, queue.owner.term(of: reference.ledger) != nil {
            node.logger.error(
                "a payload is lost, because it is damaged on every disk that stored it",
                metadata: ["task": "\(reference.task)"])
        }
        completion(queue, isInLedger ? TaskPayload.lostMarker : nil)
    }
}

extension Call {
    /// Returns a task's payload from any replica. The reply is empty if the node has no intact copy.
    static var fetchPayload: Call<PayloadCache.Key, [UInt8]> {
        let request = Codec<PayloadCache.Key>.record {
            try .init(ledger: $0.next(\.ledger, .ledgerID), task: $0.next(\.task, .taskID))
        }
        let payload = Codec<[UInt8]>.bytes(upTo: Limits.readablePayloadBytes, "payload")
        return .init(.fetchPayload, from: .members, request, payload, deferredBy: \.queue) { queue, key, _, reply in
            let spec = queue.storedCopy(of: key.ledger)?.state[key.task]?.spec
            guard let reference = spec?.payloadReference else { return reply(spec?.payload ?? []) }
            queue.payloads.reader.read([reference], on: queue) { _, outcome in
                switch outcome {
                case .read(let bytes): reply(bytes)
                case .damaged: reply([])
                case .unavailable: reply(nil)
                }
            }
        }
    }
}

extension Limits {
    /// How long a damaged payload waits for a node that is down.
    static let payloadRecoveryPeriod = Duration.seconds(600)
}
