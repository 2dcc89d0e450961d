public import ApusPrimitives
public import ApusTaskLedger
import Foundation

/// What a client says of a task that waits for it.
public enum ClientAnswer: Sendable, Hashable {
    /// JSON of at most `Limits.resultBytes`.
    case value([UInt8])
    case failure(TaskFailure)
}

public enum AnswerOutcome: Sendable, Hashable {
    /// - Parameter isRecorded: by this answer; else it had ended before.
    case ended(TaskStatus, isRecorded: Bool)
    /// A handler completes it, and no client.
    case needsNoAnswer
    /// The tasks that it depends on have not ended.
    case early
    /// The capacity for signals and files is used up.
    case storageFull
}

/// What came of a signal or a file.
public enum DepositOutcome: Sendable, Hashable {
    /// - Parameter isRecorded: false: the signal had its value before.
    case kept(TaskID, isRecorded: Bool)
    case refused(SubmissionRefusal)
    /// The capacity for signals and files is used up.
    case storageFull
}

/// Signals and files are tasks that a client completes. Two steps make each: the task, then its value.
extension ClusterService {
    /// Gives a signal its value, whether or not anybody waits for it yet.
    ///
    /// - Parameter milliseconds: how long the value is kept.
    public func signal(_ name: String, value: [UInt8], for milliseconds: UInt64 = Limits.signalMemory) async
        -> DepositOutcome
    {
        var spec = TaskSpec.signal(name, awaitedFor: 0)
        spec.resultTTL = milliseconds
        for _ in 0..<2 {
            let outcome = await deposit(value, in: spec)
            // Its task has expired, or was cancelled, between the two steps: the next one is new.
            guard case .refused(.late)? = outcome else {
                if let outcome { return outcome }
                break
            }
        }
        // The name is bound to a value that was lost. `start` ignores that binding.
        spec.unique?.until = .start
        return await deposit(value, in: spec) ?? .refused(.late)
    }

    /// - Parameter milliseconds: for how long it is kept.
    public func store(
        _ file: StoredFile, for milliseconds: UInt64, submittedBy: String? = nil
    ) async -> DepositOutcome {
        var spec = TaskSpec(
            type: TaskSpec.waitType, queue: StoredFile.queue, expiry: Limits.uploadPatience, resultTTL: milliseconds,
            metadata: file.name.map { [TaskSpec.Label(key: "name", value: $0)] } ?? [])
        spec.submittedBy = submittedBy
        return await deposit(file.json, in: spec) ?? .refused(.late)
    }

    /// - Returns: nil if the task that was returned for `spec` is not kept any more.
    private func deposit(_ value: [UInt8], in spec: TaskSpec) async -> DepositOutcome? {
        let id: TaskID
        switch await submit([spec]).first {
        case .accepted(let task): id = task.id
        case .refused(.unconfirmed), .refused(.keyPending), nil:
            return .refused(
                .unavailable(
                    "the node that stores this signal or file did not respond in time, so nothing was stored; try again"
                ))
        case .refused(let refusal): return .refused(refusal)
        }
        do throws(Untold) {
            switch try await answer(id, with: .value(value)) {
            case .ended(.completed, let isRecorded): return .kept(id, isRecorded: isRecorded)
            case .storageFull:
                // Dropped: the task of a rejected file expires by itself; cancelling it only frees the disk space sooner.
                if !spec.isSignal { _ = try? await cancel(id) }
                return .storageFull
            case .ended, .needsNoAnswer, .early: return .refused(.late)
            }
        } catch {
            switch error {
            case .archived(let document):
                let status = JSONPullParser.value(at: ["status"], in: document)
                return status?.elementsEqual("\"completed\"".utf8) == true
                    ? .kept(id, isRecorded: false) : .refused(.late)
            case .expired, .unknown: return nil
            case .unavailable(let reason), .unconfirmed(let reason): return .refused(.unavailable(reason))
            }
        }
    }

    /// - Parameter hasRoom: as for `task`.
    public func file(_ id: TaskID, hasRoom: @Sendable (Int) async -> Bool) async throws(Untold) -> StoredFile {
        let result: [UInt8]?
        do throws(Untold) {
            let task = try await task(id, wait: nil, hasRoom: hasRoom).get()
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
        let told = name.map { JSONWriter.bytes(of: $0) } ?? Array("null".utf8)
        var json = Array("{\"name\":".utf8) + told
        json += ",\"content_type\":".utf8
        json += JSONWriter.bytes(of: contentType)
        json += ",\"base64\":\"".utf8
        json += Data(bytes).base64EncodedData()
        return json + "\"}".utf8
    }

    /// Nil: it is the result of another task.
    fileprivate init?(json: [UInt8]) {
        func text(_ name: Substring) -> String? {
            guard let value = JSONPullParser.value(at: [name], in: json), value.first == UInt8(ascii: "\"") else {
                return nil
            }
            var parser = JSONPullParser(Array(value))
            return try? parser.string()  // Dropped: what is no text is no part of a file.
        }
        guard let type = text("content_type"), let encoded = JSONPullParser.value(at: ["base64"], in: json),
            encoded.first == UInt8(ascii: "\""), let bytes = Data(base64Encoded: Data(encoded.dropFirst().dropLast()))
        else { return nil }
        self.init(Array(bytes), contentType: type, name: text("name"))
    }
}

extension Limits {
    /// Milliseconds after which the task of a file expires that never got its content.
    fileprivate static let uploadPatience: UInt64 = 600_000
}
