public import ApusPrimitives
import Synchronization

/// A task's payload, or its place in this node's journal.
///
/// Only the task records of a `LedgerState`, and values copied from them, can be `onDisk`. Log entries, messages and
/// responses always hold the bytes, so a node must load a payload before the task leaves its ledger.
public enum TaskPayload: Hashable, Sendable {
    case inMemory([UInt8])
    case onDisk(PayloadReference)

    /// Returns the payload that should replace that of a task, or nil to leave the task unchanged.
    public typealias Update = @Sendable (TaskSpec) -> TaskPayload?

    /// The JSON that replaces a payload of which no intact copy is left. A task with this payload fails without running.
    public static let lostMarker = Array(#"{"apus:lost":true}"#.utf8)
}

/// A payload that is stored only in this node's journal.
///
/// A snapshot moves the payload to a new segment. This is a class so that the move also reaches the copies of the task
/// record that wait for a commit or a response.
public final class PayloadReference: Hashable, Sendable {
    public typealias Location = (segment: UInt64, offset: Int)

    public let ledger: LedgerID
    /// The CRC-32C of the payload.
    public let checksum: UInt32
    public let task: TaskID
    public let byteCount: Int
    /// The digest by which crash reports identify the task. They cannot wait for a disk read.
    public let workDigest: UInt64
    private let currentLocation: Mutex<Location>

    public init(
        ledger: LedgerID, task: TaskID, byteCount: Int, checksum: UInt32, workDigest: UInt64, at location: Location
    ) {
        self.ledger = ledger
        self.task = task
        self.byteCount = byteCount
        self.checksum = checksum
        self.workDigest = workDigest
        currentLocation = Mutex(location)
    }

    public var location: Location { currentLocation.withLock { $0 } }

    public func move(to location: Location) { currentLocation.withLock { $0 = location } }

    public static func == (a: PayloadReference, b: PayloadReference) -> Bool {
        (a.task, a.byteCount, a.checksum) == (b.task, b.byteCount, b.checksum)
    }

    public func hash(into hasher: inout Hasher) { hasher.combine(task) }
}

extension TaskSpec {
    /// The JSON payload, byte for byte as it was sent, at most `Limits.payloadBytes` long.
    ///
    /// - Precondition: The payload is in memory. Any other value could be stored or delivered in its place.
    public var payload: [UInt8] {
        get {
            guard case .inMemory(let bytes) = storedPayload else {
                fatalError("a payload was used before it was loaded")
            }
            return bytes
        }
        _modify {
            var bytes = payload
            storedPayload = .inMemory([])  // Keeps the reference unique, so that appending does not copy.
            defer { storedPayload = .inMemory(bytes) }
            yield &bytes
        }
        set { storedPayload = .inMemory(newValue) }
    }

    public var payloadByteCount: Int {
        switch storedPayload {
        case .inMemory(let bytes): bytes.count
        case .onDisk(let reference): reference.byteCount
        }
    }

    /// The payload's place in the journal, or nil if the payload is in memory.
    public var payloadReference: PayloadReference? {
        if case .onDisk(let reference) = storedPayload { reference } else { nil }
    }

    /// Whether the task can be passed to a handler as it is: its payload is neither on disk nor lost.
    public var hasUsablePayload: Bool {
        if case .inMemory(let bytes) = storedPayload { bytes != TaskPayload.lostMarker } else { false }
    }

    /// Whether the payload must stay in memory, because the ledger itself parses it or merges it with others.
    public var needsPayloadInMemory: Bool {
        type == Self.nestedType
            || hasExtendedFields
                && (unique?.onRepeat == .append || reservation != nil || keyClaim?.mergesPayloads == true)
    }
}
