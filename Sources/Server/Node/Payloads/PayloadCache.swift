import ApusJournal
import ApusPrimitives
import ApusTaskLedger
import DequeModule
import Glibc
import Synchronization

/// Decides which large payloads stay in memory, and replaces the others with references into the journal.
///
/// The most recently written payloads stay, so a short queue never reads from disk. The cache shares their bytes with
/// the task records, and remembers where they were written.
///
/// Every payload that is written or replayed must pass through `recordWrite`, in journal order. A snapshot writes each
/// live payload again, so no reference is left in the segments that the snapshot replaces.
struct PayloadCache: Sendable {
    /// Applies an update to a task in every copy of a ledger that this node holds.
    typealias Ledgers = (TaskID, LedgerID, TaskPayload.Update) -> Void

    struct Key: Hashable {
        let ledger: LedgerID
        let task: TaskID
    }

    /// A large payload and its offset in an encoded journal record.
    struct EncodedPayload: Sendable {
        let key: Key
        let bytes: [UInt8]
        let offset: Int
    }

    private let minimumBytes: Int
    private let capacityBytes: Int
    /// Bound: `capacityBytes`.
    private var payloads: [Key: (bytes: [UInt8], location: PayloadReference.Location)] = [:]
    private var oldestFirst: Deque<Key> = []  // Bound: one entry per entry of `payloads`.
    private var usedBytes = 0

    init(minimumBytes: Int, capacityBytes: Int) {
        self.minimumBytes = minimumBytes
        self.capacityBytes = capacityBytes
    }

    init(_ configuration: NodeConfiguration) {
        self.init(
            minimumBytes: configuration.diskPayloadBytes,
            capacityBytes: min(configuration.payloadCacheBytes, configuration.memoryBudget?.payloadCacheBytes ?? .max))
    }

    /// Returns the large payloads of a record. They are located by content, which works for every journal format.
    func largePayloads(of record: JournalRecord, encodedAs encoded: ArraySlice<UInt8>) -> [EncodedPayload] {
        guard encoded.count > minimumBytes, let ledger = record.ledger else { return [] }
        var found: [EncodedPayload] = []
        record.forEachPayload { task, bytes in
            guard bytes.count >= minimumBytes, bytes != TaskPayload.lostMarker,
                let offset = Self.offset(
                    of: bytes, in: encoded, from: found.last.map { $0.offset + $0.bytes.count } ?? 0)
            else { return }
            found.append(EncodedPayload(key: Key(ledger: ledger, task: task), bytes: bytes, offset: offset))
        }
        return found
    }

    /// Returns the first offset at which `payload` follows its length prefix. Matching the prefix too keeps a repetitive
    /// payload from causing a long comparison at every offset.
    private static func offset(of payload: [UInt8], in encoded: ArraySlice<UInt8>, from start: Int) -> Int? {
        var writer = ByteWriter()
        writer.writeVarint(UInt64(payload.count))
        let prefix = writer.bytes
        return encoded.withUnsafeBufferPointer { record in
            guard let base = record.baseAddress else { return nil }
            return stride(from: start, through: record.count - payload.count - prefix.count, by: 1).first {
                base[$0] == prefix[0] && memcmp(base + $0, prefix, prefix.count) == 0
                    && memcmp(base + $0 + prefix.count, payload, payload.count) == 0
            }.map { $0 + prefix.count }
        }
    }

    /// Records that the journal holds the record with these payloads at `position`, and evicts the oldest payloads.
    ///
    /// - Parameter firstSegment: The oldest segment that no snapshot has replaced.
    mutating func recordWrite(
        of written: [EncodedPayload], at position: JournalPosition, firstSegment: UInt64, in ledgers: Ledgers
    ) {
        for payload in written {
            let location = (position.segment, position.offset + payload.offset)
            let isInMemory = Atomic(false)  // The update runs synchronously, but on the actor that has the ledger.
            ledgers(payload.key.task, payload.key.ledger) { spec in
                if let reference = spec.payloadReference {
                    if reference.matches(payload.bytes) { reference.move(to: location) }
                } else if !spec.needsPayloadInMemory {
                    isInMemory.store(true, ordering: .relaxed)
                }
                return nil
            }
            guard isInMemory.load(ordering: .relaxed) else { continue }
            let replaced = payloads.updateValue((payload.bytes, location), forKey: payload.key)
            usedBytes += payload.bytes.count - (replaced?.bytes.count ?? 0)
            if replaced == nil { oldestFirst.append(payload.key) }
        }
        evictExcessPayloads(firstSegment: firstSegment, in: ledgers)
    }

    private mutating func evictExcessPayloads(firstSegment: UInt64, in ledgers: Ledgers) {
        while usedBytes > capacityBytes, let key = oldestFirst.popFirst(),
            let (bytes, location) = payloads.removeValue(forKey: key)
        {
            usedBytes -= bytes.count
            guard location.segment >= firstSegment else { continue }
            ledgers(key.task, key.ledger) { spec in
                // The task may have a new payload that is not written yet.
                guard spec.storedPayload == .inMemory(bytes) else { return nil }
                return .onDisk(
                    PayloadReference(
                        ledger: key.ledger, task: key.task, byteCount: bytes.count,
                        checksum: CRC32C.checksum(of: bytes),
                        workDigest: WorkDigest.compute(spec), at: location))
            }
        }
    }
}

extension PayloadReference {
    var position: JournalPosition {
        let location = location
        return JournalPosition(segment: location.segment, offset: location.offset)
    }

    func matches(_ bytes: [UInt8]) -> Bool { bytes.count == byteCount && CRC32C.checksum(of: bytes) == checksum }
}

extension Limits {
    /// The size from which a payload may be kept only on disk. Reading a smaller one would still cost a whole disk block.
    static let diskPayloadBytes = 4 << 10
}
