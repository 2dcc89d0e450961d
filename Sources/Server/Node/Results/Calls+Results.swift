import ApusPrimitives
import ApusTaskLedger
import ApusWire

// Results that are too large for a ledger.
extension Call {
    /// A part of a result to be kept; true: the node has it, and after the last one all of it durably.
    static var storeResult: Call<StoreResultRequest, Bool> {
        .init(.keep, from: .members, .keepRequest, .bool, deferredIn: \.results) { results, request, _, reply in
            results.receivePart(request, reply: reply)
        }
    }

    /// A part of a result; nil: it is not there. No reply: the disk cannot be read now.
    static var readResult: Call<FetchResultRequest, [UInt8]?> {
        .init(.read, from: .members, .readRequest, .resultPart, deferredIn: \.results) { results, request, _, reply in
            results.read(request.id, from: Int(request.offset)) { part in
                if case .success(let bytes) = part { reply(.some(bytes)) } else { reply(.none) }
            }
        }
    }

    /// What a node keeps of a result is read, and compared with what it should be.
    static var scrubResult: Call<ScrubResultRequest, CopyState> {
        .init(.scrub, from: .members, .scrubRequest, .copyState, deferredIn: \.results) { results, request, _, reply in
            results.scrub(request, completion: reply)
        }
    }

    /// Whether the asker has to go on keeping results of tasks that the node owns.
    static var resultNeeds: Call<ResultNeedsRequest, [ResultNeed]> {
        .init(
            .needed, from: .members, .resultNeedsRequest,
            .array(of: .resultNeed, upTo: Limits.resultsPerRequest, "needs"),
            by: \.queue
        ) {
            queue, request, _ in queue.resultNeeds(of: request.ids, storedBy: request.holder)
        }
    }

    /// Somebody was handed a damaged copy of a result, or none.
    static var reportBadReplica: Call<ResultID, Void> {
        .init(.doubt, from: .members, .resultID, .none, in: \.results) { results, id, _ in results.scheduleScrub(id) }
    }
}

/// Results that a node keeps, and on which disk.
struct ResultNeedsRequest: Hashable, Sendable {
    var holder: StoreHolder
    var ids: [ResultID]
}

extension Codec {
    static var resultNeedsRequest: Codec<ResultNeedsRequest> {
        let ids = Codec.array(of: .resultID, upTo: Limits.resultsPerRequest, "results")
        return .init(
            { writer, request in
                writer.writeStoreHolder(request.holder)
                ids.write(&writer, request.ids)
            }, { ResultNeedsRequest(holder: try $0.readStoreHolder(), ids: try ids.read(&$0)) })
    }

    static var resultID: Codec<ResultID> { .init({ $0.writeResultID($1) }, { try $0.readResultID() }) }
    static var keepRequest: Codec<StoreResultRequest> {
        .init({ $0.writeStoreResultRequest($1) }, { try $0.readStoreResultRequest() })
    }
    static var readRequest: Codec<FetchResultRequest> {
        .init({ $0.writeFetchResultRequest($1) }, { try $0.readFetchResultRequest() })
    }
    static var scrubRequest: Codec<ScrubResultRequest> {
        .init({ $0.writeScrubResultRequest($1) }, { try $0.readScrubResultRequest() })
    }
    static var copyState: Codec<CopyState> { .init({ $0.writeUInt8($1.rawValue) }, { try $0.readCopyState() }) }
    static var resultNeed: Codec<ResultNeed> {
        .init({ $0.writeUInt8($1.rawValue) }, { try $0.readResultRetentionState() })
    }
    static var resultPart: Codec<[UInt8]?> {
        .init({ $0.writeOptional($1) { $0.writeByteString($1) } }, { try $0.readResultPart() })
    }
}
