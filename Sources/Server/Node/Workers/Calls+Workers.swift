import ApusPrimitives
import ApusTaskLedger
import ApusWire

// RPCs between task owners and the nodes that workers poll.
extension Call {
    /// Reports the progress or the checkpoint of a running attempt.
    static var reportProgress: Call<ProgressRequest, AttemptUpdate.Response> {
        .init(.reportProgress, from: .members, .progressRequest, .progressResponse, deferredBy: \.queue) {
            queue, update, _, reply in
            queue.workers.recordAttemptProgress(update, on: queue, reply: reply)
        }
    }

    /// Announces that workers are waiting for tasks at the sending node.
    static var workerDemand: Call<WorkerInterest, Void> {
        .init(.workerDemand, from: .members, .workerInterest, .none, by: \.queue) { queue, interest, poller in
            queue.workers.notifier.subscribe(poller, to: interest, on: queue)
        }
    }

    /// Wakes waiting workers, because the owner has ready tasks for them or one of their leases has changed.
    static var wakeWorkers: Call<WorkerWakeup, Void> {
        .init(.wakeWorkers, from: .members, .workerWakeup, .none, by: \.workerRequests) { poller, wakeup, owner in
            poller.handleWakeup(wakeup, from: owner)
        }
    }

    /// Shares the task types that workers have served.
    static var workerTypes: Call<[WorkerTypes.Entry], Void> {
        .init(.workerTypes, from: .knownPeers, .servedTypes, .none, by: \.workerRequests) { poller, types, _ in
            poller.mergeTypes(types)
        }
    }
}

extension Call<WorkerLeaseRequest, WorkerGrant> {
    /// Renews a worker's leases at an owner, and leases new tasks to the worker.
    static let acquireLeases = Call(
        .acquireLeases, from: .members, .workerLeaseRequest, .workerGrant, deferredBy: \.queue
    ) {
        queue, request, poller, reply in
        queue.workers.handleLeaseRequest(request, from: poller, on: queue, reply)
    }
}

extension Call<[WorkerReport], [WorkerVerdict?]> {
    /// Reports the outcomes of workers' attempts to their owner. The reply has one verdict per report, which is nil if
    /// the owner cannot decide that report yet.
    static let workerOutcomes = Call(
        .workerOutcomes, from: .members, .workerReports, .workerVerdicts, deferredBy: \.queue
    ) {
        queue, reports, _, reply in
        queue.workers.recordWorkerOutcomes(reports, on: queue, reply: reply)
    }
}

struct WorkerReport: Hashable, Sendable {
    var holder: NodeID
    var report: AttemptReport
}

/// A progress update from a lease holder, which is either a worker or a node's own slot.
struct ProgressRequest: Hashable, Sendable {
    var holder: NodeID
    var update: AttemptUpdate
}

/// The owner's decision on an outcome that a worker reported.
struct WorkerVerdict: Hashable, Sendable {
    /// Whether the outcome was recorded. False if the task already had an outcome, or the lease had passed to another
    /// holder.
    var isRecorded: Bool
    /// The task's status. Nil if the task is no longer retained.
    var status: TaskStatus?
    /// When the task's next attempt is due. Nil if no attempt is scheduled.
    var due: Instant?
}

extension Codec {
    static var servedTypes: Codec<[WorkerTypes.Entry]> {
        .record {
            let limit = 2 * Limits.workerTypes
            var types = try $0.next(\.self, .servedType.array(upTo: limit, "task types"))
            let declared = Set(
                try $0.field(
                    1, { $0.filter(\.isDeclared).map(\.name) }, .taskType.array(upTo: limit, "declared types"),
                    default: []))
            for index in types.indices { types[index].isDeclared = declared.contains(types[index].name) }
            return types
        }
    }

