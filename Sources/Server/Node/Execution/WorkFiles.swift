import ApusEventLoop
import ApusPrimitives
import Dispatch
import Foundation
import Glibc
import Logging
import Synchronization

/// Deletes the old files that built-in handlers leave in the work directory: images, emails written without a mail
/// server, and partial files of a killed process.
///
/// Only files that are named after a task are considered, because the operator's programs share the directory. Files
/// that exist when cleanup first runs get a full retention period, so that an upgrade deletes nothing. After the clock
/// jumps, nothing is deleted until it has been steady for an hour.
final class WorkFiles: Sendable {
    struct Sizes: Sendable {
        /// The total file size of each subdirectory, sorted by name.
        var bytes: [(directory: String, bytes: UInt64)] = WorkFiles.directories.map { ($0, 0) }
        /// The free bytes on the work directory's disk.
        var free: UInt64 = .max
    }

    static let directories = ["images", "outbox"]
    /// The name of a marker file whose modification time records when cleanup first ran.
    private static let removalStartFile = ".removal-since"

    private let path: String
    /// The retention period. Nil keeps files forever.
    private let age: Duration?
    private let logger: Logger
    private let queue = DispatchQueue(label: "apus.work-files", qos: .utility)
    private let lastSizes = Mutex(Sizes())
    /// State for detecting jumps of the wall clock. `offset` is the difference between the wall clock and the monotonic
    /// clock, in seconds. `since` is the time at which that difference last jumped. Nil before the first scan of the
    /// directory.
    private let clock = Mutex<(offset: Double, since: Instant)?>(nil)

    init(directory path: String, retention: Duration?, logger: Logger) {
        self.path = path
        self.age = retention
        self.logger = logger
    }

    var sizes: Sizes { lastSizes.withLock { $0 } }

    /// Cleans up the work directory now, and then periodically while the event loop runs.
    func start(on scheduler: any Scheduler) {
        queue.async { [self] in
            deleteExpiredFilesAndMeasureUsage(at: Date(), monotonicTime: scheduler.now)
            scheduler.execute {
                _ = scheduler.schedule(after: Limits.workFileInterval) { [weak self] in self?.start(on: scheduler) }
            }
        }
    }

    /// Deletes expired files and measures the remaining ones.
    func deleteExpiredFilesAndMeasureUsage(at now: Date, monotonicTime: Instant) {
        var sizes = Sizes()
        let mayRemove = isWallClockSteady(at: now, monotonicTime: monotonicTime)
        let since = age == nil ? now : loadOrCreateRetentionStart(now: now)
        for (index, directory) in Self.directories.enumerated() {
            var removed = 0
            forEachFile(inDirectory: "\(path)/\(directory)") { name, file, status in
                let isPart = name.hasPrefix(".") && name.hasSuffix(".tmp")
                guard TaskID(name.drop { $0 == "." }.prefix { $0 != "." }) != nil else { return }
                let changed = Date(timeIntervalSince1970: Double(status.st_mtim.tv_sec))
                // A temporary file that is older than the maximum task timeout is abandoned, because no task can still
                // be writing it.
                let limit = isPart ? .seconds(Limits.timeoutSeconds) : age
                if mayRemove, let limit,
                    now.timeIntervalSince(isPart ? changed : max(changed, since)) > limit.secondsValue
                {
                    if unlink(file) == 0 { return removed += 1 }
                    logger.warning(
                        "cannot delete an expired task file",
                        metadata: ["file": "\(file)", "reason": "\(String(cString: strerror(errno)))"])
                }
                sizes.bytes[index].bytes += UInt64(max(0, status.st_size))
            }
            if removed > 0 {
                logger.info(
                    "deleted expired task files", metadata: ["folder": "\(path)/\(directory)", "count": "\(removed)"])
            }
        }
        var volume = statvfs()
        if statvfs(path, &volume) == 0 { sizes.free = UInt64(volume.f_bavail) * UInt64(volume.f_frsize) }
        let measured = sizes
        lastSizes.withLock { $0 = measured }
    }

    private func isWallClockSteady(at now: Date, monotonicTime: Instant) -> Bool {
        let offset = now.timeIntervalSince1970 - (monotonicTime - .zero).secondsValue
        return clock.withLock { clock in
            guard let known = clock, abs(known.offset - offset) < 60 else {
                clock = (offset, monotonicTime)
                return false
            }
            return monotonicTime - known.since >= Limits.steadyClock
        }
    }

    private func loadOrCreateRetentionStart(now: Date) -> Date {
        let file = "\(path)/\(Self.removalStartFile)"
        var status = stat()
        if stat(file, &status) == 0 { return Date(timeIntervalSince1970: Double(status.st_mtim.tv_sec)) }
        // Ignore a failure to create the file that records the start of the retention period. The period then restarts
        // on every scan, so files are merely kept for longer.
        _ = FileManager.default.createFile(atPath: file, contents: nil)
        return now
    }

    /// Calls `body` for each regular file in the directory, without following symbolic links. A missing directory
    /// counts as empty.
    private func forEachFile(inDirectory directory: String, _ body: (_ name: String, _ path: String, stat) -> Void) {
        let descriptor = open(directory, O_RDONLY | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC)
        guard descriptor >= 0 else { return }
        guard let stream = fdopendir(descriptor) else {
            close(descriptor)
            return
        }
        defer { closedir(stream) }
        while let entry = readdir(stream) {
            let name = withUnsafePointer(to: &entry.pointee.d_name) {
                $0.withMemoryRebound(to: CChar.self, capacity: 256) { String(cString: $0) }
            }
            var status = stat()
            let path = "\(directory)/\(name)"
            guard lstat(path, &status) == 0, status.st_mode & S_IFMT == S_IFREG else { continue }
            body(name, path, status)
        }
    }

    /// Returns a warning if the task files use more disk space than remains free, otherwise nil.
    func diskUsageWarning(for node: NodeName) -> String? {
        let sizes = sizes
        let sum = sizes.bytes.reduce(0) { $0 + $1.bytes }
        guard sum > sizes.free else { return nil }
        return
            "task files use \(sum >> 20) MiB in \(path) on \(node), and only \(sizes.free >> 20) MiB of that disk is free; delete some, "
            + "or shorten --file-retention"
    }
}

extension Limits {
    /// The interval between scans of the work directory.
    static let workFileInterval = Duration.seconds(600)
    /// How long the wall clock must be steady before files are deleted.
    static let steadyClock = Duration.seconds(3600)
}
