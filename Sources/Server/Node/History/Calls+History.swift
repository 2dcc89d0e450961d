import ApusHistory
import ApusPrimitives
import ApusWire

// RPCs for the metrics history and the task archive. A node sends no reply if it cannot read its files.
extension Call {
    /// Returns a node's history segments and annotations for a time range.
    static var historySegments: Call<HistoryQuery, HistoryInventory> {
        .init(.historySegments, from: .members, .packed, .packed, deferredBy: \.history) {
            recorder, query, _, reply in
            recorder.runJob(
                in: .history, failureEffect: omittedDataEffect,
                { try recorder.store.withLock { try $0.inventory(for: query) } },
                completion: reply)
        }
    }

    /// Returns the part of a history segment that follows the bytes that the caller already has.
    static var historySegmentPart: Call<HistorySegmentFile, HistorySegmentChunk> {
        .init(.historySegmentPart, from: .members, .packed, .packed, deferredBy: \.history) {
            recorder, file, _, reply in
            recorder.runJob(
                in: .history, failureEffect: omittedDataEffect,
                { try recorder.store.withLock { try $0.readChunk(following: file) } },
                completion: reply)
        }
    }

    static var historySums: Call<HistoryAggregateRequest, HistoryAggregate> {
        .init(.historySums, from: .members, .packed, .packed, deferredBy: \.history) {
            recorder, share, _, reply in
            let running = recorder.currentRow()
            recorder.runJob(
                in: .history, failureEffect: omittedDataEffect,
                { try recorder.store.withLock { try $0.aggregate(for: share, currentRow: running) } },
                completion: reply)
        }
    }

    static var archivedTasks: Call<ArchiveQuery, ArchivePage> {
        .init(.archivedTasks, from: .members, .packed, .packed, deferredBy: \.history) {
            recorder, query, _, reply in
            recorder.searchArchive({ try $0.readPage(matching: query) }, completion: reply)
        }
    }

    /// Reads or adds to a node's set of hidden task runs, which the node omits from archive searches. If `isPurge` is
    /// true, the node hides the runs in the request. Otherwise, the node replies with the subset of those runs that it
    /// already hides.
    static var hiddenRuns: Call<HiddenRunsRequest, HiddenRuns> {
        .init(.hiddenRuns, from: .members, .hiddenRunsRequest, .packed, deferredBy: \.history) {
            recorder, hiddenRunsRequest, _, reply in
            guard hiddenRunsRequest.isPurge else {
                return recorder.searchArchive({ try $0.hiddenRuns(among: hiddenRunsRequest.runs) }, completion: reply)
            }
            var batch = ArchiveBatch()
            batch.hidden = hiddenRunsRequest.runs
            recorder.addToArchive(batch)
            reply(HiddenRuns())
        }
    }
}

private let omittedDataEffect = "the response to a history query omits the data of one node"

struct HiddenRunsRequest: Sendable {
    var runs: HiddenRuns
    /// True if the runs were just purged and must be hidden. False for a query.
    var isPurge = false
}

extension HistoryRecorder {
    /// Runs an archive search after all buffered archive entries have been written.
    fileprivate func searchArchive<Value: Sendable>(
        _ job: @escaping @Sendable (ArchiveSearch) throws -> Value, completion: @escaping @Sendable (Value?) -> Void
    ) {
        flushArchive()
        runJob(in: .writing, failureEffect: omittedDataEffect, {}) { [self] _ in
            runJob(
                in: .searching, failureEffect: omittedDataEffect, { [search] in try job(search) },
                completion: completion)
        }
    }
}

extension Codec where Value: Packable {
    fileprivate static var packed: Codec {
        bytes(upTo: Limits.frameBytes, "history data").map({ try Value(packed: $0) }, encoding: \.packed)
    }
}

extension Codec {
    fileprivate static var hiddenRunsRequest: Codec<HiddenRunsRequest> {
        .record { try HiddenRunsRequest(runs: $0.next(\.runs, .packed), isPurge: $0.next(\.isPurge, .bool)) }
    }
}

extension Limits {
    /// How long a node may take to read its history or archive files for a peer.
    static let historyRequestTimeout = Duration.seconds(10)
}
