public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// Some lines of a backup. The pages, one after the other, are the file.
public struct BackupPage: Sendable, Hashable {
    /// JSON, each with a line end. The last one is of the kind `more`, or `end`.
    public var lines: [UInt8]
    /// For the next page; nil: this is the last.
    public var next: String?

    public init(lines: [UInt8], next: String?) {
        self.lines = lines
        self.next = next
    }
}

public struct RestoreOptions: Sendable, Hashable {
    /// The queues that the lines name are paused before anything of them is there.
    public var pausesQueues = false
    /// The lines of settings are passed over.
    public var keepsSettings = false
    /// The lines count as those of another cluster: what this one has forgotten long ago comes back.
    public var isForeign = false

    public init() {}
}

/// What came of some lines of a backup.
public struct RestoreReport: Sendable, Hashable, Codable {
    /// Those that have changed something.
    public var settings = 0
    public var keys = 0
    public var tasks = 0
    public var workflows = 0
    /// Tasks and workflows that the cluster has, or has had.
    public var known = 0
    /// Of `tasks`: those that were open, and must not run.
    public var failed = 0
    /// Queues, ascending.
    public var paused: [String] = []
    // Nodes of Apus 1.2 do not report the following lists.
    /// The settings that were changed, as kind and name: `queue mail`.
    public var changed: [String]?
    /// Queues that are paused in the cluster but not in the backup. A restore never resumes a queue.
    public var stillPaused: [String]?
    /// Restored schedules that make backups, and so write to the destination of the original cluster.
    public var backupSchedules: [String]?

    private enum CodingKeys: String, CodingKey {
        case settings, keys, tasks, workflows, known, failed, paused, changed
        case stillPaused = "still_paused"
        case backupSchedules = "backup_schedules"
    }

    public init() {}

    public mutating func add(_ other: RestoreReport) {
        settings += other.settings
        keys += other.keys
        tasks += other.tasks
        workflows += other.workflows
        known += other.known
        failed += other.failed
        paused = Set(paused + other.paused).sorted()
        for list in [\Self.changed, \.stillPaused, \.backupSchedules] {
            self[keyPath: list] = (self[keyPath: list] ?? []) + (other[keyPath: list] ?? [])
        }
    }
}

/// What the lines of a backup hold.
package struct BackupContents: Sendable, Hashable, Codable {
    /// The names of the settings, by kind.
    package var settings: [String: [String]] = [:]  // Bound: the settings of one file.
    /// The number of tasks, by queue and status.
    package var tasks: [String: [String: Int]] = [:]  // Bound: the queues of one file.
    package var workflows = 0
    package var keys = 0

    package init() {}
}

/// Decodes the lines of a backup without a cluster. Only the server knows their format.
package protocol BackupDecoder: SendableMetatype {
    /// - Parameter firstLine: the number that the first of `lines` has in its file.
    static func add(_ lines: [UInt8], firstLine: Int, to contents: inout BackupContents) throws(BackupFailure)
}

/// Why there is no page, or not all lines were taken in. The same request may be sent again.
public enum BackupFailure: Error, Sendable, Hashable {
    /// Which part of the request is wrong, and how: 422.
    case invalid(String, String)
    /// This member does not know backups: 409.
    case memberTooOld(NodeName)
    case rejected(SettingsRejection)
    case full(String)
    case unavailable(String)
}

/// The CRC-32 of zlib (ISO 3309), which every language has: the last line of a backup has that of all bytes before it.
public struct BackupChecksum: Sendable, Hashable {
    public private(set) var value: UInt32

    /// - Parameter value: of the bytes so far.
    public init(_ value: UInt32 = 0) { self.value = value }

    private static let table: [UInt32] = (0..<256).map { byte in
        (0..<8).reduce(UInt32(byte)) { entry, _ in entry >> 1 ^ (entry & 1 == 0 ? 0 : 0xEDB8_8320) }
    }

    public mutating func update(_ bytes: ArraySlice<UInt8>) {
        var crc = ~value
        Self.table.withUnsafeBufferPointer { table in
            bytes.withUnsafeBufferPointer { bytes in
                var index = 0
                while index < bytes.count {
                    crc = crc >> 8 ^ table[Int(UInt8(truncatingIfNeeded: crc) ^ bytes[index])]
                    index += 1
                }
            }
        }
        value = ~crc
    }
}

extension TaskSpec {
    /// The task type that makes a backup. Only schedules have it: they take the scope `admin`, and a backup has all payloads.
    public static let backupType = reservedTypePrefix + "backup"
}

extension Limits {
    /// For how long a backup or a restore asks again while ledgers are away.
    public static let backupRetryTimeout = Duration.seconds(60)
}
