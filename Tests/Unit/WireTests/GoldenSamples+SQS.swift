import ApusPrimitives
import ApusTaskLedger
import ApusViews
import ApusWire

extension GoldenSamples {
    /// The values of SQS queues, access keys and limits per key.
    static var sqsSamples: [GoldenSample] {
        var sqs = SQSQueueSettings(name: "Q.fifo", generation: 300, createdAt: at)
        (sqs.attributes, sqs.tags) = (["DelaySeconds": "1"], ["b": "2", "a": ""])
        var queue = QueueSettings(name: "q")
        (queue.perKey, queue.sqs) = (KeyLimits(concurrency: 3, rate: 2000), sqs)
        var key = APITokenSettings(name: "k", digest: Array(repeating: 1, count: 32), scopes: .work, createdAt: at)
        key.accessKeySalt = Array(repeating: 2, count: 32)
        (key.queues, key.types) = (["q"], ["t*"])
        var settings = ClusterSettings(queues: [queue])
        (settings.tokens, settings.featureLevel) = ([key], 7)

        var lease = Lease(token: token, holder: node, at: at, isStarted: true)
        (lease.workerLeaseMilliseconds, lease.deadline) = (300, Instant(nanoseconds: 4))
        var routed = TaskSpec(type: "t", fairnessKey: "f")
        routed.isRoutedByFairnessKey = true
        let events: [LedgerEvent] = [
            .accepted(Acceptance(id: id, spec: routed, enqueuedAt: .zero, due: nil, expires: nil)), .leased(id, lease),
            .leaseDeadlineChanged(id, token, deadline: Instant(nanoseconds: 3)),
        ]
        let entries = events.enumerated().map {
            LedgerEntry(position: LogPosition(term: Term(2), sequence: UInt64($0) + 1), event: $1)
        }
        let changes: [(String, [QueueField])] = [
            ("create", [.keyConcurrency(3), .keyRate(nil), .sqs(.create(sqs))]),
            ("update", [.sqs(.update(sqs, removedTags: ["c"]))]), ("delete", [.sqs(.replace(nil))]),
        ]
        return [
            GoldenSample(
                "sqs-settings", settings, { $0.writeClusterSettings($1) },
                { reader throws(WireError) in try reader.readClusterSettings() }),
            GoldenSample(
                "sqs-entries", JournalRecord.entries(LedgerID(1), .held, entries, committed: 0),
                { $0.writeJournalRecord($1) }, { reader throws(WireError) in try reader.readJournalRecord() }),
        ]
            + changes.map { name, fields in
                GoldenSample(
                    "sqs-change-\(name)", SettingsChange(id: 1, view: 2, operation: .queue("q", fields)),
                    { $0.writeSettingsChange($1) }, { reader throws(WireError) in try reader.readSettingsChange() })
            }
    }
}
