import ApusPrimitives
public import ApusService
public import ApusTaskExecution
import ApusTaskLedger
import Foundation
import Synchronization

/// The `apus.backup` task type, which backs up the cluster to a directory or a web server.
///
///     {"folder": "hourly", "keep": 24}
///     {"url": "https://store.example.org/apus/{name}.{part}", "headers": {"Authorization": {"secret": "store"}}}
///
/// The result has the fields `name`, `node`, `bytes`, either `parts` or `file`, and `contents`, which is the last line
/// of the backup.
public final class BackupHandler: TaskHandler {
    public let taskType = TaskSpec.backupType
    private let directory: String
    private let client: OutboundHTTP
    private let secrets: SecretDirectory?
    /// The service of the node that runs this handler. Nil until `connect(to:)` is called, because the handlers must be
    /// created before the node.
    private let service = Mutex<(any ClusterService)?>(nil)

    /// Creates the handler.
    ///
    /// - Parameter directory: The root directory of all backup files.
    public init(directory: String, client: OutboundHTTP, secrets: SecretDirectory?) {
        self.directory = directory
        self.client = client
        self.secrets = secrets
    }

    /// Connects the handler to its node. Must be called before the node starts.
    public func connect(to node: any ClusterService) { service.withLock { $0 = node } }

    public func run(_ attempt: TaskAttempt) async throws -> [UInt8] {
        let payload = try JSONParser.parse(attempt.payload)
        let fields = try Fields(
            payload == .null ? .object([]) : payload, at: "payload", known: ["folder", "keep", "url", "headers"])
        let isUpload = fields.value("url") != nil
        if let other = (isUpload ? ["folder", "keep"] : ["headers"]).first(where: { fields.value($0) != nil }) {
            throw fields.fieldError(other, isUpload ? "cannot be combined with \"url\"" : "requires \"url\"")
        }
        let first = try await fetchPage(after: nil)
        let name = try BackupName(firstPage: first)
        var sink: any BackupSink =
            isUpload
            ? try UploadBackupSink(name, fields, attempt, client, secrets)
            : try DirectoryBackupSink(name, fields, attempt, below: directory)
        var (page, bytes) = (first, 0)
        while true {
            try await sink.appendLines(page.lines)
            bytes += page.lines.count
            guard let next = page.next else { break }
            page = try await self.fetchPage(after: next)
        }
        let last = page.lines.dropLast().split(separator: 0x0A).last ?? []
        let result: [OrderedJSON.Member] = [
            .init("name", .string(name.text)), .init("node", .string(attempt.node.rawValue)),
            .init("bytes", .integer(Int64(bytes))), try await sink.finishAndDescribeLocation(),
            .init("contents", try JSONParser.parse(Array(last))),
        ]
        return OrderedJSON.object(result).bytes
    }

    /// Fetches one page of the backup; `cursor` is nil for the first page. Retries while the cluster is unavailable,
    /// because failing the attempt would restart the backup from the first page.
    private func fetchPage(after cursor: String?) async throws -> BackupPage {
        guard let service = service.withLock({ $0 }) else {
            throw Self.backupError("backups can run only inside a node process")
        }
        let deadline = ContinuousClock.now + Limits.backupRetryTimeout
        while true {
            try Task.checkCancellation()
            do throws(BackupFailure) {
                return try await service.backups.exportBackup(after: cursor, onlySettings: false)
            } catch {
                switch error {
                case .unavailable(let reason): if ContinuousClock.now > deadline { throw Self.backupError(reason) }
                case .invalid, .rejected, .full: throw Self.backupError("\(error)")
                }
            }
            try await Task.sleep(for: .milliseconds(500))
        }
    }

    private static func backupError(_ reason: String) -> HandlerError {
        HandlerError(type: "backup_failed", message: reason, isRetryable: true)
    }
}

/// A destination for the pages of one backup.
protocol BackupSink {
    mutating func appendLines(_ lines: [UInt8]) async throws
    /// Completes the backup, and returns the result field that describes where it was stored.
    mutating func finishAndDescribeLocation() async throws -> OrderedJSON.Member
}

/// The file name of a backup, such as `apus-CLUSTER-20260131T235959.123Z.ndjson`. A cluster's backups sort
/// chronologically, and several clusters can share a directory.
struct BackupName {
    static let suffix = ".ndjson"

    let prefix: String
    let text: String

    init(firstPage first: BackupPage) throws(HandlerError) {
        let head = try Fields(
            try JSONParser.parse(Array(first.lines.prefix { $0 != 0x0A })), at: "the first line",
            known: ["kind", "version", "cluster", "started_at"])
        let (cluster, time) = (try head.string("cluster") ?? "", try head.string("started_at") ?? "")
        prefix = "apus-\(cluster.suffix(8))-"
        text = prefix + time.filter { $0 != "-" && $0 != ":" } + Self.suffix
    }
}
