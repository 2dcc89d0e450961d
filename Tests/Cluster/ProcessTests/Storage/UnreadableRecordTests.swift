import ApusAPIModel
import ApusEventLoop
import ApusJournal
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusClientCommands
@testable import ApusNodeCommand

extension ProcessTests {
    /// A journal record that is intact on disk, but that this version cannot decode.
    @Suite(.secondTier) struct UnreadableRecord {
        /// An entry for ledger 1 with an unknown kind.
        private static let record: [UInt8] = [1, 1, 0, 1, 1, 200, 1, 0xFF]

        private static func append(_ record: [UInt8], to directory: String) async throws {
            let target = try LockedDataDirectory(directory)
            defer { target.lock.release() }
            let loop = try EventLoop(name: "journal")
            loop.start()
            let recovered = try Journal.recover(target.volume, identity: target.owner) { _ in }
            let isDurable = await withCheckedContinuation { continuation in
                loop.execute {
                    let journal = Journal(
                        recovered, on: DiskVolume(directory, on: loop), scheduler: loop,
                        settings: JournalSettings(segmentBytes: 1 << 20), observe: { _ in })
                    _ = journal.append(record)
                    journal.close { continuation.resume(returning: $0) }
                }
            }
            await loop.shutdown()
            #expect(isDurable)
        }

        @Test(arguments: [false, true]) func ledgerWithUnreadableRecordIsRepairedFromReplica(restartsAllNodes: Bool)
            async throws
        {
            try await LocalCluster.run { cluster in
                let tasks = Array(repeating: #"{"task_type": "noop", "delay": 3600}"#, count: 50)
                var ids: [TaskID] = []
                for node in cluster.nodes { ids += try await node.submit(tasks) }
                let node = cluster.nodes[0]
                let restarted = restartsAllNodes ? cluster.nodes : [node]
                for node in restarted { try await node.kill() }
                try await Self.append(Self.record, to: node.dataDirectory)
                for node in restarted { try node.start() }
                try await cluster.awaitHealthy()
                var warnings: [String] = []
                let isHealthy = try await pollUntil(within: .seconds(20), every: .milliseconds(50)) {
                    warnings = try await node.cluster().warnings
                    return warnings.isEmpty
                }
                #expect(isHealthy, "\(warnings)")
                for id in ids { #expect(try await node.task(id).status == "scheduled") }
            }
        }

        @Test func unreadableRecordTakesLedgerOfflineAndRepairKeepsOtherTasks() async throws {
            try await LocalCluster.run(.init(nodes: 1, nodeArguments: ["--copies", "1"])) { cluster in
                let node = cluster.nodes[0]
                #expect(try await node.send(.patch, "/api/queues/halted", body: #"{"paused": true}"#).status == 200)
                let ids = try await node.submit(
                    Array(repeating: #"{"task_type": "noop", "queue": "halted"}"#, count: 50))
                try await node.kill()
                for _ in 1...2 { try await Self.append(Self.record, to: node.dataDirectory) }

                try node.start()
                try await cluster.waitUntil("the node reports the problem") {
                    guard let status = try? await node.cluster() else { return false }
                    return status.warnings.contains {
                        $0.contains("its replica of some tasks (ledger L1) offline")
                            && $0.contains("apus journal repair")
                    }
                }
                try await node.kill()

                let home = node.dataDirectory + "-home"
                let inspection = try await Binary.run(["journal", "inspect", node.dataDirectory], home: home)
                #expect(
                    inspection.code == 1 && inspection.output.contains("cannot load some of its tasks (ledger L1)"),
                    "\(inspection)")
                let unconfirmed = try await Binary.run(["journal", "repair", node.dataDirectory], home: home)
                #expect(unconfirmed.code == 1 && unconfirmed.output.contains("--yes"), "\(unconfirmed)")
                let repaired = try await Binary.run(["journal", "repair", node.dataDirectory, "--yes"], home: home)
                #expect(repaired.code == 0, "\(repaired)")

                try node.start()
                try await cluster.awaitHealthy()
                for id in ids { #expect(try await node.task(id).status == "pending") }
                #expect(try await node.send(.patch, "/api/queues/halted", body: #"{"paused": false}"#).status == 200)
                #expect(try await cluster.awaitOutcomes(of: ids).allSatisfy { $0.status == "completed" })
            }
        }
    }
}
