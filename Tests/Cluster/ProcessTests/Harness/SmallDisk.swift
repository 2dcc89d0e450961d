import Foundation

@testable import ApusClientCommands

/// A size-limited file system that only a test's processes can see: a tmpfs in a private mount namespace. A sleeping
/// process keeps the namespace alive, and both disappear when that process exits.
struct SmallDisk: Sendable {
    let directory: String
    private let holder: ProcessIdentity

    /// - Parameter directory: The mount point, which must exist.
    init(_ directory: String, megabytes: Int, _ supervisor: Supervisor) async throws {
        self.directory = directory
        guard let unshare = findExecutable("unshare") else { throw HarnessError("unshare is not installed") }
        let log = supervisor.directory + "/disk-\(UUID().uuidString)"
        let script = """
            mount -t tmpfs -o size=\(megabytes)m tmpfs "$0" && echo mounted && exec sleep 900
            """
        holder = try launchDetached(
            executable: unshare, arguments: ["--mount", "sh", "-c", script, directory],
            environment: ["PATH": "/usr/sbin:/usr/bin:/sbin:/bin"], logPath: log)
        try supervisor.adopt(holder)
        let isMounted = try await pollUntil(within: .seconds(5), every: .milliseconds(10)) {
            guard holder.isAlive else {
                throw HarnessError("cannot create a small disk:\n" + logExcerpt(of: log, lineCount: 3))
            }
            return try String(contentsOfFile: log, encoding: .utf8).contains("mounted")
        }
        guard isMounted else { throw HarnessError("cannot create a small disk:\n" + logExcerpt(of: log, lineCount: 3)) }
    }

    /// The prefix that runs a command in the disk's mount namespace.
    var commandPrefix: [String] {
        get throws {
            guard let nsenter = findExecutable("nsenter") else { throw HarnessError("nsenter is not installed") }
            return [nsenter, "--mount=/proc/\(holder.pid)/ns/mnt", "--"]
        }
    }

    /// The path through which the test process can access the disk.
    var hostPath: String { "/proc/\(holder.pid)/root" + directory }

    var freeBytes: Int {
        get throws {
            let attributes = try FileManager.default.attributesOfFileSystem(forPath: hostPath)
            return (attributes[.systemFreeSize] as? NSNumber)?.intValue ?? 0
        }
    }

    private static let probe = RootFeatureProbe("mount namespaces", reasonIfNotRoot: "only root may mount a small disk")
    { supervisor in
        _ = try await SmallDisk(supervisor.directory, megabytes: 1, supervisor)
    }

    static var isAvailable: Bool { get async { await probe.isAvailable } }
}
