import ApusHistory
import ApusPrimitives
import ApusWire

// What nodes ask each other of the history and the register. No reply: the files cannot be read now.
extension Call {
    /// Which sheets of a span a node has, and its marks.
    static var historySegments: Call<HistoryQuery, HistoryInventory> {
        .init(.historyInventory, from: .members, .packed(), .packed(), deferredIn: \.history) {
            recorder, query, _, reply in
            recorder.runJob(
                in: .history, omittedDataEffect, { try recorder.store.withLock { try $0.inventory(for: query) } },
                done: reply)
        }
    }

    /// What follows the bytes of a sheet that the asker has.
    static var historySegmentPart: Call<HistorySegmentFile, HistorySegmentChunk> {
        .init(.historyChunk, from: .members, .packed(), .packed(), deferredIn: \.history) { recorder, file, _, reply in
            recorder.runJob(
                in: .history, omittedDataEffect, { try recorder.store.withLock { try $0.readChunk(after: file) } },
                done: reply)
        }
    }

    static var historySums: Call<HistoryAggregateRequest, HistoryAggregate> {
        .init(.historyAggregate, from: .members, .packed(), .packed(), deferredIn: \.history) {
            recorder, share, _, reply in
            let running = recorder.currentRow()
            recorder.runJob(
                in: .history, omittedDataEffect,
                { try recorder.store.withLock { try $0.aggregate(for: share, currentRow: running) } },
                done: reply)
        }
    }

    static var archivedTasks: Call<ArchiveQuery, ArchivePage> {
        .init(.searchArchive, from: .members, .packed(), .packed(), deferredIn: \.history) {
            recorder, query, _, reply in
            recorder.searchArchive({ try $0.readPage(query) }, done: reply)
        }
    }

    /// Which of these runs a node hides; or that it is to hide them.
    static var hiddenRuns: Call<HiddenRunsRequest, HiddenRuns> {
        .init(.hidden, from: .members, .hiddenRunsRequest, .packed(), deferredIn: \.history) {
            recorder, hiddenRunsRequest, _, reply in
            guard hiddenRunsRequest.isPurge else {
                return recorder.searchArchive({ try $0.hiddenRuns(among: hiddenRunsRequest.runs) }, done: reply)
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
    /// They were purged just now.
    var isPurge = false
}

extension HistoryRecorder {
    /// Once all lines are written that this node has now.
    fileprivate func searchArchive<Value: Sendable>(
        _ job: @escaping @Sendable (ArchiveSearch) throws -> Value, done: @escaping @Sendable (Value?) -> Void
    ) {
        flushArchive()
        runJob(in: .writing, omittedDataEffect, {}) { [self] _ in
            runJob(in: .searching, omittedDataEffect, { [search] in try job(search) }, done: done)
        }
    }
}

extension Codec {
    fileprivate static func packed<Packed: Packable>() -> Codec<Packed> {
        .init(
            { $0.writeByteString($1.packed) },
            { try Packed(packed: try $0.readByteString(upTo: Limits.frameBytes, "past")) })
    }

    fileprivate static var hiddenRunsRequest: Codec<HiddenRunsRequest> {
        let runs: Codec<HiddenRuns> = .packed()
        return .init(
            { writer, hiddenRunsRequest in
                runs.write(&writer, hiddenRunsRequest.runs)
                writer.writeBool(hiddenRunsRequest.isPurge)
            }, { HiddenRunsRequest(runs: try runs.read(&$0), isPurge: try $0.readBool()) })
    }
}

extension Limits {
    /// How long a node may read its files of the past for another one.
    static let historyRequestTimeout = Duration.seconds(10)
}
