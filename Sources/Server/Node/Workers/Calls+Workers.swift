import ApusPrimitives
import ApusTaskLedger
import ApusWire

// RPCs between task owners and the nodes that workers poll.
extension Call {
    /// Reports the progress or the checkpoint of a running attempt.
    static var reportProgress: Call<ProgressRequest, AttemptUpdate.Response> {
        .init(.note, from: .members, .progressRequest, .progressResponse, deferredBy: \.queue) {
            queue, update, _, reply in
            queue.workers.recordAttemptProgress(update, on: queue, reply: reply)
        }
    }

    /// Announces that workers are waiting for tasks at the sending node.
    static var workerDemand: Call<WorkerInterest, Void> {
        .init(.expect, from: .members, .workerInterest, .none, by: \.queue) { queue, interest, poller in
            queue.workers.notifier.subscribe(poller, to: interest, on: queue)
        }
    }

    /// Wakes waiting workers, because the owner has ready tasks for them or one of their leases has changed.
    static var wakeWorkers: Call<WorkerWakeup, Void> {
        .init(.ready, from: .members, .workerWakeup, .none, by: \.workerRequests) { poller, wakeup, owner in
            poller.handleWakeup(wakeup, from: owner)
        }
    }

    /// Shares the task types that workers have served.
    static var workerTypes: Call<[WorkerTypes.Entry], Void> {
        .init(.types, from: .knownPeers, .servedTypes, .none, by: \.workerRequests) { poller, types, _ in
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
    static let workerOutcomes = Call(.finish, from: .members, .workerReports, .workerVerdicts, deferredBy: \.queue) {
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
        let entries = Codec<[WorkerTypes.Entry]>.array(
            of: .servedType, upTo: 2 * Limits.workerTypes, fieldName: "task types")
        return .init(
            { writer, types in
                entries.write(&writer, types)
                writer.writeTrailingNames(types.filter(\.isDeclared).map(\.name))
            },
            { reader in
                let types = try entries.read(&reader)
                let declared = Set(try reader.readTrailingNames(upTo: 2 * Limits.workerTypes, "declared types"))
                return types.map { type in
                    var type = type
                    type.isDeclared = declared.contains(type.name)
                    return type
                }
            })
    }

    private static var servedType: Codec<WorkerTypes.Entry> {
        .init(
            { writer, entry in
                writer.writeString(entry.name)
                writer.writeInt64(entry.at.milliseconds)
                writer.writeBool(entry.isDeleted)
            },
            {
                let name = try $0.readString(upTo: Limits.nameBytes, "task type")
                guard let time = Timestamp(validating: try $0.readInt64()) else {
                    throw WireError.invalid("time of a type")
                }
                return WorkerTypes.Entry(name: name, at: time, isDeleted: try $0.readBool())
            })
    }

    static var workerLeaseRequest: Codec<WorkerLeaseRequest> {
        .init(
            { writer, request in
                writer.writeNodeName(request.worker)
                writer.writeVarint(UInt64(request.leaseMilliseconds))
                writer.writeVarint(UInt64(request.wanted))
                writer.writeNames(request.taskTypes)
                writer.writeNames(request.queues)
                writer.writeArray(request.held) { $0.writeWorkerLease($1) }
                writer.writeBool(request.listsAllLeases)
                writer.writeBool(request.isDisconnected)
                writer.writeLeaseRequestFields(request)
            },
            {
                var request = WorkerLeaseRequest(
                    worker: try $0.readNodeName(), leaseMilliseconds: try $0.readVarint32("silence"),
                    wanted: try $0.readVarint32("tasks"),
                    taskTypes: try $0.readWorkerTypes(), queues: try $0.readWorkerQueues(),
                    held: try $0.readPerLease("leases") { try $0.readWorkerLease() }, listsAllLeases: try $0.readBool(),
                    isDisconnected: try $0.readBool())
                try $0.readLeaseRequestFields(into: &request)
                return request
            })
    }

    static var workerGrant: Codec<WorkerGrant> {
        .init(
            { writer, grant in
                writer.writeNodeID(grant.holder)
                writer.writeArray(grant.assignments) { $0.writeAssignment($1) }
                writer.writeArray(grant.stopped, Codec.stoppedLease.write)
                writer.writeWorkerGrantFields(grant)
            },
            {
                var grant = WorkerGrant(
                    holder: try $0.readNodeID(),
                    assignments: try $0.readPerLease("assignments") { try $0.readAssignment() },
                    stopped: try $0.readPerLease("stopped leases", Codec.stoppedLease.read))
                try $0.readWorkerGrantFields(into: &grant)
                return grant
            })
    }

    private static var stoppedLease: Codec<StoppedLease> {
        .init(
            { writer, stopped in
                writer.writeWorkerLease(stopped.lease)
                writer.writeUInt8(stopped.reason.rawValue)
            },
            {
                let lease = try $0.readWorkerLease()
                guard let reason = StoppedLease.Reason(rawValue: try $0.readUInt8()) else {
                    throw WireError.invalid("reason to stop")
                }
                return StoppedLease(lease, reason)
            })
    }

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

    static var progressRequest: Codec<ProgressRequest> {
        .init(
            { writer, value in
                writer.writeNodeID(value.holder)
                writer.writeAttemptID(value.update.attempt)
                writer.writeOptional(value.update.progress) { $0.writeTaskProgress($1) }
                writer.writeOptional(value.update.checkpoint) { $0.writeByteString($1) }
                writer.writeTrailingNumber(value.update.sequence)
            },
            { reader in
                let holder = try reader.readNodeID()
                var update = AttemptUpdate(attempt: try reader.readAttemptID())
                if try reader.readBool() { update.progress = try reader.readTaskProgress() }
                if try reader.readBool() { update.checkpoint = try reader.readCheckpoint() }
                update.sequence = try reader.readTrailingNumber()
                return ProgressRequest(holder: holder, update: update)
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
    /// Reads an array with one element per lease. Unlike `Codec.array`, it is specialized for its elements.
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
