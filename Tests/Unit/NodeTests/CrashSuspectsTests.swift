import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Foundation
import Logging
import Testing

@testable import ApusNodeCore

/// Tests the crash evidence that a process leaves for its successor, however it exits.
@Suite struct CrashSuspectsTests {
    private static func withTemporaryDirectory(_ body: (String) async throws -> Void) async throws {
        let directory = FileManager.default.temporaryDirectory.path + "/apus-begun-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        try await body(directory)
    }

    private static func digest(_ payload: String, _ type: String = "t") -> UInt64 {
        WorkDigest.compute(TaskSpec(type: type, payload: Array(payload.utf8)))
    }

    @Test func unfinishedTaskIsSuspectAfterRestart() async throws {
        try await Self.withTemporaryDirectory { directory in
            let (done, unfinished) = (Self.digest("done"), Self.digest("left"))
            let before = CrashSuspects(in: directory, logger: Logger(label: "test"))
            let index = await before.recordTaskStart(digest: done)
            #expect(index != nil)
            before.recordTaskEnd(wordIndex: index)
            #expect(await before.recordTaskStart(digest: unfinished) != nil)
            #expect(!before.isSuspect(taskDigest: unfinished))
            let after = CrashSuspects(in: directory, logger: Logger(label: "test"))
            #expect(after.isSuspect(taskDigest: unfinished) && !after.isSuspect(taskDigest: done))
            after.clearSuspect(taskDigest: unfinished)
            #expect(!after.isSuspect(taskDigest: unfinished))
            #expect(
                !CrashSuspects(in: directory, logger: Logger(label: "test")).isSuspect(taskDigest: unfinished),
                "the task did not run on that node")
        }
    }

    @Test func everyTaskIsSuspectUntilAllCrashReportsArrive() throws {
        let ids = try ["a", "b", "c", "d"].map { NodeID(name: try #require(NodeName($0)), generation: Generation(1)) }
        let (crashed, local, early, late) = (ids[0], ids[1], ids[2], ids[3])
        let suspects = CrashSuspects(in: nil, logger: Logger(label: "test"))
        func isSuspect(after event: (inout CrashInvestigations) -> Void) -> Bool {
            suspects.updateInvestigations(event)
            return suspects.isSuspect(taskDigest: Self.digest("any"))
        }
        #expect(
            !isSuspect { $0.recordReport(about: crashed, from: early) },
            "only a link between two other nodes may have failed")
        #expect(isSuspect { $0.recordLostLink(to: crashed, awaitingReportsFrom: [local, early, late]) })
        #expect(isSuspect { $0.recordReport(about: crashed, from: local) })
        #expect(!isSuspect { $0.recordReport(about: crashed, from: late) })
        #expect(
            !isSuspect { $0.recordLostLink(to: crashed, awaitingReportsFrom: [local, early, late]) },
            "a second lost link does not start another investigation")

        suspects.updateInvestigations { $0.removeInvestigation(of: crashed) }
        #expect(isSuspect { $0.recordLostLink(to: crashed, awaitingReportsFrom: [late]) })
        #expect(
            !isSuspect { $0.recordLostLink(to: late, awaitingReportsFrom: []) },
            "a node that has also exited sends no crash report")
        #expect(isSuspect { $0.recordLostLink(to: early, awaitingReportsFrom: [local]) })
        #expect(!isSuspect { $0.removeInvestigation(of: early) })
    }

    @Test func concurrentStartsGetDistinctEntries() async throws {
        try await Self.withTemporaryDirectory { directory in
            let file = try InFlightFile(in: directory)
            await withTaskGroup { group in
                for _ in 0..<8 {
                    group.addTask {
                        for _ in 0..<100 {
                            var indices: [Int?] = []
                            for _ in 0..<16 { indices.append(await file.recordTaskStart(digest: 7)) }
                            #expect(Set(indices).count == 16 && !indices.contains(nil))
                            for case let index? in indices { file.recordTaskEnd(wordIndex: index) }
                        }
                    }
                }
            }
            // Writes happen in order, so this call waits for the earlier writes that cleared the entries.
            _ = await file.recordTaskStart(digest: 8)
            #expect(try InFlightFile(in: directory).interruptedTasks == [8])
        }
    }

    @Test func digestCoversTypeAndPayload() {
        let long = String(repeating: "x", count: 100_000)
        let all = [
            Self.digest(""), Self.digest("a"), Self.digest("b"), Self.digest("a", "u"), Self.digest("aaaaaaaa"),
            Self.digest("aaaaaaab"), Self.digest(long), Self.digest(long + "x"), Self.digest("y" + long.dropFirst()),
            Self.digest(long.dropLast() + "y"),
        ]
        #expect(Set(all).count == all.count && !all.contains(0))
        #expect(Self.digest(long) == Self.digest(long))
    }

    /// A message is not blamed if the process was killed or another thread crashed while the message was being handled.
    @Test(arguments: ["fault", "fault elsewhere", "kill"]) func messageThatCrashedTheProcessIsRejectedAfterRestart(
        how: String
    )
        async throws
    {
        let directory = FileManager.default.temporaryDirectory.path + "/apus-fault-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: directory, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: directory) }
        await #expect(processExitsWith: .failure) { [directory = directory as String, how = how as String] in
            let suspects = CrashSuspects(in: directory, logger: Logger(label: "test"))
            _ = try suspects.handleMessageUnlessSuspect(digest: 5) { () throws(WireError) in
                switch how {
                case "fault": fatalError("planted")
                case "kill": kill(getpid(), SIGKILL)
                default:
                    Thread.detachNewThread { fatalError("planted") }
                    pause()
                }
            }
        }
        for _ in 0..<2 {
            let suspects = CrashSuspects(in: directory, logger: Logger(label: "test"))
            #expect(try suspects.handleMessageUnlessSuspect(digest: 6) { () throws(WireError) in })
            #expect(try suspects.handleMessageUnlessSuspect(digest: 5) { () throws(WireError) in } == (how != "fault"))
        }
    }
}
