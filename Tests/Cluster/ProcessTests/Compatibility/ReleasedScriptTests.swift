import ApusMutator
import Foundation
import Testing

@testable import ApusClientCommands

extension ProcessTests {
    /// Arguments and output that scripts for earlier releases rely on.
    @Suite(.secondTier) struct ReleasedScripts {
        @Test func releasedArgumentsAreAcceptedAndReleasedRowsArePrinted() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasRedis: false)) { cluster in
                let home = cluster.workDirectory + "/home"
                for arguments in [
                    ["queues", "set", "mail", "max_bytes=1e6"], ["schedule", "set", "x", "noop", "--every", "1e3s"],
                    ["subscriptions", "set", "s", "t", "echo", #"{"a":1,}"#], ["publish", "t", #"{"a":1,}"#],
                ] {
                    let result = try await Binary.run(arguments + ["--node", cluster.nodes[0].url], home: home)
                    #expect(result.code == 0, "\(result.output)")
                }
                let endless = try await Binary.run(
                    ["submit", "echo", "@/dev/zero", "--node", cluster.nodes[0].url], home: home)
                #expect(endless.code == 1 && endless.output.contains("/dev/zero is too large"), "\(endless.output)")

                let rows = try await Binary.run(["node", "--print-config"], home: home).output
                    .split(separator: "\n").map { $0.split(separator: " ").prefix(2).joined(separator: " ") }
                for row in [
                    "copies 2", "replicas 2", "max-queued-bytes 1073741824", "keep-files 30", "file-retention 30d",
                ] {
                    #expect(rows.contains(row))
                }
            }
        }
    }
}
