import ApusPrimitives
import ApusTaskLedger
import ApusWire

// Results that are too large for a ledger.
extension Call {
    /// A part of a result to be kept; true: the node has it, and after the last one all of it durably.
    static var keep: Call<KeepRequest, Bool> {
        .init(.keep, from: .members, .keepRequest, .bool, laterIn: \.results) { results, request, _, reply in
            results.receive(request, reply: reply)
        }
    }

    /// A part of a result; nil: it is not there. No reply: the disk cannot be read now.
    static var read: Call<ReadRequest, [UInt8]?> {
        .init(.read, from: .members, .readRequest, .resultPart, laterIn: \.results) { results, request, _, reply in
            results.read(request.id, from: Int(request.offset)) { part in
                if case .success(let bytes) = part { reply(.some(bytes)) } else { reply(.none) }
            }
        }
    }

    /// What a node keeps of a result is read, and compared with what it should be.
    static var scrub: Call<ScrubRequest, CopyState> {
        .init(.scrub, from: .members, .scrubRequest, .copyState, laterIn: \.results) { results, request, _, reply in
            results.scrub(request, completion: reply)
        }
    }

    /// Whether the asker has to go on keeping results of tasks that the node owns.
    static var needed: Call<NeedsRequest, [ResultNeed]> {
        .init(
            .needed, from: .members, .needsRequest, .array(of: .resultNeed, upTo: Limits.askedResults, "needs"),
            by: \.queue
        ) {
            queue, request, _ in queue.needs(of: request.ids, by: request.holder)
        }
    }

    /// Somebody was handed a damaged copy of a result, or none.
    static var doubt: Call<ResultID, Void> {
        .init(.doubt, from: .members, .resultID, .none, in: \.results) { results, id, _ in results.doubt(id) }
    }
}

/// Results that a node keeps, and on which disk.
struct NeedsRequest: Hashable, Sendable {
    var holder: StoreHolder
    var ids: [ResultID]
}

extension Codec {
    static var needsRequest: Codec<NeedsRequest> {
        let ids = Codec.array(of: .resultID, upTo: Limits.askedResults, "results")
        return .init(
            { writer, request in
                writer.storeHolder(request.holder)
                ids.write(&writer, request.ids)
            }, { NeedsRequest(holder: try $0.storeHolder(), ids: try ids.read(&$0)) })
    }

    static var resultID: Codec<ResultID> { .init({ $0.resultID($1) }, { try $0.resultID() }) }
    static var keepRequest: Codec<KeepRequest> { .init({ $0.keepRequest($1) }, { try $0.keepRequest() }) }
    static var readRequest: Codec<ReadRequest> { .init({ $0.readRequest($1) }, { try $0.readRequest() }) }
    static var scrubRequest: Codec<ScrubRequest> { .init({ $0.scrubRequest($1) }, { try $0.scrubRequest() }) }
    static var copyState: Codec<CopyState> { .init({ $0.uint8($1.rawValue) }, { try $0.copyState() }) }
    static var resultNeed: Codec<ResultNeed> { .init({ $0.uint8($1.rawValue) }, { try $0.resultNeed() }) }
    static var resultPart: Codec<[UInt8]?> {
        .init({ $0.optional($1) { $0.byteString($1) } }, { try $0.resultPart() })
    }
}
