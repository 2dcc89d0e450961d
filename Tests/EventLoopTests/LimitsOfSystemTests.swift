import Foundation
import Testing

@testable import ApusEventLoop

/// What the system allows a process: as containers and services limit it.
@Suite struct LimitsOfSystemTests {
    /// A `/proc` and a `/sys` with these files.
    private func processors(_ files: [String: String]) throws -> Int {
        let root = FileManager.default.temporaryDirectory.path + "/apus-limits-\(UUID().uuidString)"
        // Dropped: the system clears its temporary folder, too.
        defer { try? FileManager.default.removeItem(atPath: root) }
        for (path, text) in files {
            let folder = URL(fileURLWithPath: root + path).deletingLastPathComponent().path
            try FileManager.default.createDirectory(atPath: folder, withIntermediateDirectories: true)
            try text.write(toFile: root + path, atomically: false, encoding: .utf8)
        }
        return Processors.availableCount(in: root)
    }

    private let all = Processors.availableCount(in: "/nowhere")

    @Test(arguments: ["100000 100000", "50000 100000\n", "1000 100000"])
    func aContainerHasTheTimeOfItsGroup(quota: String) throws {
        #expect(try processors(["/proc/self/cgroup": "0::/\n", "/sys/fs/cgroup/cpu.max": quota]) == 1)
    }

    @Test(arguments: ["max 100000", "6400000 100000", "", "nonsense", "-5 0", "1e300 1e-300"])
    func noLimitAndALargeOneChangeNothing(quota: String) throws {
        #expect(try processors(["/proc/self/cgroup": "0::/\n", "/sys/fs/cgroup/cpu.max": quota]) == all)
    }

    /// Of a service, and of what it is in.
    @Test(arguments: ["/system.slice", "/system.slice/apus.service"]) func eachGroupAroundItCounts(place: String) throws
    {
        let files = [
            "/proc/self/cgroup": "0::/system.slice/apus.service\n", "/sys/fs/cgroup\(place)/cpu.max": "90000 100000",
            "/sys/fs/cgroup/other/cpu.max": "1 100000",
        ]
        #expect(try processors(files) == 1)
    }

    /// Docker lists the group as the machine calls it, and shows it as the outermost one.
    @Test(arguments: ["4:cpu,cpuacct:/docker/7f3a\n0::/\n", "3:cpuset:/\n4:cpu:/docker/7f3a"])
    func theFirstVersionOfGroupsIsReadToo(groups: String) throws {
        let files = [
            "/proc/self/cgroup": groups, "/sys/fs/cgroup/cpu/cpu.cfs_quota_us": "100000\n",
            "/sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
        ]
        #expect(try processors(files) == 1)
        #expect(try processors(files.merging(["/sys/fs/cgroup/cpu/cpu.cfs_quota_us": "-1"]) { $1 }) == all)
    }

    /// What all of them take at a time leaves some to the node itself.
    @Test(arguments: [256, 1024, 4096, 65_536]) func filesAreSharedOut(limit: Int) {
        let files = OpenFileLimit(limit: limit)
        #expect(files.maxClientConnections > 0 && files.maxOutboundConnections > 0 && files.maxPrograms > 0)
        #expect(files.maxClientConnections + files.maxOutboundConnections + 4 * files.maxPrograms <= limit * 7 / 8)
    }

    @Test func whoHasNoFileLeftIsToldWhichLimitToRaise() {
        #expect(SystemError(operation: "open x", code: EMFILE).description.contains("raise `ulimit -n`"))
    }
}
