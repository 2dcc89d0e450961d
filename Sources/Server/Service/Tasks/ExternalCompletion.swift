public import ApusPrimitives
public import ApusTaskLedger
import Foundation

/// What a client says of a task that waits for it.
public enum ExternalCompletionRequest: Sendable, Hashable {
    /// JSON of at most `Limits.resultBytes`.
    case value([UInt8])
    case failure(TaskFailure)
}

public enum ExternalCompletionOutcome: Sendable, Hashable {
    /// - Parameter isRecorded: by this answer; else it had ended before.
    case finished(TaskStatus, isRecorded: Bool)
    /// A handler completes it, and no client.
    case completedByHandler
    /// The tasks that it depends on have not ended.
    case dependenciesUnfinished
    /// The capacity for signals and files is used up.
    case storageFull
}

/// What came of a signal or a file.
public enum StoreValueOutcome: Sendable, Hashable {
    /// - Parameter isRecorded: false: the signal had its value before.
    case stored(TaskID, isRecorded: Bool)
    case rejected(SubmissionRejection)
    /// The capacity for signals and files is used up.
    case storageFull
}

/// Signals and files are tasks that a client completes. Two steps make each: the task, then its value.
extension ClusterService {
    /// Gives a signal its value, whether or not anybody waits for it yet.
    ///
    /// - Parameter milliseconds: how long the value is kept.
    public func sendSignal(
        _ name: String, value: [UInt8], for milliseconds: UInt64 = Limits.defaultSignalTTLMilliseconds
    ) async
        -> StoreValueOutcome
    {
        var spec = TaskSpec.signal(name, awaitedFor: 0)
        spec.resultTTL = milliseconds
        for _ in 0..<2 {
            let outcome = await storeValue(value, in: spec)
            // Its task has expired, or was cancelled, between the two steps: the next one is new.
            guard case .rejected(.late)? = outcome else {
                if let outcome { return outcome }
                break
            }
        }
        // The name is bound to a value that was lost. `start` ignores that binding.
        spec.unique?.until = .start
        return await storeValue(value, in: spec) ?? .rejected(.late)
    }

    /// - Parameter milliseconds: for how long it is kept.
    public func storeFile(
        _ file: StoredFile, for milliseconds: UInt64, submittedBy: String? = nil
    ) async -> StoreValueOutcome {
        var spec = TaskSpec(
            type: TaskSpec.waitType, queue: StoredFile.queue, expiry: Limits.uploadTimeoutMilliseconds,
            resultTTL: milliseconds,
            metadata: file.name.map { [TaskSpec.Label(key: "name", value: $0)] } ?? [])
        spec.submittedBy = submittedBy
        return await storeValue(file.json, in: spec) ?? .rejected(.late)
    }

    /// - Returns: nil if the task that was returned for `spec` is not kept any more.
    private func storeValue(_ value: [UInt8], in spec: TaskSpec) async -> StoreValueOutcome? {
        let id: TaskID
        switch await submit([spec]).first {
        case .accepted(let task): id = task.id
        case .rejected(.unconfirmed), .rejected(.keyPending), nil:
            return .rejected(
                .unavailable(
                    "the node that stores this signal or file did not respond in time, so nothing was stored; try again"
                ))
        case .rejected(let rejection): return .rejected(rejection)
        }
        do throws(TaskLookupError) {
            switch try await completeExternally(id, with: .value(value)) {
            case .finished(.completed, let isRecorded): return .stored(id, isRecorded: isRecorded)
            case .storageFull:
                // Dropped: the task of a rejected file expires by itself; cancelling it only frees the disk space sooner.
                if !spec.isSignal { _ = try? await cancel(id) }
                return .storageFull
            case .finished, .completedByHandler, .dependenciesUnfinished: return .rejected(.late)
            }
        } catch {
            switch error {
            case .archived(let document):
                let status = JSONPullParser.value(at: ["status"], in: document)
                return status?.elementsEqual("\"completed\"".utf8) == true
                    ? .stored(id, isRecorded: false) : .rejected(.late)
            case .expired, .unknown: return nil
            case .unavailable(let reason), .unconfirmed(let reason): return .rejected(.unavailable(reason))
            }
        }
    }

    /// - Parameter hasRoom: as for `task`.
    public func storedFile(_ id: TaskID, hasCapacity: @Sendable (Int) async -> Bool) async throws(TaskLookupError)
        -> StoredFile
    {
        let result: [UInt8]?
        do throws(TaskLookupError) {
            let task = try await task(id, wait: nil, hasCapacity: hasCapacity).get()
            guard task.status == .completed else { throw .unknown }
            // It was lost with the disks that kept it.
            guard task.result != nil else { throw .expired }
            result = task.result
        } catch .archived(let document) {
            result = JSONPullParser.value(at: ["result"], in: document).map(Array.init)
        }
        guard let file = result.flatMap(StoredFile.init(json:)) else { throw .unknown }
        return file
    }
}

extension StoredFile {
    /// The queue of the tasks that stand for files.
    public static let queue = TaskSpec.fileQueue

    /// As the result of its task.
    fileprivate var json: [UInt8] {
        let encodedName = name.map { JSONWriter.bytes(of: $0) } ?? Array("null".utf8)
        var json = Array("{\"name\":".utf8) + encodedName
        json += ",\"content_type\":".utf8
        json += JSONWriter.bytes(of: contentType)
        json += ",\"base64\":\"".utf8
        json += Data(bytes).base64EncodedData()
        return json + "\"}".utf8
    }

    /// Nil: it is the result of another task.
    fileprivate init?(json: [UInt8]) {
        func stringField(_ name: Substring) -> String? {
            guard let value = JSONPullParser.value(at: [name], in: json), value.first == UInt8(ascii: "\"") else {
                return nil
            }
            var parser = JSONPullParser(Array(value))
            return try? parser.readString()  // Dropped: what is no text is no part of a file.
        }
        guard let type = stringField("content_type"), let encoded = JSONPullParser.value(at: ["base64"], in: json),
            encoded.first == UInt8(ascii: "\""), let bytes = Data(base64Encoded: Data(encoded.dropFirst().dropLast()))
        else { return nil }
        self.init(Array(bytes), contentType: type, name: stringField("name"))
    }
}

extension Limits {
    /// Milliseconds after which the task of a file expires that never got its content.
    fileprivate static let uploadTimeoutMilliseconds: UInt64 = 600_000
}
