public import ApusPrimitives
public import ApusTaskLedger
import Foundation

/// The result or failure with which a client completes a task that has no handler, such as an approval or a signal.
public enum ExternalCompletionRequest: Sendable, Hashable {
    /// The result, as JSON of at most `Limits.resultBytes`.
    case value([UInt8])
    case failure(TaskFailure)
}

public enum ExternalCompletionOutcome: Sendable, Hashable {
    /// The task has finished.
    /// - Parameter isRecorded: true if this request finished the task, false if it had already finished.
    case finished(TaskStatus, isRecorded: Bool)
    /// The task is run by a handler, so a client cannot complete it.
    case completedByHandler
    /// The task's dependencies have not finished yet.
    case dependenciesUnfinished
    /// The storage capacity for signals and files is exhausted.
    case storageFull
}

/// The outcome of sending a signal or storing a file.
public enum StoreValueOutcome: Sendable, Hashable {
    /// The value is stored as the result of this task.
    /// - Parameter isRecorded: false if the signal already had a value.
    case stored(TaskID, isRecorded: Bool)
    case rejected(SubmissionRejection)
    /// The storage capacity for signals and files is exhausted.
    case storageFull
}

/// Signals and files are stored as externally completed tasks. Storing one takes two steps: submit the task, then
/// complete it with the value.
extension ClusterService {
    /// Sets the value of a signal, whether or not any task is waiting for the signal yet. The value is retained for
    /// `retentionMilliseconds`.
    public func sendSignal(
        _ name: String, value: [UInt8], retentionMilliseconds milliseconds: UInt64 = Limits.defaultSignalTTLMilliseconds
    ) async
        -> StoreValueOutcome
    {
        var spec = TaskSpec.signalTaskSpec(named: name, waitMilliseconds: 0)
        spec.resultTTL = milliseconds
        for _ in 0..<2 {
            let outcome = await storeValue(value, asResultOf: spec)
            // `.late` means that the signal's task expired or was cancelled after it was submitted, but before it was
            // completed. Retry in that case, because the next submission creates a new task.
            guard case .rejected(.late)? = outcome else {
                if let outcome { return outcome }
                break
            }
        }
        // The signal's name still refers to an old task whose value was lost. Setting `until` to `.start` stops the
        // submission from being deduplicated against that task, so a new task is created.
        spec.unique?.until = .start
        return await storeValue(value, asResultOf: spec) ?? .rejected(.late)
    }

    /// Stores a file as the result of a new task, and retains the file for `retentionMilliseconds`.
    public func storeFile(
        _ file: StoredFile, retentionMilliseconds milliseconds: UInt64, submittedBy: String? = nil
    ) async -> StoreValueOutcome {
        let spec = file.taskSpec(retentionMilliseconds: milliseconds, submittedBy: submittedBy)
        return await storeValue(file.json, asResultOf: spec) ?? .rejected(.late)
    }

    /// Stores a file as the result of the task that `WorkerService.createFile` has created for it.
    public func storeFile(_ file: StoredFile, asResultOf id: TaskID) async -> StoreValueOutcome {
        await storeValue(file.json, asResultOf: id, isSignal: false) ?? .rejected(.late)
    }

    /// Submits `spec` and completes the resulting task with `value`.
    ///
    /// - Returns: the outcome, or nil if the submission resolved to a task that no longer exists.
    private func storeValue(_ value: [UInt8], asResultOf spec: TaskSpec) async -> StoreValueOutcome? {
        let id: TaskID
        switch await submission.submit([spec]).first {
        case .accepted(let task): id = task.id
        case .rejected(.unconfirmed), .rejected(.keyPending), nil:
            return .rejected(
                .unavailable(
                    "the node that stores this signal or file did not respond in time, so nothing was stored; try again"
                ))
        case .rejected(let rejection): return .rejected(rejection)
        }
        return await storeValue(value, asResultOf: id, isSignal: spec.kind == .signal)
    }

