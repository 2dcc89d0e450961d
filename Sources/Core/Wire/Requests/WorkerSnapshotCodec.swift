public import ApusPrimitives

extension ByteWriter {
    mutating func writeWorkerSnapshot(_ worker: WorkerSnapshot) {
        writeNodeName(worker.name)
        writeArray(worker.taskTypes) { $0.writeString($1) }
        writeArray(worker.queues) { $0.writeString($1) }
        writeVarint(UInt64(worker.limit))
        writeBool(worker.isStopping)
        writeOptional(worker.pollingFor) { $0.writeDuration($1) }
        writeDuration(worker.sinceLastContact)
        writeBool(worker.isNameShared)
        for text in [worker.info.host, worker.info.app, worker.info.library] {
            writeOptional(text) { $0.writeTruncatedString($1, maxBytes: Limits.workerInfoBytes) }
        }
        for number in [worker.info.process, worker.info.slots, worker.info.stuck] {
            writeOptional(number) { $0.writeVarint(UInt64($1)) }
        }
        writeEndOfFields()
    }

    mutating func writeWorkerLeaseSummary(_ summary: WorkerLeaseSummary) {
        writeNodeName(summary.worker)
        writeVarint(UInt64(summary.count))
        writeArray(summary.runs) { writer, run in
            writer.writeTaskID(run.task)
            writer.writeString(run.taskType)
            writer.writeTimestamp(run.since)
        }
        writeEndOfFields()
    }
}

extension ByteReader {
    mutating func readWorkerSnapshot() throws(WireError) -> WorkerSnapshot {
        var worker = WorkerSnapshot(
            name: try readNodeName(), taskTypes: try readNames(upTo: Limits.reportedWorkerTypes, "task types"),
            queues: try readNames(upTo: Limits.reportedWorkerTypes, "queues"), limit: try readVarint32("tasks"),
            isStopping: try readBool(),
            pollingFor: try readOptionalDuration(),
            sinceLastContact: try readDuration(), isNameShared: try readBool())
        worker.info.host = try readWorkerInfoText()
        worker.info.app = try readWorkerInfoText()
        worker.info.library = try readWorkerInfoText()
        worker.info.process = try readOptionalVarint32("process")
        worker.info.slots = try readOptionalVarint32("slots")
        worker.info.stuck = try readOptionalVarint32("stuck slots")
        try skipFields()
        return worker
    }

    private mutating func readWorkerInfoText() throws(WireError) -> String? {
        try readOptionalString(upTo: Limits.workerInfoBytes, "card")
    }

    private mutating func readNames(upTo limit: Int, _ fieldName: String) throws(WireError) -> [String] {
        try readArray(upTo: limit, fieldName) { reader throws(WireError) in
            try reader.readString(upTo: Limits.nameBytes, "name")
        }
    }

    mutating func readWorkerLeaseSummary() throws(WireError) -> WorkerLeaseSummary {
        let summary = WorkerLeaseSummary(
            worker: try readNodeName(), count: try readVarint32("tasks"),
            runs: try readArray(upTo: Limits.reportedWorkerRuns, "runs") { reader throws(WireError) in
                WorkerLeaseSummary.Run(
                    task: try reader.readTaskID(), taskType: try reader.readString(upTo: Limits.nameBytes, "task type"),
                    since: try reader.readTimestamp())
            })
        try skipFields()
        return summary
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
