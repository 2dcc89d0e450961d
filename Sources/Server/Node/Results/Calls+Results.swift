import ApusPrimitives
import ApusTaskLedger
import ApusWire

// RPCs for results that are too large for a ledger.
extension Call {
    /// Stores one part of a large result. A true reply confirms that the part was received. For the last part, it also
    /// confirms that the whole result is durable.
    static var storeResult: Call<StoreResultRequest, Bool> {
        .init(.storeResult, from: .members, .storeResultRequest, .bool, deferredBy: \.results) {
            results, request, _, reply in
            results.receivePart(request, reply: reply)
        }
    }

    /// Reads one part of a large result. The reply is nil if the node does not have the result. No reply is sent if the
    /// disk read fails or stalls.
    static var readResult: Call<FetchResultRequest, [UInt8]?> {
        .init(.readResult, from: .members, .fetchResultRequest, .resultPart.optional, deferredBy: \.results) {
            results, request, _, reply in
            let reply = results.node.withTimeout(Limits.resultPartTimeout, fallback: .none, reply)
            results.readPart(of: request.id, fromOffset: Int(request.offset)) { part in
                if case .success(let bytes) = part { reply(.some(bytes)) } else { reply(.none) }
            }
        }
    }

    /// Reads a node's replica of a result, and verifies its size and checksum.
    static var scrubResult: Call<ScrubResultRequest, CopyState> {
        .init(.scrubResult, from: .members, .scrubResultRequest, .copyState, deferredBy: \.results) {
            results, request, _, reply in
            results.verifyLocalReplica(request, completion: reply)
        }
    }

    /// Returns, for each large result that the caller stores, whether the caller must keep it. The receiving node
    /// decides only for the tasks that it owns.
    static var resultNeeds: Call<ResultNeedsRequest, [ResultNeed]> {
        .init(
            .resultNeeds, from: .members, .resultNeedsRequest,
            .resultNeed.array(upTo: Limits.resultsPerRequest, "needs"),
            by: \.queue
        ) {
            queue, request, _ in queue.resultRetentionDecisions(for: request.ids, storedBy: request.holder)
        }
    }

    /// Notifies the node that owns a task that a replica of the task's large result is corrupt or missing.
    static var reportBadReplica: Call<ResultID, Void> {
        .init(.reportBadReplica, from: .members, .resultID, .none, by: \.resultRepairer) { repairer, id, _ in
            repairer.scheduleVerification(ofResult: id)
        }
    }
}

/// A request to find out which large results a node must keep. `holder` identifies that node and its disk, and `ids`
/// lists the results that it stores.
struct ResultNeedsRequest: Hashable, Sendable {
    var holder: StoreHolder
    var ids: [ResultID]
}

extension Codec {
    static var resultNeedsRequest: Codec<ResultNeedsRequest> {
        .record {
            try .init(
                holder: $0.next(\.holder, .storeHolder),
                ids: $0.next(\.ids, .resultID.array(upTo: Limits.resultsPerRequest, "results")))
        }
    }
}
