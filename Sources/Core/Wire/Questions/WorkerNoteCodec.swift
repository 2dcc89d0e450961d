public import ApusPrimitives

extension ByteWriter {
    mutating func workerNote(_ note: WorkerNote) {
        nodeName(note.name)
        array(note.taskTypes) { $0.string($1) }
        array(note.queues) { $0.string($1) }
        varint(UInt64(note.limit))
        bool(note.isStopping)
        optional(note.asking) { $0.duration($1) }
        duration(note.silence)
        bool(note.isShared)
        for text in [note.card.host, note.card.app, note.card.library] {
            optional(text) { $0.text($1, upTo: Limits.cardBytes) }
        }
        for number in [note.card.process, note.card.slots, note.card.stuck] {
            optional(number) { $0.varint(UInt64($1)) }
        }
        endFields()
    }

    mutating func workerShare(_ share: WorkerShare) {
        nodeName(share.worker)
        varint(UInt64(share.count))
        array(share.runs) { writer, run in
            writer.taskID(run.task)
            writer.string(run.taskType)
            writer.timestamp(run.since)
        }
        endFields()
    }
}

extension ByteReader {
    mutating func workerNote() throws(WireError) -> WorkerNote {
        var note = WorkerNote(
            name: try nodeName(), taskTypes: try names(upTo: Limits.toldTypes, "task types"),
            queues: try names(upTo: Limits.toldTypes, "queues"), limit: try varint32("tasks"),
            isStopping: try bool(), asking: try optional { reader throws(WireError) in try reader.duration() },
            silence: try duration(), isShared: try bool())
        note.card.host = try cardText()
        note.card.app = try cardText()
        note.card.library = try cardText()
        note.card.process = try optional { reader throws(WireError) in try reader.varint32("process") }
        note.card.slots = try optional { reader throws(WireError) in try reader.varint32("slots") }
        note.card.stuck = try optional { reader throws(WireError) in try reader.varint32("stuck slots") }
        try skipFields()
        return note
    }

    private mutating func cardText() throws(WireError) -> String? {
        try optional { reader throws(WireError) in try reader.string(upTo: Limits.cardBytes, "card") }
    }

    private mutating func names(upTo limit: Int, _ field: String) throws(WireError) -> [String] {
        try array(upTo: limit, field) { reader throws(WireError) in
            try reader.string(upTo: Limits.nameBytes, "name")
        }
    }

    mutating func workerShare() throws(WireError) -> WorkerShare {
        let share = WorkerShare(
            worker: try nodeName(), count: try varint32("tasks"),
            runs: try array(upTo: Limits.toldRuns, "runs") { reader throws(WireError) in
                WorkerShare.Run(
                    task: try reader.taskID(), taskType: try reader.string(upTo: Limits.nameBytes, "task type"),
                    since: try reader.timestamp())
            })
        try skipFields()
        return share
    }
}

extension Limits {
    /// Workers that one node tells others of.
    public static let toldWorkers = 4096
    /// Types of tasks, and queues, that are told of one worker.
    public static let toldTypes = 100
    /// Tasks that are told of one worker.
    public static let toldRuns = 10
    /// What all workers of a node may take in a message.
    public static let toldWorkerBytes = 1 << 20
}
