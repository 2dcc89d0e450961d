import ApusPrimitives
import ApusTaskLedger
import ApusWire

// Between owners, and nodes at which workers ask for tasks.
extension Call {
    /// A worker is there: what it has, and would take.
    static var visit: Call<WorkerVisit, WorkerGrant> {
        .init(.visit, from: .members, .workerVisit, .workerGrant, laterBy: \.queue) { queue, visit, desk, reply in
            queue.visited(visit, by: desk, reply)
        }
    }

    /// How attempts of workers ended. Nil: the owner cannot say yet what becomes of it.
    static var finish: Call<[WorkerReport], [WorkerVerdict?]> {
        .init(.finish, from: .members, .workerReports, .workerVerdicts, laterBy: \.queue) { queue, reports, _, reply in
            queue.finished(reports, reply)
        }
    }

    /// An attempt that runs is so far, or leaves something for the next one.
    static var note: Call<HolderNews, AttemptNews.Answer> {
        .init(.note, from: .members, .holderNews, .newsAnswer, laterBy: \.queue) { queue, news, _, reply in
            queue.noted(news, reply)
        }
    }

    /// Workers wait at a node.
    static var expect: Call<WorkerInterest, Void> {
        .init(.expect, from: .members, .workerInterest, .none, by: \.queue) { queue, interest, desk in
            queue.awaited(interest, by: desk)
        }
    }

    /// Some of them may find something at the owner, or have to hear of something.
    static var ready: Call<WorkerCall, Void> {
        .init(.ready, from: .members, .workerCall, .none, by: \.desk) { desk, call, owner in
            desk.called(call, by: owner)
        }
    }

    /// Types of tasks that workers have served.
    static var types: Call<[WorkerTypes.Entry], Void> {
        .init(.types, from: .acquaintances, .servedTypes, .none, by: \.desk) { desk, types, _ in desk.heard(of: types) }
    }
}

struct WorkerReport: Hashable, Sendable {
    var holder: NodeID
    var report: AttemptReport
}

/// Of a worker, or of a node's own slot.
struct HolderNews: Hashable, Sendable {
    var holder: NodeID
    var news: AttemptNews
}

/// What became of an outcome that a worker has brought.
struct WorkerVerdict: Hashable, Sendable {
    /// It counts; not if the task had another one before, or if somebody else had the lease by then.
    var isRecorded: Bool
    /// Of the task; nil: it is not kept any more.
    var status: TaskStatus?
    /// When the next attempt is due.
    var due: Instant?
}

/// Workers that are to ask an owner again.
struct WorkerCall: Hashable, Sendable {
    /// These, since a lease of theirs is not what it was.
    var workers: [NodeName]
    /// And some that wait for tasks of these types.
    var taskTypes: [String]
}

extension Codec {
    static var workerLease: Codec<WorkerLease> {
        .init(
            { writer, lease in
                writer.attemptID(lease.attempt)
                writer.nodeID(lease.holder)
            }, { WorkerLease(attempt: try $0.attemptID(), holder: try $0.nodeID()) })
    }

    private static var workerLeases: Codec<[WorkerLease]> {
        .array(of: .workerLease, upTo: Limits.leasesOfWorker, "leases")
    }

    static var workerTypes: Codec<[String]> { .array(of: .typeName, upTo: Limits.workerTypes, "task types") }

    static var servedTypes: Codec<[WorkerTypes.Entry]> {
        let entries = Codec<[WorkerTypes.Entry]>.array(of: .servedType, upTo: 2 * Limits.workerTypes, "task types")
        return .init(
            { writer, types in
                entries.write(&writer, types)
                writer.trailingNames(types.filter(\.isDeclared).map(\.name))
            },
            { reader in
                let types = try entries.read(&reader)
                let declared = Set(try reader.trailingNames(upTo: 2 * Limits.workerTypes, "declared types"))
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
                writer.string(entry.name)
                writer.int64(entry.at.milliseconds)
                writer.bool(entry.isForgotten)
            },
            {
                let name = try $0.string(upTo: Limits.nameBytes, "task type")
                guard let time = Timestamp(outside: try $0.int64()) else { throw WireError.invalid("time of a type") }
                return WorkerTypes.Entry(name: name, at: time, isForgotten: try $0.bool())
            })
    }

    static var workerVisit: Codec<WorkerVisit> {
        let queues = Codec<[String]>.array(of: .typeName, upTo: Limits.queuesOfWorker, "queues")
        return .init(
            { writer, visit in
                writer.nodeName(visit.worker)
                writer.varint(UInt64(visit.silence))
                writer.varint(UInt64(visit.wanted))
                Codec<[String]>.workerTypes.write(&writer, visit.taskTypes)
                queues.write(&writer, visit.queues)
                Codec<[WorkerLease]>.workerLeases.write(&writer, visit.held)
                writer.bool(visit.isAll)
                writer.bool(visit.isFarewell)
                writer.visitFields(visit)
            },
            {
                var visit = WorkerVisit(
                    worker: try $0.nodeName(), silence: try $0.varint32("silence"), wanted: try $0.varint32("tasks"),
                    taskTypes: try Codec<[String]>.workerTypes.read(&$0), queues: try queues.read(&$0),
                    held: try Codec<[WorkerLease]>.workerLeases.read(&$0), isAll: try $0.bool(),
                    isFarewell: try $0.bool())
                try $0.visitFields(of: &visit)
                return visit
            })
    }

