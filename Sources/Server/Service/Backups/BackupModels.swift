import ApusDigests
public import ApusPrimitives
public import ApusTaskLedger
public import ApusViews

/// One page of a backup. The backup file is the concatenation of all pages.
public struct BackupPage: Sendable, Hashable {
    /// Newline-terminated JSON lines. The last line has the kind `more` or `end`.
    public var lines: [UInt8]
    /// The cursor of the next page. Nil on the last page.
    public var next: String?

    public init(lines: [UInt8], next: String?) {
        self.lines = lines
        self.next = next
    }
}

public struct RestoreOptions: Sendable, Hashable {
    /// Whether to pause the queues that the backup mentions before anything is restored into them.
    public var pausesQueues = false
    /// Whether to skip the settings in the backup and keep the cluster's current settings.
    public var keepsSettings = false
    /// Whether to treat the backup as if another cluster had made it. If true, the restore does not skip tasks that
    /// this cluster has already finished and evicted.
    public var isForeign = false

    public init() {}
}

/// A summary of the contents of a backup file.
package struct BackupContents: Sendable, Hashable, Codable {
    /// The names of the settings, by kind.
    package var settings: [String: [String]] = [:]  // Bound: at most one name per setting in the file.
    /// The number of tasks, by queue and status.
    package var tasks: [String: [String: Int]] = [:]  // Bound: at most one entry per queue in the file.
    package var workflows = 0
    package var keys = 0

    package init() {}
}

/// Decodes the lines of a backup file without a running cluster. The server implements this protocol, because only the
/// server knows the line format.
package protocol BackupDecoder: SendableMetatype {
    /// Decodes `lines` and adds their counts to `contents`.
    ///
    /// - Parameter firstLineNumber: the line number, within the file, at which `lines` starts.
    static func decodeAndCount(_ lines: [UInt8], firstLineNumber: Int, addingTo contents: inout BackupContents)
        throws(BackupFailure)
}

/// The reason why exporting or restoring part of a backup failed. The request is safe to repeat.
public enum BackupFailure: Error, Sendable, Hashable {
    /// The request is invalid (HTTP 422). The values are the name of the invalid part and a description of the problem.
    case invalid(String, String)
    case rejected(SettingsRejection)
    case full(String)
    case unavailable(String)
}

/// CRC-32 as in zlib (ISO 3309), chosen because every language provides it. The last line of a backup contains the
/// checksum of all preceding bytes.
public struct BackupChecksum: Sendable, Hashable {
    public private(set) var value: UInt32

    /// Resumes a checksum from `value`, the checksum of the preceding bytes.
    public init(_ value: UInt32 = 0) { self.value = value }

    public mutating func addBytes(_ bytes: ArraySlice<UInt8>) {
        value = CRC32.checksum(of: bytes, continuing: value)
    }
}

extension TaskSpec {
    /// The task type that makes a backup. Only schedules may submit this type, because a backup contains all payloads
    /// and creating a schedule requires the `admin` scope.
    public static let backupType = reservedTypePrefix + "backup"
}

extension Limits {
    /// How long a backup or a restore keeps retrying a page while ledgers are unavailable.
    public static let backupRetryTimeout = Duration.seconds(60)
}
