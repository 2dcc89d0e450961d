import ApusAPIModel
import ApusEventLoop
import ApusJournal
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

extension ProcessTests {
    /// A record of the journal that is as it was written, and that this version cannot read.
    @Suite struct UnreadableRecord {
        /// An entry of ledger 1, of a kind that there is not.
        private static let record: [UInt8] = [1, 1, 0, 1, 1, 200, 1, 0xFF]

        private static func append(_ record: [UInt8], to folder: String) async throws {
            let target = try LockedDataDirectory(folder)
            defer { target.lock.release() }
            let loop = try EventLoop(name: "journal")
            loop.start()
            let recovered = try Journal.recover(target.volume, identity: target.owner) { _ in }
            let journal = Journal(
                recovered, on: DiskVolume(folder, on: loop), scheduler: loop,
                settings: JournalSettings(segmentBytes: 1 << 20), observe: { _ in })
            let isDurable = await withCheckedContinuation { continuation in
                loop.execute {
                    _ = journal.append(record)
                    journal.close { continuation.resume(returning: $0) }
                }
            }
            await loop.shutdown()
            #expect(isDurable)
        }

        @Test(arguments: [false, true]) func isMendedByTheCopyOfAnotherNode(haveAllEnded: Bool) async throws {
            try await LocalCluster.run { cluster in
                let tasks = Array(repeating: #"{"task_type": "noop", "delay": 3600}"#, count: 50)
                var ids: [TaskID] = []
                for node in cluster.nodes { ids += try await node.submit(tasks) }
                let node = cluster.nodes[0]
                let ended = haveAllEnded ? cluster.nodes : [node]
                for node in ended { try await node.kill() }
                try await Self.append(Self.record, to: node.data)
                for node in ended { try node.start() }
                try await cluster.awaitHealthy()
                var warnings: [String] = []
                let isWell = try await pollUntil(within: .seconds(20), every: .milliseconds(50)) {
                    warnings = try await node.cluster().warnings
                    return warnings.isEmpty
                }
                #expect(isWell, "\(warnings)")
                for id in ids { #expect(try await node.task(id).status == "scheduled") }
            }
        }

        @Test func closesItsLedgerAndARepairLosesNothingElse() async throws {
            try await LocalCluster.run(.init(nodes: 1, ofAll: ["--copies", "1"])) { cluster in
                let node = cluster.nodes[0]
                #expect(try await node.send(.patch, "/api/queues/halted", body: #"{"paused": true}"#).status == 200)
                let ids = try await node.submit(
                    Array(repeating: #"{"task_type": "noop", "queue": "halted"}"#, count: 50))
                try await node.kill()
                for _ in 1...2 { try await Self.append(Self.record, to: node.data) }

                try node.start()
                try await cluster.await("the node says what is wrong") {
                    guard let status = try? await node.cluster() else { return false }
                    return status.warnings.contains {
                        $0.contains("its replica of some tasks (ledger L1) offline")
                            && $0.contains("apus journal repair")
                    }
                }
                try await node.kill()

                let home = node.data + "-home"
                let inspection = try await Binary.run(["journal", "inspect", node.data], home: home)
                #expect(
                    inspection.code == 1 && inspection.output.contains("cannot load some of its tasks (ledger L1)"),
                    "\(inspection)")
                let polled = try await Binary.run(["journal", "repair", node.data], home: home)
                #expect(polled.code == 1 && polled.output.contains("--yes"), "\(polled)")
                let repaired = try await Binary.run(["journal", "repair", node.data, "--yes"], home: home)
                #expect(repaired.code == 0, "\(repaired)")

                try node.start()
                try await cluster.awaitHealthy()
                for id in ids { #expect(try await node.task(id).status == "pending") }
                #expect(try await node.send(.patch, "/api/queues/halted", body: #"{"paused": false}"#).status == 200)
                #expect(try await cluster.outcomes(of: ids).allSatisfy { $0.status == "completed" })
            }
        }
    }
}
