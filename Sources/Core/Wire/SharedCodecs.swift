public import ApusPrimitives
public import ApusTaskLedger

// The codecs of values that appear in the messages of several features.
extension Codec {
    public static var ledgerID: Codec<LedgerID> { .init({ $0.writeLedgerID($1) }, { try $0.readLedgerID() }) }
    public static var storeHolder: Codec<StoreHolder> {
        .init({ $0.writeStoreHolder($1) }, { try $0.readStoreHolder() })
    }
    public static var taskSpec: Codec<TaskSpec> { .init({ $0.writeTaskSpec($1) }, { try $0.readTaskSpec() }) }
    public static var taskRecord: Codec<TaskRecord> { .init({ $0.writeTaskRecord($1) }, { try $0.readTaskRecord() }) }
    public static var taskCounts: Codec<TaskCounts> { .init({ $0.writeTaskCounts($1) }, { try $0.readTaskCounts() }) }
    public static var attemptID: Codec<AttemptID> { .init({ $0.writeAttemptID($1) }, { try $0.readAttemptID() }) }
    public static var ledgerIDs: Codec<[LedgerID]> { ledgerID.array(upTo: Limits.ledgers, "ledgers") }
    public static var taskType: Codec<String> { .string("task type") }
    public static var queue: Codec<String> { .string("queue") }

    /// The name of a queue or schedule that has settings, which must be valid.
    static func settingName(_ name: String) -> Codec<String> {
        .init({ $0.writeString($1) }, { try $0.readSettingName(name) })
    }

    static func counter(_ name: String) -> Codec<UInt64> { .varint(upTo: Limits.counterValue, name) }

    static var durationSketch: Codec<DurationSketch> {
        varint32("durations").array(upTo: DurationSketch.bucketCount, "durations").map(
            { counts in
                guard let sketch = DurationSketch(counts: counts) else { throw WireError.invalid("durations") }
                return sketch
            }, encoding: \.counts)
    }
}
