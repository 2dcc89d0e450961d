import Foundation
import Testing

@testable import ApusEventLoop

/// Tests the CPU, memory and file descriptor limits that containers and service managers set for a process.
@Suite struct SystemLimitsTests {
    private func processorCount(with files: [String: String]) throws -> Int {
        try withRoot(containing: files, Processors.availableCPUCount)
    }

    /// Calls `body` with the root of a fake `/proc` and `/sys` that contain the given files.
    private func withRoot<Value>(containing files: [String: String], _ body: (String) -> Value) throws -> Value {
        let root = FileManager.default.temporaryDirectory.path + "/apus-limits-\(UUID().uuidString)"
        // Dropped: a failed cleanup is harmless, since the system also clears its temporary directory.
        defer { try? FileManager.default.removeItem(atPath: root) }
        for (path, text) in files {
            let directory = URL(fileURLWithPath: root + path).deletingLastPathComponent().path
            try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: true)
            try text.write(toFile: root + path, atomically: false, encoding: .utf8)
        }
        return body(root)
    }

    private let unlimitedCount = Processors.availableCPUCount(fileSystemRoot: "/nowhere")

    @Test(arguments: ["100000 100000", "50000 100000\n", "1000 100000"])
    func cgroupQuotaLimitsProcessorCount(quota: String) throws {
        #expect(try processorCount(with: ["/proc/self/cgroup": "0::/\n", "/sys/fs/cgroup/cpu.max": quota]) == 1)
    }

    @Test(arguments: ["max 100000", "6400000 100000", "", "nonsense", "-5 0", "1e300 1e-300"])
    func missingOrLargeQuotaKeepsProcessorCount(quota: String) throws {
        #expect(
            try processorCount(with: ["/proc/self/cgroup": "0::/\n", "/sys/fs/cgroup/cpu.max": quota]) == unlimitedCount
        )
    }

    /// The quota is set either on the service's cgroup or on its parent slice.
    @Test(arguments: ["/system.slice", "/system.slice/apus.service"]) func quotaOfOwnOrParentCgroupApplies(
        cgroup: String
    ) throws {
        let files = [
            "/proc/self/cgroup": "0::/system.slice/apus.service\n", "/sys/fs/cgroup\(cgroup)/cpu.max": "90000 100000",
            "/sys/fs/cgroup/other/cpu.max": "1 100000",
        ]
        #expect(try processorCount(with: files) == 1)
    }

    /// Docker lists the cgroup under its path on the host, but mounts it as the root cgroup.
    @Test(arguments: ["4:cpu,cpuacct:/docker/7f3a\n0::/\n", "3:cpuset:/\n4:cpu:/docker/7f3a"])
    func cgroupV1QuotaApplies(groups: String) throws {
        let files = [
            "/proc/self/cgroup": groups, "/sys/fs/cgroup/cpu/cpu.cfs_quota_us": "100000\n",
            "/sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
        ]
        #expect(try processorCount(with: files) == 1)
        #expect(
            try processorCount(with: files.merging(["/sys/fs/cgroup/cpu/cpu.cfs_quota_us": "-1"]) { $1 })
                == unlimitedCount)
    }

    @Test func lowestMemoryLimitOfOwnAndParentCgroupsApplies() throws {
        func limit(_ groups: String, _ values: [String: String]) throws -> Int? {
            var files = ["/proc/self/cgroup": groups]
            for (path, value) in values { files["/sys/fs/cgroup/" + path] = value + "\n" }
            return try withRoot(containing: files) { ControlGroups(fileSystemRoot: $0).lowestMemoryLimit }
        }
        #expect(try limit("0::/", ["memory.max": "4096", "memory.high": "max"]) == 4096)
        #expect(try limit("0::/", ["memory.max": "8192", "memory.high": "4096"]) == 4096)
        #expect(try limit("0::/a/b", ["a/memory.max": "4096", "a/b/memory.max": "8192", "c/memory.max": "1"]) == 4096)
        #expect(try limit("4:memory:/docker/7f3a\n0::/", ["memory/memory.limit_in_bytes": "4096"]) == 4096)
        #expect(try limit("4:memory:/", ["memory/memory.limit_in_bytes": "9223372036854771712"]) == nil)
        #expect(try limit("0::/", ["memory.max": "max"]) == nil)
    }

    /// Clients, requests and subprocesses together must leave some file descriptors for the node itself.
    @Test(arguments: [256, 1024, 4096, 65_536]) func fileDescriptorSharesLeaveHeadroomForNode(limit: Int) {
        let files = OpenFileLimit(limit: limit)
        #expect(files.maxClientConnections > 0 && files.maxOutboundConnections > 0 && files.maxPrograms > 0)
        #expect(files.maxClientConnections + files.maxOutboundConnections + 4 * files.maxPrograms <= limit * 7 / 8)
    }

    @Test func tooManyOpenFilesErrorSuggestsRaisingUlimit() {
        #expect(SystemError(operation: "open x", code: EMFILE).description.contains("raise `ulimit -n`"))
    }
}