    private func storeValue(_ value: [UInt8], asResultOf id: TaskID, isSignal: Bool) async -> StoreValueOutcome? {
        do throws(TaskLookupError) {
            switch try await tasks.completeExternally(id, with: .value(value)) {
            case .finished(.completed, let isRecorded): return .stored(id, isRecorded: isRecorded)
            case .storageFull:
                // Dropped: the error from `cancel`, because the rejected file's task expires later anyway.
                if !isSignal { _ = try? await tasks.cancel(id) }
                return .storageFull
            case .finished, .completedByHandler, .dependenciesUnfinished: return .rejected(.late)
            }
        } catch {
            switch error {
            case .archived(let document):
                let status = JSONPullParser.rawValue(atPath: ["status"], in: document)
                return status?.elementsEqual("\"completed\"".utf8) == true
                    ? .stored(id, isRecorded: false) : .rejected(.late)
            case .expired, .unknown: return nil
            case .unavailable(let reason), .unconfirmed(let reason): return .rejected(.unavailable(reason))
            }
        }
    }

    /// Returns the file that is stored as the result of task `id`.
    ///
    /// - Parameter hasCapacityForBytes: called with the size before a large file is fetched to this node. If it returns
    ///   false, the file is reported as unavailable.
    public func storedFile(_ id: TaskID, hasCapacityForBytes: @Sendable (Int) async -> Bool)
        async throws(TaskLookupError)
        -> StoredFile
    {
        let result: [UInt8]?
        do throws(TaskLookupError) {
            let task = try await tasks.task(id, wait: nil, hasCapacityForBytes: hasCapacityForBytes).requireSnapshot()
            guard task.status == .completed else { throw .unknown }
            // A completed task has no result only if every disk that stored the result was lost.
            guard task.result != nil else { throw .expired }
            result = task.result
        } catch .archived(let document) {
            result = JSONPullParser.rawValue(atPath: ["result"], in: document).map(Array.init)
        }
        guard let file = result.flatMap(StoredFile.init(json:)) else { throw .unknown }
        return file
    }
}

extension StoredFile {
    /// The queue of the tasks that store files.
    public static let queue = TaskSpec.fileQueue

    /// The file, encoded as the JSON result of its task.
    fileprivate var json: [UInt8] {
        let encodedName = name.map { JSONWriter.encodedBytes(of: $0) } ?? Array("null".utf8)
        var json = Array("{\"name\":".utf8) + encodedName
        json += ",\"content_type\":".utf8
        json += JSONWriter.encodedBytes(of: contentType)
        json += ",\"base64\":\"".utf8
        json += Data(bytes).base64EncodedData()
        return json + "\"}".utf8
    }

    /// Decodes a file from a task result. Returns nil if the result does not describe a file.
    fileprivate init?(json: [UInt8]) {
        func stringField(_ name: Substring) -> String? {
            guard let value = JSONPullParser.rawValue(atPath: [name], in: json), value.first == UInt8(ascii: "\"")
            else {
                return nil
            }
            var parser = JSONPullParser(Array(value))
            return try? parser.readString()  // Dropped: a string parsing error; the field then counts as missing.
        }
        guard let type = stringField("content_type"),
            let encoded = JSONPullParser.rawValue(atPath: ["base64"], in: json),
            encoded.first == UInt8(ascii: "\""), let bytes = Data(base64Encoded: Data(encoded.dropFirst().dropLast()))
        else { return nil }
        self.init(Array(bytes), contentType: type, name: stringField("name"))
    }
}

extension Limits {
    /// How long the task that represents an uploaded file waits for the file's content before the task expires.
    fileprivate static let uploadTimeoutMilliseconds: UInt64 = 600_000
}

extension StoredFile {
    /// Returns the task whose result will be this file.
    public func taskSpec(retentionMilliseconds milliseconds: UInt64, submittedBy: String?) -> TaskSpec {
        var spec = TaskSpec(
            type: TaskSpec.waitType, queue: Self.queue, expiry: Limits.uploadTimeoutMilliseconds,
            resultTTL: milliseconds,
            metadata: name.map { [TaskSpec.Label(key: "name", value: $0)] } ?? [])
        spec.submittedBy = submittedBy
        return spec
    }
}
