import Foundation
import Testing

@testable import Apus

/// Tests what a worker reports after a node has rejected an outcome.
@Suite struct RejectedOutcomeTests {
    /// Returns everything that the worker sends to a node that rejects each report.
    private func reports(startingWith outcome: HandlerOutcome) throws -> [[String: Any]] {
        let first = PendingOutcome(lease: "lease", json: outcome.encodedJSON(lease: "lease"))
        let rejection = Refused(status: 422, detail: "unknown field")
        return try sequence(first: first) { $0.replacement(after: rejection) }.prefix(10).map {
            try #require(try JSONSerialization.jsonObject(with: $0.json) as? [String: Any])
        }
    }

    @Test func aReleaseIsRepeatedWithoutTheFieldThatOlderNodesReject() throws {
        let fields = try reports(startingWith: .releasedAfterStart).map { $0.keys.sorted() }
        #expect(fields == [["lease", "release", "started"], ["lease", "release"], ["error", "lease"]])
    }

    @Test func aFailureIsRepeatedWithoutTheLogsThatOlderNodesReject() throws {
        let failure = HandlerOutcome.failed(
            type: "busy", message: "", isRetryable: true, after: nil, logs: try RawJSON(encoding: ["a"]))
        let errors = try reports(startingWith: failure).map { $0["error"] as? [String: Any] }
        #expect(errors.map { $0?["type"] as? String } == ["busy", "busy", "result_refused"])
        #expect(errors.map { $0?["logs"] as? [String] } == [["a"], nil, nil])
    }

    @Test func aRejectedResultBecomesOneFailure() throws {
        let reports = try reports(startingWith: .completed(Data("1".utf8)))
        #expect(reports.count == 2)
        let error = try #require(reports.last?["error"] as? [String: Any])
        #expect(error["type"] as? String == "result_refused")
        #expect(error["retryable"] as? Bool == false)
    }
}
