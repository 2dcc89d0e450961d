import ApusEventLoop
import ApusPrimitives
import Dispatch
import Foundation
import Glibc
import Logging
import Synchronization

/// The files that built-in handlers leave in the work folder: images, and mails without a mail server. They go when they are old, since
/// nobody else removes them; so does what was being written when a process was killed.
///
/// Only files that are named after a task are looked at: programs of the operator have the same folder. What lies there when a node
/// does this for the first time stays for the whole time once more, so that nobody loses files by an upgrade. And a clock that jumps
/// ahead makes nothing old before it has stayed there for an hour.
final class WorkFiles: Sendable {
    struct Sizes: Sendable {
        /// By folder, ascending.
        var bytes: [(directory: String, bytes: UInt64)] = WorkFiles.directories.map { ($0, 0) }
        /// Of the disk that they are on.
        var free: UInt64 = .max
    }

    static let directories = ["images", "outbox"]
    /// Its time of change says since when files are removed.
    private static let removalStartFile = ".removal-since"

    private let path: String
    /// Nil: they stay.
    private let age: Duration?
    private let logger: Logger
    private let queue = DispatchQueue(label: "apus.work-files", qos: .utility)
    private let lastSizes = Mutex(Sizes())
    /// When the wall clock was zero by the other one, in seconds, and since when that is so.
    private let clock = Mutex<(offset: Double, since: Instant)?>(nil)

    init(_ path: String, age: Duration?, logger: Logger) {
        self.path = path
        self.age = age
        self.logger = logger
    }

    var sizes: Sizes { lastSizes.withLock { $0 } }

    /// Looks now, and from time to time as long as the loop runs.
    func start(on scheduler: any Scheduler) {
        queue.async { [self] in
            scan(at: Date(), scheduler.now)
            scheduler.execute {
                _ = scheduler.schedule(after: Limits.workFileInterval) { [weak self] in self?.start(on: scheduler) }
            }
        }
    }

    /// Removes what is too old, and adds up the rest.
    func scan(at now: Date, _ instant: Instant) {
        var sizes = Sizes()
        let mayRemove = isClockSteady(now, instant)
        let since = age == nil ? now : removalStart(now)
        for (index, directory) in Self.directories.enumerated() {
            var removed = 0
            forEachFile(of: "\(path)/\(directory)") { name, file, status in
                let isPart = name.hasPrefix(".") && name.hasSuffix(".tmp")
                guard TaskID(name.drop { $0 == "." }.prefix { $0 != "." }) != nil else { return }
                let changed = Date(timeIntervalSince1970: Double(status.st_mtim.tv_sec))
                // No attempt writes for longer than it may take.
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

    private func isClockSteady(_ now: Date, _ instant: Instant) -> Bool {
        let offset = now.timeIntervalSince1970 - (instant - .zero).secondsValue
        return clock.withLock { clock in
            guard let known = clock, abs(known.offset - offset) < 60 else {
                clock = (offset, instant)
                return false
            }
            return instant - known.since >= Limits.steadyClock
        }
    }

    private func removalStart(_ now: Date) -> Date {
        let file = "\(path)/\(Self.removalStartFile)"
        var status = stat()
        if stat(file, &status) == 0 { return Date(timeIntervalSince1970: Double(status.st_mtim.tv_sec)) }
        // If it cannot be made, everything stays.
        _ = FileManager.default.createFile(atPath: file, contents: nil)
        return now
    }

    /// No symbolic link is followed. A folder that is not there has no files.
    private func forEachFile(of directory: String, _ body: (_ name: String, _ path: String, stat) -> Void) {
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

    /// What a person should know: less is free than these files take.
    func warning(for node: NodeName) -> String? {
        let sizes = sizes
        let sum = sizes.bytes.reduce(0) { $0 + $1.bytes }
        guard sum > sizes.free else { return nil }
        return
            "task files use \(sum >> 20) MiB in \(path) on \(node), and only \(sizes.free >> 20) MiB of that disk is free; delete some, "
            + "or shorten --file-retention"
    }
}

extension Limits {
    /// How often the files of tasks are looked through.
    static let workFileInterval = Duration.seconds(600)
    /// A clock that was set is believed after so long.
    static let steadyClock = Duration.seconds(3600)
}
