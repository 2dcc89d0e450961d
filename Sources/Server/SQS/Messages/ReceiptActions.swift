import ApusPrimitives
import ApusService
import ApusTaskLedger

/// The actions on messages that a consumer has received. A response is sent once the change is committed.
enum ReceiptActions {
    private typealias EntryResult = Result<SQSValue?, SQSError>

    static func deleteMessage(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        try await delete([call.parameters], in: try call.queue(), for: call)[0].get()
    }

    static func deleteMessageBatch(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let (queue, batch) = (try call.queue(), try Batch(call))
        return try batch.response(for: await delete(batch.entries, in: queue, for: call))
    }

    static func changeVisibility(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        try await changeVisibility(of: [call.parameters], in: try call.queue(), for: call)[0].get()
    }

    static func changeVisibilityBatch(_ call: SQSCall) async throws(SQSError) -> SQSValue? {
        let (queue, batch) = (try call.queue(), try Batch(call))
        return try batch.response(for: await changeVisibility(of: batch.entries, in: queue, for: call))
    }

    /// Deletes messages. A message that is already gone counts as deleted. An expired receipt handle still deletes a
    /// standard message, but the owner rejects it for a FIFO message.
    private static func delete(_ entries: [SQSValue], in queue: SQSQueue, for call: SQSCall) async -> [EntryResult] {
        var results = [EntryResult](repeating: .success(nil), count: entries.count)
        var valid: [(position: Int, lease: WorkerLease)] = []
        for (position, entry) in entries.enumerated() {
            do {
                valid.append((position, try queue.lease(ofReceiptHandle: try entry.requiredText("ReceiptHandle"))))
            } catch { results[position] = .failure(error) }
        }
        let verdicts = await call.service.workers.reportOutcomes(valid.map { ($0.lease, .deleted) })
        for (entry, verdict) in zip(valid, verdicts) {
            switch verdict {
            case .unavailable(let reason): results[entry.position] = .failure(.unavailable(reason))
            case .settled(_, let status?, _) where !status.isFinal:
                results[entry.position] = .failure(
                    .invalidValue(
                        queue.receiptHandle(for: entry.lease), of: "ReceiptHandle",
                        reason: "The receipt handle has expired."))
            case .settled: break
            }
        }
        return results
    }

    private static func changeVisibility(of entries: [SQSValue], in queue: SQSQueue, for call: SQSCall) async
        -> [EntryResult]
    {
        var results = [EntryResult](repeating: .success(nil), count: entries.count)
        var remaining: [(position: Int, lease: WorkerLease, seconds: Int)] = []
        for (position, entry) in entries.enumerated() {
            do throws(SQSError) {
                let lease = try queue.lease(ofReceiptHandle: try entry.requiredText("ReceiptHandle"))
                guard let seconds = try entry.integer("VisibilityTimeout", in: Limits.sqsVisibilitySeconds) else {
                    throw .missingParameter("VisibilityTimeout")
                }
                remaining.append((position, lease, seconds))
            } catch {
                results[position] = .failure(error)
            }
        }
        while let seconds = remaining.first?.seconds {
            let group = remaining.filter { $0.seconds == seconds }
            remaining.removeAll { $0.seconds == seconds }
            guard let stopped = await call.service.workers.extendLeases(group.map(\.lease), by: .seconds(seconds))
            else {
                for entry in group {
                    results[entry.position] = .failure(.unavailable("the message's node is unreachable; try again"))
                }
                continue
            }
            for entry in group where stopped.contains(where: { $0.lease == entry.lease }) {
                results[entry.position] = .failure(
                    .invalidValue(
                        queue.receiptHandle(for: entry.lease), of: "ReceiptHandle",
                        reason: "Message does not exist or is not available for visibility timeout change."))
            }
        }
        return results
    }
}

extension LeaseOutcome {
    static let deleted = LeaseOutcome.completed(Array("null".utf8))
}