    static var workerGrant: Codec<WorkerGrant> {
        let assignments = Codec<[Assignment]>.array(of: .assignment, upTo: Limits.leasesOfWorker, "assignments")
        let stopped = Codec<[StoppedLease]>.array(of: .stoppedLease, upTo: Limits.leasesOfWorker, "stopped leases")
        return .init(
            { writer, grant in
                writer.nodeID(grant.holder)
                assignments.write(&writer, grant.assignments)
                stopped.write(&writer, grant.stopped)
                writer.grantFields(grant)
            },
            {
                var grant = WorkerGrant(
                    holder: try $0.nodeID(), assignments: try assignments.read(&$0), stopped: try stopped.read(&$0))
                try $0.grantFields(of: &grant)
                return grant
            })
    }

    private static var stoppedLease: Codec<StoppedLease> {
        .init(
            { writer, stopped in
                Codec<WorkerLease>.workerLease.write(&writer, stopped.lease)
                writer.uint8(stopped.reason.rawValue)
            },
            {
                let lease = try Codec<WorkerLease>.workerLease.read(&$0)
                guard let reason = StoppedLease.Reason(rawValue: try $0.uint8()) else {
                    throw WireError.invalid("reason to stop")
                }
                return StoppedLease(lease, reason)
            })
    }

    static var workerReports: Codec<[WorkerReport]> {
        .array(of: .workerReport, upTo: Limits.leasesOfWorker, "reports")
    }

    private static var workerReport: Codec<WorkerReport> {
        .init(
            { writer, report in
                writer.nodeID(report.holder)
                writer.attemptReport(report.report)
            }, { WorkerReport(holder: try $0.nodeID(), report: try $0.attemptReport()) })
    }

    static var workerVerdicts: Codec<[WorkerVerdict?]> {
        .array(of: .workerVerdict, upTo: Limits.leasesOfWorker, "verdicts")
    }

    private static var workerVerdict: Codec<WorkerVerdict?> {
        .init(
            { writer, verdict in
                writer.optional(verdict) { writer, verdict in
                    writer.bool(verdict.isRecorded)
                    writer.optional(verdict.status) { $0.uint8($1.rawValue) }
                    writer.optional(verdict.due) { $0.instant($1) }
                }
            },
            { reader in
                guard try reader.bool() else { return nil }
                let isRecorded = try reader.bool()
                var status: TaskStatus?
                if try reader.bool() {
                    status = TaskStatus(rawValue: try reader.uint8())
                    guard status != nil else { throw WireError.invalid("status") }
                }
                return WorkerVerdict(
                    isRecorded: isRecorded, status: status, due: try reader.bool() ? try reader.instant() : nil)
            })
    }

    static var holderNews: Codec<HolderNews> {
        .init(
            { writer, value in
                writer.nodeID(value.holder)
                writer.attemptID(value.news.attempt)
                writer.optional(value.news.progress) { $0.taskProgress($1) }
                writer.optional(value.news.checkpoint) { $0.byteString($1) }
            },
            { reader in
                let holder = try reader.nodeID()
                var news = AttemptNews(attempt: try reader.attemptID())
                if try reader.bool() { news.progress = try reader.taskProgress() }
                if try reader.bool() { news.checkpoint = try reader.checkpoint() }
                return HolderNews(holder: holder, news: news)
            })
    }

    static var newsAnswer: Codec<AttemptNews.Answer> {
        .init(
            { writer, answer in
                switch answer {
                case .noted: writer.uint8(0)
                case .stop(let reason): writer.uint8(reason.rawValue)
                }
            },
            { reader in
                let code = try reader.uint8()
                guard code > 0 else { return .noted }
                guard let reason = StoppedLease.Reason(rawValue: code) else {
                    throw WireError.invalid("reason to stop")
                }
                return .stop(reason)
            })
    }

    static var workerInterest: Codec<WorkerInterest> {
        .init(
            { writer, interest in
                Codec<[String]>.workerTypes.write(&writer, interest.taskTypes)
                writer.varint(UInt64(interest.wanted))
            },
            {
                WorkerInterest(
                    taskTypes: try Codec<[String]>.workerTypes.read(&$0), wanted: try $0.varint32("tasks"))
            })
    }

    static var workerCall: Codec<WorkerCall> {
        let workers = Codec<[NodeName]>.array(
            of: .init({ $0.nodeName($1) }, { try $0.nodeName() }), upTo: Limits.workers, "workers")
        return .init(
            { writer, call in
                workers.write(&writer, call.workers)
                Codec<[String]>.workerTypes.write(&writer, call.taskTypes)
            },
            {
                WorkerCall(
                    workers: try workers.read(&$0), taskTypes: try Codec<[String]>.workerTypes.read(&$0))
            })
    }
}

extension Limits {
    /// Workers that wait at one node.
    static let workers = 4096
}
