import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

/// Counts the messages of an SQS queue. A count that lacked a ledger would tell an autoscaler or a script that the queue is
/// empty, so each ledger must be counted exactly once, or there is no result.
struct MessageCounter: Sendable {
    /// One node's messages, and the ledgers that they are in.
    struct Part: Hashable, Sendable {
        var counts: MessageCounts
        var ledgers: [LedgerID]
    }

    let node: NodeContext

    func count(queue: String) async -> MessageCounts? {
        let deadline = node.now + Limits.messageCountTimeout
        repeat {
            if let counts = await tryCount(queue: queue) { return counts }
            await node.scheduler.sleep(for: Limits.messageCountRetryDelay)
        } while node.now < deadline
        return nil
    }

    private func tryCount(queue: String) async -> MessageCounts? {
        guard let view = node.view else { return nil }
        let parts = await concurrentMap(Set(view.ledgers.map(\.primary.name)).indexSorted()) {
            await part(of: $0, queue: queue)
        }
        let counted = parts.flatMap { $0?.ledgers ?? [] }
        // An outdated view may lack ledgers.
        guard counted.indexSorted() == view.ledgers.map(\.id).indexSorted(), await node.queue.isAuthoritative else {
            return nil
        }
        return parts.compactMap { $0?.counts }.reduce(into: MessageCounts()) { $0.add($1) }
    }

    private func part(of owner: NodeName, queue: String) async -> Part? {
        let response = await node.rpc.call(.countMessages, queue, at: owner, within: Limits.statusTimeout)
        return node.valueOrLogError(response, at: .request, effect: "the messages of a queue are counted again")
    }
}

extension Call {
    static var countMessages: Call<String, MessageCounter.Part> {
        .init(.countMessages, from: .members, .queue, .messageCounts, by: \.queue) { queue, name, _ in
            // A new owner has not yet noticed which delays have ended, and one without a permit may have been replaced.
            MessageCounter.Part(
                counts: queue.owner.messageCounts(ofQueue: name, at: queue.node.now),
                ledgers: queue.isAuthoritative && !queue.owner.isRecovering ? queue.owner.ownedLedgers : [])
        }
    }
}

extension Codec {
    static var messageCounts: Codec<MessageCounter.Part> {
        .record {
            var counts = MessageCounts()
            counts.visible = try $0.next(\.counts.visible, .count("messages"))
            counts.inFlight = try $0.next(\.counts.inFlight, .count("messages"))
            counts.delayed = try $0.next(\.counts.delayed, .count("messages"))
            return try MessageCounter.Part(counts: counts, ledgers: $0.next(\.ledgers, .ledgerIDs))
        }
    }
}

extension Limits {
    /// How long counting is retried, which covers a typical failover.
    fileprivate static let messageCountTimeout = Duration.seconds(5)
    fileprivate static let messageCountRetryDelay = Duration.milliseconds(200)
}
