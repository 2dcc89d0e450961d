public import ApusPrimitives

extension Codec {
    static var workerSnapshot: Codec<WorkerSnapshot> {
        .record(isExtensible: true) {
            var worker = try WorkerSnapshot(
                name: $0.next(\.name, .nodeName),
                taskTypes: $0.next(\.taskTypes, .taskType.array(upTo: Limits.reportedWorkerTypes, "task types")),
                queues: $0.next(\.queues, .queue.array(upTo: Limits.reportedWorkerTypes, "queues")),
                limit: $0.next(\.limit, .varint32("tasks")), isStopping: $0.next(\.isStopping, .bool),
                pollingFor: $0.next(\.pollingFor, .duration.optional),
                sinceLastContact: $0.next(\.sinceLastContact, .duration), isNameShared: $0.next(\.isNameShared, .bool))
            let text = text(upTo: Limits.workerInfoBytes, "worker description").optional
            worker.info.host = try $0.next(\.info.host, text)
            worker.info.app = try $0.next(\.info.app, text)
            worker.info.library = try $0.next(\.info.library, text)
            worker.info.process = try $0.next(\.info.process, .varint32("process").optional)
            worker.info.slots = try $0.next(\.info.slots, .varint32("slots").optional)
            worker.info.stuck = try $0.next(\.info.stuck, .varint32("stuck slots").optional)
            return worker
        }
    }

    static var workerLeaseSummary: Codec<WorkerLeaseSummary> {
        .record(isExtensible: true) {
            try .init(
                worker: $0.next(\.worker, .nodeName), count: $0.next(\.count, .varint32("tasks")),
                runs: $0.next(\.runs, .workerRun.array(upTo: Limits.reportedWorkerRuns, "runs")))
        }
    }

    private static var workerRun: Codec<WorkerLeaseSummary.Run> {
        .record {
            try .init(
                task: $0.next(\.task, .taskID), taskType: $0.next(\.taskType, .taskType),
                since: $0.next(\.since, .timestamp))
        }
    }
}

extension Limits {
    /// The maximum number of workers that one node reports to its peers.
    public static let reportedWorkers = 4096
    /// The maximum number of task types that are reported for one worker. The same limit applies separately to the
    /// worker's queues.
    public static let reportedWorkerTypes = 100
    /// The maximum number of leased tasks that are listed for one worker.
    public static let reportedWorkerRuns = 10
    /// The maximum total size of the worker snapshots in one message, in bytes.
    public static let reportedWorkerBytes = 1 << 20
}