    private static var servedType: Codec<WorkerTypes.Entry> {
        let time = Codec<Timestamp>({ $0.writeInt64($1.milliseconds) }) { reader in
            guard let time = Timestamp(validating: try reader.readInt64()) else {
                throw WireError.invalid("time of a type")
            }
            return time
        }
        return .record {
            try .init(name: $0.next(\.name, .taskType), at: $0.next(\.at, time), isDeleted: $0.next(\.isDeleted, .bool))
        }
    }

    static var progressRequest: Codec<ProgressRequest> {
        let progress = Codec<TaskProgress>({ $0.writeTaskProgress($1) }, { try $0.readTaskProgress() })
        return .record {
            try ProgressRequest(
                holder: $0.next(\.holder, .nodeID),
                update: AttemptUpdate(
                    attempt: $0.next(\.update.attempt, .attemptID),
                    progress: $0.next(\.update.progress, progress.optional),
                    checkpoint: $0.next(
                        \.update.checkpoint, .bytes(upTo: Limits.checkpointBytes, "checkpoint").optional),
                    sequence: $0.field(1, \.update.sequence, .varint, default: 0)))
        }
    }

    static var workerLeaseRequest: Codec<WorkerLeaseRequest> {
        .init({ $0.writeWorkerLeaseRequest($1) }, { try $0.readWorkerLeaseRequest() })
    }

    static var workerGrant: Codec<WorkerGrant> { .init({ $0.writeWorkerGrant($1) }, { try $0.readWorkerGrant() }) }

    static var workerReports: Codec<[WorkerReport]> {
        .init(
            { $0.writeArray($1, Codec.workerReport.write) }, { try $0.readPerLease("reports", Codec.workerReport.read) }
        )
    }

    private static var workerReport: Codec<WorkerReport> {
        .init(
            { writer, report in
                writer.writeNodeID(report.holder)
                writer.writeAttemptReport(report.report)
            }, { WorkerReport(holder: try $0.readNodeID(), report: try $0.readAttemptReport()) })
    }

    static var workerVerdicts: Codec<[WorkerVerdict?]> {
        .init(
            { $0.writeArray($1, Codec.workerVerdict.write) },
            { try $0.readPerLease("verdicts", Codec.workerVerdict.read) })
    }

    private static var workerVerdict: Codec<WorkerVerdict?> {
        .init(
            { writer, verdict in
                writer.writeOptional(verdict) { writer, verdict in
                    writer.writeBool(verdict.isRecorded)
                    writer.writeOptional(verdict.status) { $0.writeUInt8($1.rawValue) }
                    writer.writeOptional(verdict.due) { $0.writeInstant($1) }
                }
            },
            { reader in
                guard try reader.readBool() else { return nil }
                let isRecorded = try reader.readBool()
                var status: TaskStatus?
                if try reader.readBool() {
                    status = TaskStatus(rawValue: try reader.readUInt8())
                    guard status != nil else { throw WireError.invalid("status") }
                }
                return WorkerVerdict(
                    isRecorded: isRecorded, status: status, due: try reader.readBool() ? try reader.readInstant() : nil)
            })
    }

    static var progressResponse: Codec<AttemptUpdate.Response> {
        .init(
            { writer, response in
                switch response {
                case .recorded: writer.writeUInt8(0)
                case .stop(let reason): writer.writeUInt8(reason.rawValue)
                }
            },
            { reader in
                let code = try reader.readUInt8()
                guard code > 0 else { return .recorded }
                guard let reason = StoppedLease.Reason(rawValue: code) else {
                    throw WireError.invalid("reason to stop")
                }
                return .stop(reason)
            })
    }
}

extension ByteReader {
    /// Reads an array with one element per lease. Unlike `Codec.array(upTo:_:)`, it is specialized for its elements.
    fileprivate mutating func readPerLease<Element>(
        _ fieldName: String, _ readElement: (inout ByteReader) throws -> Element
    ) throws -> [Element] {
        try (0..<readCount(upTo: Limits.leasesPerWorker, fieldName)).map { _ in try readElement(&self) }
    }
}

extension Limits {
    /// The maximum number of workers that can poll one node.
    static let workers = 4096
}
