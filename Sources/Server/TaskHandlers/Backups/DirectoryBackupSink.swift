import ApusEventLoop
import ApusTaskExecution
import Foundation

/// Writes a backup to a file that only the node's user can read. The file gets its final name once it is fully on disk,
/// and only then are older backups removed.
final class DirectoryBackupSink: BackupSink {
    private let name: BackupName
    private let path: String
    private let keep: Int?
    private let file: Descriptor
    private let temporary: String

    init(_ name: BackupName, _ fields: Fields, _ attempt: TaskAttempt, below root: String) throws {
        self.name = name
        keep = try fields.integer("keep", in: 1...100_000)
        let below = try fields.string("folder")
        guard below.map(Self.isValidSubdirectoryName) ?? true else {
            throw fields.fieldError(
                "folder",
                """
                must contain only letters, digits, - and _; it names a subdirectory of the node's --backups \
                directory
                """)
        }
        let directory = URL(fileURLWithPath: root).appending(path: below ?? "").standardizedFileURL
        path = directory.path
        temporary = "\(path)/.\(name.text).tmp"
        try FileManager.default.createDirectory(
            at: directory, withIntermediateDirectories: true, attributes: [.posixPermissions: 0o700])
        let work = URL(fileURLWithPath: attempt.workDirectory).resolvingSymlinksInPath().pathComponents
        guard !directory.resolvingSymlinksInPath().pathComponents.starts(with: work) else {
            throw HandlerError(
                type: "file_error",
                message: """
                    \(path) is inside the work directory, where any task could read the backup; set --backups to \
                    another directory
                    """,
                isRetryable: false)
        }
        file = try Descriptor(
            open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0o600), action: "create", errorLocation: temporary)
    }

    /// Removes the temporary file, so that a failed attempt leaves nothing behind.
    deinit { unlink(temporary) }

    private static func isValidSubdirectoryName(_ text: String) -> Bool {
        (1...255).contains(text.utf8.count)
            && text.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-" || $0 == "_") }
    }

    func appendLines(_ lines: [UInt8]) async throws {
        try await OffloadPool.shared.run { [file, temporary] _ in try file.write(lines, errorLocation: temporary) }
    }

    func finishAndDescribeLocation() async throws -> OrderedJSON.Member {
        let final = "\(path)/\(name.text)"
        try await OffloadPool.shared.run { [file, temporary, path, name, keep] _ in
            guard fdatasync(file.number) == 0 else {
                throw Descriptor.errnoError(failedAction: "sync", errorLocation: temporary)
            }
            guard rename(temporary, final) == 0 else {
                throw Descriptor.errnoError(failedAction: "rename", errorLocation: temporary)
            }
            let directory = try Descriptor(
                open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC), action: "open", errorLocation: path)
            guard DurableFile.sync(openDirectory: directory.number) == 0 else {
                throw Descriptor.errnoError(failedAction: "sync", errorLocation: path)
            }
            try Self.removeOldBackups(inDirectory: path, olderThan: name, keepingCount: keep)
        }
        return .init("file", .string(final))
    }

    /// Removes this cluster's oldest backups so that `keep` backups remain; nil keeps all of them. The new backup
    /// `name` is always kept, even if clocks are skewed. Also removes temporary files that killed nodes left behind.
    private static func removeOldBackups(inDirectory path: String, olderThan name: BackupName, keepingCount keep: Int?)
        throws
    {
        let all = try FileManager.default.contentsOfDirectory(atPath: path).indexSorted()
        let older = all.filter { $0.hasPrefix(name.prefix) && $0.hasSuffix(BackupName.suffix) && $0 < name.text }
        var filesToRemove = keep.map { Array(older.dropLast($0 - 1)) } ?? []
        for file in all where file.hasPrefix("." + name.prefix) && file.hasSuffix(".tmp") {
            var status = stat()
            // Keep recent temporary files, because another schedule may still be writing them.
            if stat("\(path)/\(file)", &status) == 0, time(nil) - status.st_mtim.tv_sec > 3600 {
                filesToRemove.append(file)
            }
        }
        for file in filesToRemove where unlink("\(path)/\(file)") != 0 && errno != ENOENT {
            throw Descriptor.errnoError(failedAction: "remove", errorLocation: "\(path)/\(file)")
        }
    }
}
