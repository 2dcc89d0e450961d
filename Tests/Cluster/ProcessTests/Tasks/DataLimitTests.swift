import ApusAPIModel
import ApusMutator
import ApusPrimitives
import Foundation
import Testing

@testable import ApusTaskHandlers

extension ProcessTests {
    /// The limits of `data` tasks that only large inputs reach. Unoptimized code needs half a minute to read them.
    @Suite(.secondTier) struct DataLimits {
        @Test func rowsCellsGroupsAndResultsAreLimited() async throws {
            try await LocalCluster.run(.init(nodes: 1, hasRedis: false)) { cluster async throws in
                func errorType(_ lines: [String], _ clauses: String = "") async throws -> String? {
                    try Data(lines.joined(separator: "\n").utf8).write(to: URL(filePath: cluster.workDirectory + "/in"))
                    let payload = #"{"input": {"format": "csv", "file": "in"}\#(clauses)}"#
                    let id = try await cluster.nodes[0].submit("data", payload).id
                    return try #require(try await cluster.awaitOutcomes(of: [id]).first).error?.type
                }
                // The limit applies to the rows that are retained, not to the rows that are scanned.
                let rows = ["a"] + Array(repeating: "1", count: HandlerLimits.dataRows + 1)
                #expect(try await errorType(rows) == "too_large")

                let header = (0..<100).map { "c\($0)" }.joined(separator: ",")
                let row = "1" + String(repeating: ",", count: 99)
                let cells = [header] + Array(repeating: row, count: HandlerLimits.dataCells / 100 + 1)
                let filter = #", "filter": [{"column": "c0", "op": ">", "value": 0}]"#
                #expect(try await errorType(cells, filter) == "too_large")

                let groups = ["a"] + (0..<HandlerLimits.dataGroups).map(String.init)
                let grouping = #", "group_by": ["a"], "aggregate": [{"op": "count"}], "limit": 1"#
                #expect(try await errorType(groups, grouping) == nil)
                #expect(try await errorType(groups + ["-1"], grouping) == "too_large")

                #expect(try await errorType(["a", String(repeating: "x", count: Limits.resultBytes)]) == "too_large")
            }
        }
    }
}
