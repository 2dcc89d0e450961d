import ApusPrimitives
import ApusTaskLedger
import ApusWire
import Foundation
import Logging
import Testing

@testable import ApusNodeCore

/// What a process leaves to the next one, however it ends.
@Suite struct SuspectsTests {
    private static func inFolder(_ body: (String) async throws -> Void) async throws {
        let folder = FileManager.default.temporaryDirectory.path + "/apus-begun-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: folder, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: folder) }
        try await body(folder)
    }

    private static func digest(_ payload: String, _ type: String = "t") -> UInt64 {
        WorkDigest.compute(TaskSpec(type: type, payload: Array(payload.utf8)))
    }

    @Test func whatHadNotEndedIsSuspectInTheNextProcess() async throws {
        try await Self.inFolder { folder in
            let (done, left) = (Self.digest("done"), Self.digest("left"))
            let before = CrashSuspects(in: folder, logger: Logger(label: "test"))
            let place = await before.recordTaskStart(done)
            #expect(place != nil)
            before.recordTaskEnd(place)
            #expect(await before.recordTaskStart(left) != nil)
            #expect(!before.contains(left))
            let after = CrashSuspects(in: folder, logger: Logger(label: "test"))
            #expect(after.contains(left) && !after.contains(done))
            after.remove(left)
            #expect(!after.contains(left))
            #expect(!CrashSuspects(in: folder, logger: Logger(label: "test")).contains(left), "it did not run there")
        }
    }

    @Test func allIsSuspectUntilAllHaveToldWhatRanAtANodeThatEnded() throws {
        let ids = try ["a", "b", "c", "d"].map { NodeID(name: try #require(NodeName($0)), generation: Generation(1)) }
        let (ended, me, early, late) = (ids[0], ids[1], ids[2], ids[3])
        let suspects = CrashSuspects(in: nil, logger: Logger(label: "test"))
        func isSuspect(after event: (inout CrashInvestigations) -> Void) -> Bool {
            suspects.updateInvestigations(event)
            return suspects.contains(Self.digest("any"))
        }
        #expect(
            !isSuspect { $0.recordReport(about: ended, from: early) },
            "a link between two others may be all that is lost")
        #expect(isSuspect { $0.recordLostLink(ended, awaiting: [me, early, late]) })
        #expect(isSuspect { $0.recordReport(about: ended, from: me) })
        #expect(!isSuspect { $0.recordReport(about: ended, from: late) })
        #expect(!isSuspect { $0.recordLostLink(ended, awaiting: [me, early, late]) }, "that was its other link")

        suspects.updateInvestigations { $0.remove(ended) }
        #expect(isSuspect { $0.recordLostLink(ended, awaiting: [late]) })
        #expect(!isSuspect { $0.recordLostLink(late, awaiting: []) }, "who has ended, too, tells nothing")
        #expect(isSuspect { $0.recordLostLink(early, awaiting: [me]) })
        #expect(!isSuspect { $0.remove(early) })
    }

    @Test func severalThreadsBeginAtATime() async throws {
        try await Self.inFolder { folder in
            let page = try InFlightFile(in: folder)
            await withTaskGroup { group in
                for _ in 0..<8 {
                    group.addTask {
                        for _ in 0..<100 {
                            var places: [Int?] = []
                            for _ in 0..<16 { places.append(await page.recordTaskStart(7)) }
                            #expect(Set(places).count == 16 && !places.contains(nil))
                            for case let place? in places { page.recordTaskEnd(place) }
                        }
                    }
                }
            }
            // Writes happen in order, so this waits for those of `end`.
            _ = await page.recordTaskStart(8)
            #expect(try InFlightFile(in: folder).interruptedTasks == [8])
        }
    }

    @Test func aDigestIsThatOfTypeAndPayload() {
        let long = String(repeating: "x", count: 100_000)
        let all = [
            Self.digest(""), Self.digest("a"), Self.digest("b"), Self.digest("a", "u"), Self.digest("aaaaaaaa"),
            Self.digest("aaaaaaab"), Self.digest(long), Self.digest(long + "x"), Self.digest("y" + long.dropFirst()),
            Self.digest(long.dropLast() + "y"),
        ]
        #expect(Set(all).count == all.count && !all.contains(0))
        #expect(Self.digest(long) == Self.digest(long))
    }

    /// Not so the message that was taken when the process was killed, or when another thread failed.
    @Test(arguments: ["fault", "fault elsewhere", "kill"]) func aMessageThatEndsTheProcessIsRefused(how: String)
        async throws
    {
        let folder = FileManager.default.temporaryDirectory.path + "/apus-fault-\(UUID().uuidString)"
        try FileManager.default.createDirectory(atPath: folder, withIntermediateDirectories: false)
        defer { try? FileManager.default.removeItem(atPath: folder) }
        await #expect(processExitsWith: .failure) { [folder = folder as String, how = how as String] in
            let suspects = CrashSuspects(in: folder, logger: Logger(label: "test"))
            _ = try suspects.handleMessageIfSafe(5) { () throws(WireError) in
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
            let suspects = CrashSuspects(in: folder, logger: Logger(label: "test"))
            #expect(try suspects.handleMessageIfSafe(6) { () throws(WireError) in })
            #expect(try suspects.handleMessageIfSafe(5) { () throws(WireError) in } == (how != "fault"))
        }
    }
}
