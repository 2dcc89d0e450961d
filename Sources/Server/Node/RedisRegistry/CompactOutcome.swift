import ApusAPIModel
import ApusPrimitives
import ApusService
import ApusTaskLedger
import ApusViews
import ApusWire

/// A finished task as the registry stores it.
///
/// The stored form is the task's record in the journal's encoding, which omits default values. It has a third of the
/// size of the JSON document, and takes a fraction of the time to write. Most outcomes are never read, so the reader
/// builds the document.
///
///     u16: format · cluster ID · owner · u8: executor · task record · optional large result · numbered fields
///
/// The first byte is therefore never the `{` of a JSON document, which is stored for workflows and by earlier releases.
package struct CompactOutcome {
    /// Who ran the last attempt. That depends on the view at the time of writing.
    private enum Executor: UInt8 {
        case ownerOrNone, worker, otherNode
    }

    private let cluster: ClusterID
    private let owner: NodeName
    private let executor: Executor
    private var record: TaskRecord
    /// The content of the record's detached result. Nil if it has none, or if that result is lost.
    private let largeResult: [UInt8]?

    /// Returns the JSON document for a value of the registry. Any value that is not a valid compact outcome is returned
    /// as it is, and the readers report it as corrupt unless it is JSON.
    package static func jsonDocument(fromStored value: [UInt8]) -> [UInt8] {
        guard value.first != UInt8(ascii: "{") else { return value }
        // Dropped: the decoding error, as described above.
        return (try? CompactOutcome(decoding: value))?.jsonDocument ?? value
    }

    /// Returns a document with the cluster ID as its first member.
    static func json(of document: some JSONWritable, in cluster: ClusterID, reserving size: Int) -> [UInt8] {
        var json = JSONWriter.encodedBytes(of: document, reserving: size)
        json.replaceSubrange(..<1, with: "{\"cluster\":\"\(cluster)\",".utf8)
        return json
    }
}

extension CompactOutcome {
    init(_ record: TaskRecord, largeResult: [UInt8]?, cluster: ClusterID, owner: NodeName, view: View?) {
        (self.cluster, self.owner, self.record, self.largeResult) = (cluster, owner, record, largeResult)
        let thief = record.thief(forOwner: owner, in: view)
        executor = thief.map { view?.member($0) == nil ? .worker : .otherNode } ?? .ownerOrNone
        // The outcome outlives a purge or an eviction, which must delete the logs. The history has logs too.
        if record.failure != nil { self.record.failure?.logs = [] }
        if !record.history.entries.isEmpty { self.record.history = TaskHistory() }
        // Earlier releases accepted payloads so large that no result fits beside them.
        if size > Limits.registryDocumentBytes - Limits.documentHeadroomBytes {
            self.record.spec.payload = Array("null".utf8)
        }
    }

    private var size: Int { record.cost + (largeResult?.count ?? 0) }

    var encoded: [UInt8] {
        var writer = ByteWriter(now: record.enqueuedAt, reserving: size)
        writer.writeUInt16(Format.current)
        writer.writeClusterID(cluster)
        writer.writeNodeName(owner)
        writer.writeUInt8(executor.rawValue)
        writer.writeTaskRecord(record)
        writer.writeOptional(largeResult) { $0.writeByteString($1) }
        return writer.bytes
    }

    private init(decoding value: [UInt8]) throws(WireError) {
        var reader = ByteReader(value)
        guard try reader.readUInt16() == Format.current else { throw .invalid("format") }
        (cluster, owner) = (try reader.readClusterID(), try reader.readNodeName())
        guard let executor = Executor(rawValue: try reader.readUInt8()) else { throw .invalid("executor") }
        self.executor = executor
        record = try reader.readTaskRecord()
        largeResult = try reader.readBool() ? try reader.readByteString(upTo: Limits.resultBytes, "result") : nil
        try reader.skipFieldsAndRequireEnd()
        guard record.status.isFinal else { throw .invalid("status") }
    }

    /// The document that `GET /api/tasks/{id}` would return, with the cluster ID as its first member.
    var jsonDocument: [UInt8] {
        // The clocks matter only for tasks that are scheduled or leased.
        var snapshot = TaskSnapshot(record, owner: owner, in: nil, at: .zero, timestamp: record.id.createdAt)
        snapshot.stolenBy = executor == .ownerOrNone ? nil : snapshot.worker
        snapshot.isStolen = executor == .otherNode
        // The document never refers to a result file. It either contains the result or marks it as lost.
        if let largeResult {
            (snapshot.result, snapshot.detached) = (largeResult, nil)
        } else {
            snapshot.markResultLost()
        }
        return Self.json(of: TaskDocument(snapshot), in: cluster, reserving: 1024 + size)
    }
}

extension Limits {
    /// By how much a task's JSON document can exceed the cost of its record, because of member names and escapes.
    fileprivate static let documentHeadroomBytes = 2 << 20
}
